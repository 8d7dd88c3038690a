"""What doctor and status say of a tunnel."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.overlay.tunnel.test_move import change, moved, to_move

from overweave.overlay.doctor.checks import OF_A_TUNNEL
from overweave.overlay.doctor.plan import plan_repair
from overweave.overlay.status import summarize
from overweave.overlay.tunnel.connections import is_stale
from overweave.remote.facts.live import Live
from overweave.remote.facts.tunnel import TunnelPeer
from overweave.remote.facts.tunnel_files import Routes


def found(site):
    """The findings, and the hosts on which `repair` would act."""
    live = Live(site.facts(), {}, None)
    faults = [fault for check in OF_A_TUNNEL for fault in check(live, None)]
    mended = [s.host for s in plan_repair(live, faults).steps] if any(f.remedies for f in faults) else []
    return [f"{fault.finding.host}: {fault.finding.seen}" for fault in faults], mended


def peers(site, name, changed):
    running = site.boxes[name].tunnel.running
    change(site, name, running=replace(running, peers=changed(*running.peers)))


def test_a_whole_tunnel_has_no_fault():
    site = moved()
    assert found(site) == ([], [])
    assert not is_stale(site.facts())
    assert summarize(site.facts()).healthy


@pytest.mark.parametrize(
    ("changed", "seen", "mended", "column"),
    [
        ({"running": None}, "its tunnel is down", True, "DOWN"),
        ({"enabled": False}, "overweave-tunnel.service is disabled", True, "2 of 2"),
        ({"routed": False}, "the routes that lead its overlay into the tunnel are gone", True, "BYPASSED"),
        ({"routes": Routes()}, "its overlay bypasses the tunnel", False, "BYPASSED"),
        ({"now": 181}, "no handshake with host3 at 10.0.0.13:51820", False, "0 of 2"),
    ],
)
def test_a_fault_of_one_host_is_told_of_it_alone(changed, seen, mended, column):
    site = moved()
    change(site, "host2", **changed)
    (told,), hosts = found(site)
    assert told.startswith(f"host2: {seen}")
    assert hosts == ["host2"] * mended
    state = summarize(site.facts())
    assert [host.tunnel for host in state.hosts] == ["2 of 2", column, "2 of 2"]
    assert state.healthy is (column == "2 of 2")


@pytest.mark.parametrize(
    ("changed", "seen"),
    [
        (lambda one, three: (one,), "lacks host3"),
        (lambda one, three: (one, replace(three, allowed=())), "lacks host3"),
        (lambda *both: (*both, TunnelPeer("X=", "", ())), "accepts keys of no host of the fleet: X="),
    ],
)
def test_peers_that_differ_from_the_files(changed, seen):
    site = moved()
    peers(site, "host2", changed)
    assert found(site) == ([f"host2: its tunnel {seen}"], ["host2"])


def test_a_key_that_the_others_do_not_know():
    site = moved(2)
    change(site, "host2", running=replace(site.boxes["host2"].tunnel.running, key="new"))
    assert found(site) == (["host1: its tunnel does not know the key of host2"], [])


def test_an_endpoint_has_moved_only_if_its_host_has_lost_the_old_address():
    site = moved(2)
    peers(site, "host1", lambda two: (replace(two, endpoint="10.0.0.99:51820"),))
    assert found(site) == ([], [])
    site.boxes["host2"].interfaces |= {"eth0": [1500, "10.0.0.99/24"]}
    assert found(site)[0] == ["host1: host2 has moved from 10.0.0.12:51820 to 10.0.0.99:51820"]
    assert is_stale(site.facts())


def test_an_overlay_that_is_to_be_encrypted_and_is_not():
    assert found(to_move(2))[0] == ["host1: it has no tunnel", "host2: it has no tunnel"]
