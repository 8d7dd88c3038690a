"""Every task reports why an engine panics at each start, and the printed remedy works."""

from __future__ import annotations

import re

import pytest
from tests.lab import swarms
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.overlays import list_overlay_namespaces

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

CORRUPT_RAFT_LOG = """\
systemctl stop docker.socket docker
truncate -s 20001 /var/lib/docker/swarm/raft/wal-v3-encrypted/*.wal
# Depending on where the cut falls, the first start only repairs the file, and the second one panics.
systemctl start docker || :
systemctl reset-failed docker
systemctl restart --no-block docker
"""
COUNT_PANICS = "journalctl -u docker -o cat | grep -c level=panic || :"
CREATE_STALE_VXLAN_DEVICE = f"""\
for space in $( {list_overlay_namespaces()} ); do nsenter --net="$space" ip link del vxlan0 || :; done
ip -d link | grep -q 'vxlan id 4097 ' || ip link add vx-001001-aaaaa type vxlan id 4097 dstport 4789
"""
"""Creates the device that an engine leaves if it dies while building the overlay. The real panic only
sometimes hits that moment. The engine may have left no namespace; one that is overlooked keeps the VNI, so
the second line fails."""


def test_corrupt_raft_log_is_reported_and_printed_fix_restores_manager(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path) as bed:
        bed.deploy().ok()
        bed.do("host3", CORRUPT_RAFT_LOG)
        wait_for(lambda: int(bed.do("host3", COUNT_PANICS)) > 1, 120, "the engine panics again and again")
        for task in ("validate-overlay", "preflight", "remove-host host3 --yes", "doctor"):
            ran = bed.fab(*task.split())
            said = " ".join((ran.out + ran.err).split())
            assert ran.status != 0, said
            assert "Was the raft log corrupted" in said
            assert "hangs" not in said
        bed.do("host3", re.findall("`(systemctl stop [^`]+)`", said)[0])
        bed.do("host3", CREATE_STALE_VXLAN_DEVICE)
        assert "remove vxlan device vx-001001-" in bed.fab("repair", "--yes").ok().out
        bed.prove(ALL_PAIRS_GREEN)


def test_lines_of_containers_in_the_engines_journal_are_not_read_as_its_own(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path) as bed:
        bed.deploy().ok()
        bed.do("host3", f"docker run --rm --log-driver journald {bed.image} echo 'panic: leak1'")
        wait_for(lambda: "leak1" in bed.do("host3", "journalctl -u docker -o cat"), 60, "the line")
        reports = [bed.fab("doctor", "-v")]
        bed.do(
            "host3",
            "systemctl stop docker.socket; systemctl kill --signal=KILL docker; systemctl stop docker",
        )
        reports.append(bed.fab("doctor", "-v"))
        logs = "".join(path.read_text() for path in bed.home.rglob("*.log"))
        assert "leak1" not in logs + "".join(report.out + report.err for report in reports)

        bed.do("host3", "echo '{\"unheard-of\": 1}' > /etc/docker/daemon.json; systemctl start docker || :")
        assert "unheard-of" in bed.fab("doctor").out
