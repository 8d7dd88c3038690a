"""Units start their shell through env, and one that still does so directly is left alone."""

import hashlib
import re
from pathlib import Path

import overweave
from overweave.backends.routed.policy import list_gate_digests
from overweave.backends.routed.steps.policy import render_gate_unit
from overweave.network.planning.fence import _describe_gap, render_fence_files
from overweave.network.units.address_unit import render_unit_files
from overweave.network.units.systemd_unit import InstalledUnit, plan_unit_install
from overweave.remote.facts.installed.fence import Fence

WITHOUT_NETWORK_TOOLS = {
    *("restart.service.j2", "mtu-probing.service.j2", "fleet-socket.socket.j2"),
    *("backup.service.j2", "docker.service.conf.j2"),
}
ONLY_FOR_REPAIRS = {"boot.service.j2", "take-back.service.j2"}
"""These run such tools only in a boot that needs a repair."""


def make_direct(text):
    return text.replace("/usr/bin/env sh ", "/bin/sh ")


def test_no_unit_that_runs_network_tools_starts_a_shell_directly():
    root = Path(overweave.__file__).parent
    files = (path for path in (*root.rglob("*.j2"), *root.rglob("*.py")) if path.parent != root / "lab")
    direct = {path.name for path in files if re.search(r"(?m)^Exec\w+=-?/bin/sh", path.read_text())}
    assert direct == WITHOUT_NETWORK_TOOLS | ONLY_FOR_REPAIRS


def test_no_unit_has_systemd_open_a_file_for_it():
    """RHEL's policy keeps systemd out of the files in /var/lib."""
    units = Path(overweave.__file__).parent.rglob("*.service.j2")
    assert not [path.name for path in units if re.search(r"(?m)^Standard\w+=\w+:", path.read_text())]


def test_installed_units_that_start_a_shell_directly_are_no_finding_and_get_no_step():
    lost = frozenset({"10.0.0.3"})
    files = {path: make_direct(text) for path, text in render_fence_files(lost).items()}
    assert files != render_fence_files(lost)
    assert _describe_gap(Fence(files, lost, lost, lost, watched=True, enabled=True), lost) == ""

    wanted = render_unit_files("eth0")
    installed = InstalledUnit("unit", "", {path: make_direct(text) for path, text in wanted.items()}, True)
    assert plan_unit_install("host1", installed, wanted, "why") == []
    assert plan_unit_install("host1", installed, render_unit_files("eth1"), "why")

    assert hashlib.sha256(make_direct(render_gate_unit()).encode()).hexdigest() in list_gate_digests()
