"""An engine that panics at each start says why in every task, and its remedy works as it is printed."""

from __future__ import annotations

import re

import pytest
from tests.lab import swarms
from tests.lab.bed import GREEN

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

DAMAGE = """\
systemctl stop docker.socket docker
truncate -s 20001 /var/lib/docker/swarm/raft/wal-v3-encrypted/*.wal
systemctl start --no-block docker
"""
PANICS = "journalctl -u docker -o cat | grep -c level=panic || :"
LEAVE_DEVICE = """\
for space in /run/docker/netns/*-*; do nsenter --net="$space" ip link del vxlan0 || :; done
ip -d link | grep -q 'vxlan id 4097 ' || ip link add vx-001001-aaaaa type vxlan id 4097 dstport 4789
"""
"""What is left when the engine dies while it builds the overlay. Its panic comes just then only at times."""


def test_a_manager_with_a_damaged_raft_log_comes_back(tmp_path):
    with swarms.hosts_with("28", tmp_path) as bed:
        bed.deploy().ok()
        bed.do("host3", DAMAGE)
        wait_for(lambda: int(bed.do("host3", PANICS)) > 1, 120, "the engine panics again and again")
        for task in ("validate-overlay", "preflight", "remove-host host3 --yes", "doctor"):
            ran = bed.fab(*task.split())
            said = " ".join((ran.out + ran.err).split())
            assert ran.status != 0, said
            assert "Was the raft log corrupted" in said
            assert "hangs" not in said
        bed.do("host3", re.findall("`(systemctl stop [^`]+)`", said)[0])
        bed.do("host3", LEAVE_DEVICE)
        assert "remove vxlan device vx-001001-" in bed.fab("repair", "--yes").ok().out
        bed.prove(GREEN)
