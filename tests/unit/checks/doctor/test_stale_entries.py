"""Entries that an engine keeps of containers that are gone. The lines are as Docker 20.10.5 logs them."""

from __future__ import annotations

import pytest

from overweave.agent.gossip.serf import SerfEndpoint
from overweave.backends.cluster_store.steps.endpoints import AnnounceLeft
from overweave.checks.doctor.plan import plan_repair
from overweave.remote.steps import RepairFdb

from .overlay import NETWORK, Overlay, address, mac, make_fdb_entry, make_neighbour, vtep

APP2 = ("2" * 64, vtep(2))


def make_peerdb_log_line(number, *entries, operation="Add"):
    state = ", ".join(f"{{{endpoint} {peer_vtep} 16 32 false}}" for endpoint, peer_vtep in entries)
    return (
        f'time="2026-12-25T23:25:02Z" level=warning msg="peerDb{operation} transient condition - '
        f'Key:{address(number)} {mac(number)} cardinality:{len(entries)} db state:Set{{{state}}}"\n'
    )


def make_stale_peer_finding(number, host):
    seen = f"its engine still expects {address(number)} (overweave) on {host}, where no container has it"
    return "rows.former", "host1", seen


@pytest.mark.parametrize(("endpoint", "former"), [("dummy", 1), ("dummy", 3), ("e" * 64, 3)])
def test_repair_tells_docker_that_stale_endpoint_is_gone_before_rewriting_fdb(endpoint, former):
    overlay = Overlay()
    overlay.journals[1] = make_peerdb_log_line(2, (endpoint, vtep(former)), APP2)
    overlay.change(1, forwarding=(make_fdb_entry(2, vtep=vtep(former)), make_fdb_entry(3)))
    wrong, cause = overlay.told()
    assert (wrong[0], cause) == ("rows.vtep", make_stale_peer_finding(2, f"host{former}"))
    tell, write = plan_repair(overlay.live(), overlay.faults()).steps
    gone = SerfEndpoint(vtep(former), NETWORK, endpoint, address(2), "255.255.0.0", mac(2))
    assert (tell, type(write)) == (AnnounceLeft("host1", cause[2], vtep(1), (gone,)), RepairFdb)


def test_stale_overlay_peer_in_docker_log_is_reported_even_if_kernel_fdb_is_correct():
    overlay = Overlay()
    overlay.journals[1] = make_peerdb_log_line(2, ("dummy", vtep(3)), ("e" * 64, vtep(3)), APP2)
    assert overlay.told() == [make_stale_peer_finding(2, "host3")]
    assert len(overlay.faults()[0].remedies) == 2


def test_stale_overlay_peer_in_docker_log_is_reported_before_its_ip_is_reused():
    overlay = Overlay()
    overlay.journals[1] = make_peerdb_log_line(7, ("dummy", vtep(1)), operation="Delete")
    overlay.change(
        1,
        neighbours=tuple(map(make_neighbour, (2, 3, 7))),
        forwarding=(make_fdb_entry(2), make_fdb_entry(3), make_fdb_entry(7, vtep=vtep(1))),
    )
    assert overlay.told() == [make_stale_peer_finding(7, "host1")]


@pytest.mark.parametrize(
    "journal",
    [
        make_peerdb_log_line(2, ("dummy", vtep(2)), APP2),
        make_peerdb_log_line(2, ("dummy", vtep(3)), APP2) + make_peerdb_log_line(2, APP2, operation="Delete"),
        make_peerdb_log_line(7, ("dummy", vtep(3)), operation="Delete"),
        make_peerdb_log_line(2, ("dummy", vtep(3)), ("e" * 64, vtep(2))),
        make_peerdb_log_line(2, ("dummy", "<nil>"), ("dummy", "999.0.0.1"), APP2),
        make_peerdb_log_line(2, ("dummy", vtep(3)), APP2).replace(address(2), "10.211.0.999"),
    ],
    ids=["same host", "removed since", "emptied since", "of an earlier network", "no VTEP", "no address"],
)
def test_harmless_outdated_or_malformed_docker_log_lines_about_overlay_peers_are_ignored(journal):
    overlay = Overlay()
    overlay.journals[1] = journal
    assert overlay.told() == []
