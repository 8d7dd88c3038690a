"""The search for the path MTU, for real: namespaces of this machine stand for hosts."""

from __future__ import annotations

import pytest
from tests.kernel.spaces import ONE, PREFIX, THREE, TWO, run_checked

from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.remote.facts.between.path_mtu import Bottleneck, find_bottleneck

pytestmark = pytest.mark.kernel


def measure_bottleneck(spaces, *pairs):
    cancel = CancelFlag()
    endpoints = {(a, b): f"{spaces[b].address}:51820" for a, b in pairs}
    found = find_bottleneck(
        spaces, endpoints, port=51820, size=1500, clock=SystemClock(cancel), cancel=cancel
    )
    for space in spaces.values():
        for process in space.processes:
            process.wait(10)
    return found


def test_mtu_black_hole_is_found_without_icmp(spaces):
    assert measure_bottleneck(spaces, (ONE, TWO), (ONE, THREE)) is None
    spaces[THREE].do("iptables", "-A", "INPUT", "-p", "icmp", "-j", "DROP")
    spaces[THREE].do("iptables", "-A", "INPUT", "-m", "length", "--length", "1438:", "-j", "DROP")
    assert measure_bottleneck(spaces, (ONE, TWO), (ONE, THREE)) == Bottleneck(1437, ONE, THREE)


def test_mtu_search_skips_dead_path_and_host_without_python(spaces, tmp_path):
    run_checked("ip", "-n", f"{PREFIX}0", "link", "set", "port2", "down")
    spaces[THREE].do("iptables", "-A", "INPUT", "-m", "length", "--length", "1438:", "-j", "DROP")
    for program in ("sh", "cat"):
        (tmp_path / program).symlink_to(f"/bin/{program}")
    spaces[THREE].path = str(tmp_path)
    assert measure_bottleneck(spaces, (ONE, TWO), (ONE, THREE)) is None
