"""What doctor and status say of a tunnel."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.network.tunnel.test_move import make_moved_site, make_unmoved_site, update_tunnel

from overweave.checks.doctor.checks import TUNNEL_CHECKS
from overweave.checks.doctor.plan import plan_repair
from overweave.checks.status import summarize
from overweave.network.tunnel.connections import has_stale_peers
from overweave.remote.facts.installed.tunnel import TunnelPeer
from overweave.remote.facts.installed.tunnel_files import RoutesConfig
from overweave.remote.facts.live import Live


def diagnose_tunnel(site):
    """Return the tunnel findings, and the hosts on which a repair would act."""
    live = Live(site.facts(), {}, None)
    faults = [fault for check in TUNNEL_CHECKS for fault in check(live, None)]
    mended = [s.host for s in plan_repair(live, faults).steps] if any(f.remedies for f in faults) else []
    return [f"{fault.finding.host}: {fault.finding.seen}" for fault in faults], mended


def change_running_peers(site, name, changed):
    running = site.boxes[name].tunnel.running
    update_tunnel(site, name, running=replace(running, peers=changed(*running.peers)))


def test_healthy_tunnel_has_no_fault():
    site = make_moved_site()
    assert diagnose_tunnel(site) == ([], [])
    assert not has_stale_peers(site.facts())
    assert summarize(site.facts()).healthy


@pytest.mark.parametrize(
    ("changed", "seen", "mended", "column"),
    [
        ({"running": None}, "its tunnel is down", True, "DOWN"),
        ({"enabled": False}, "overweave-tunnel.service is disabled", True, "2 of 2"),
        ({"routed": False}, "the routes that lead its overlay into the tunnel are gone", True, "BYPASSED"),
        ({"routes": RoutesConfig()}, "its overlay bypasses the tunnel", False, "BYPASSED"),
        ({"now": 181}, "no handshake with host3 at 10.0.0.13:51820", False, "0 of 2"),
    ],
)
def test_tunnel_fault_is_reported_only_for_affected_host(changed, seen, mended, column):
    site = make_moved_site()
    update_tunnel(site, "host2", **changed)
    (told,), hosts = diagnose_tunnel(site)
    assert told.startswith(f"host2: {seen}")
    assert hosts == (["host2"] if mended else [])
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
def test_active_wireguard_peers_differing_from_config_are_reported_and_repaired(changed, seen):
    site = make_moved_site()
    change_running_peers(site, "host2", changed)
    assert diagnose_tunnel(site) == ([f"host2: its tunnel {seen}"], ["host2"])


def test_wireguard_public_key_unknown_to_peer_is_reported_but_not_auto_repaired():
    site = make_moved_site(2)
    update_tunnel(site, "host2", running=replace(site.boxes["host2"].tunnel.running, key="new"))
    assert diagnose_tunnel(site) == (["host1: its tunnel does not know the key of host2"], [])


def test_changed_wireguard_endpoint_is_reported_only_if_peer_no_longer_has_its_old_ip():
    site = make_moved_site(2)
    change_running_peers(site, "host1", lambda two: (replace(two, endpoint="10.0.0.99:51820"),))
    assert diagnose_tunnel(site) == ([], [])
    site.boxes["host2"].interfaces |= {"eth0": [1500, "10.0.0.99/24"]}
    assert diagnose_tunnel(site)[0] == ["host1: host2 has moved from 10.0.0.12:51820 to 10.0.0.99:51820"]
    assert has_stale_peers(site.facts())


def test_configured_but_missing_tunnel_is_reported_per_host():
    assert diagnose_tunnel(make_unmoved_site(2))[0] == ["host1: it has no tunnel", "host2: it has no tunnel"]
