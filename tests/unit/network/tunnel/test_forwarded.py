"""A tunnel whose hosts reach each other through port forwards, and over paths narrower than their
interfaces."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.golden.site import Site, inventory_of

from overweave.checks.preflight.tunnel_move import check_tunnel_fragmentation
from overweave.core.findings import Severity
from overweave.deploy.plan import plan_deployment
from overweave.network.tunnel.connections import (
    find_valid_peer_entries,
    has_endpoint_moved,
    plan_tunnel_topology,
    prefer_recorded_endpoints,
)
from overweave.remote.facts.between.path_mtu import MIN_IPV4_MTU, Bottleneck, search_narrowest_path
from overweave.remote.facts.fleet import TunnelSurvey
from overweave.remote.steps import InstallTunnel

OUTER_ENDPOINTS = {"host1": "172.20.0.1:51820", "host2": "100.64.0.2:51820", "host3": "172.20.0.3:4000"}
ENDPOINTS_BY_PAIR = {(a, b): OUTER_ENDPOINTS[b] for a in OUTER_ENDPOINTS for b in OUTER_ENDPOINTS if a != b}


def deploy_forwarded_site(reached=ENDPOINTS_BY_PAIR, mtu=1500, bottleneck=None, **wanted):
    site = Site(inventory_of(3, underlay="wireguard", **wanted))
    for box in site.boxes.values():
        box.interfaces["eth0"][0] = mtu
    site.carry_out(
        plan_deployment(replace(site.facts(), survey=TunnelSurvey(reached), bottleneck=bottleneck))
    )
    return site


def update_tunnel(site, name, **tunnel):
    site.boxes[name].tunnel = replace(site.boxes[name].tunnel, **tunnel)


def get_peer_endpoints(facts):
    entries = plan_tunnel_topology(facts).entries
    return {(name, e.host): e.endpoint for name, peers in entries.items() for e in peers if e.endpoint}


def test_port_forwarded_wireguard_endpoint_with_recent_handshake_is_not_probed_again():
    facts = deploy_forwarded_site().facts()
    assert find_valid_peer_entries(facts)
    assert not plan_deployment(facts)


def test_wireguard_endpoint_without_recent_handshake_is_kept_until_probed_again():
    site = deploy_forwarded_site()
    update_tunnel(site, "host1", now=500)
    assert find_valid_peer_entries(site.facts()) is None
    assert get_peer_endpoints(site.facts()) == ENDPOINTS_BY_PAIR


def test_endpoints_and_relays_are_kept_while_tunnel_is_down():
    reached = {pair: endpoint for pair, endpoint in ENDPOINTS_BY_PAIR.items() if pair[1] == "host1"}
    site = deploy_forwarded_site(reached)
    update_tunnel(site, "host2", running=None, active=False)
    assert get_peer_endpoints(site.facts()) == reached
    assert plan_tunnel_topology(site.facts()).relayed == {("host2", "host3"): "host1"}


def test_host_that_could_not_be_probed_keeps_its_configured_wireguard_endpoints():
    guess = dict.fromkeys(ENDPOINTS_BY_PAIR, "10.0.0.99:51820")
    kept = prefer_recorded_endpoints(deploy_forwarded_site().facts(), guess, {"host3"})
    assert kept == {
        pair: ENDPOINTS_BY_PAIR[pair] if "host3" in pair else guess[pair] for pair in ENDPOINTS_BY_PAIR
    }


def test_changing_wireguard_endpoint_or_port_requires_probing_despite_recent_handshake():
    site = deploy_forwarded_site()
    site.wanted["hosts"]["host2"] |= {"endpoint": "office.test:99"}
    assert find_valid_peer_entries(site.facts()) is None
    assert get_peer_endpoints(site.facts())["host1", "host2"] == "office.test:99"
    site = deploy_forwarded_site()
    site.wanted |= {"underlay": {"kind": "wireguard", "port": 51900}}
    assert find_valid_peer_entries(site.facts()) is None


def test_wireguard_endpoint_matching_ssh_address_is_kept_when_nat_source_ip_differs():
    site = deploy_forwarded_site()
    site.boxes["host1"].reached_at = "172.20.0.1"
    assert not has_endpoint_moved(site.facts().hosts["host1"], OUTER_ENDPOINTS["host1"], "172.20.0.200:1024")
    assert has_endpoint_moved(site.facts().hosts["host2"], OUTER_ENDPOINTS["host2"], "172.20.0.200:1024")


def test_new_tunnel_mtu_fits_narrowest_path():
    narrow = Bottleneck(1500, "host1", "host3")
    site = deploy_forwarded_site(mtu=9001, bottleneck=narrow)
    assert {box.tunnel.settings.mtu for box in site.boxes.values()} == {1420}
    assert list(check_tunnel_fragmentation(replace(site.facts(), bottleneck=narrow))) == []


def test_oversized_mtu_of_existing_tunnel_warns_without_change():
    facts = replace(deploy_forwarded_site(mtu=9001).facts(), bottleneck=Bottleneck(1500, "host1", "host3"))
    (finding,) = check_tunnel_fragmentation(facts)
    assert finding.severity is Severity.WARNING
    assert finding.seen == (
        "the tunnel has the MTU 8921, and 1420 fit into one packet on the path from host1 to host3 (MTU 1500)"
    )
    assert "7 fragments" in finding.matters
    assert finding.fix.endswith("--replace-network --mtu 1500`")
    assert not plan_deployment(facts)


@pytest.mark.parametrize(("mtu", "fits"), [(1492, True), (1480, True), (1479, False)])
def test_path_mtu_up_to_20_bytes_below_interface_mtu_gives_no_fragmentation_warning(mtu, fits):
    facts = replace(deploy_forwarded_site().facts(), bottleneck=Bottleneck(mtu, "host1", "host3"))
    assert (list(check_tunnel_fragmentation(facts)) == []) == fits


def test_plan_says_which_hosts_will_run_wireguard_in_userspace():
    site = Site(inventory_of(2, underlay="wireguard"))
    update_tunnel(site, "host2", tools=replace(site.boxes["host2"].tunnel.tools, kernel=False, program=True))
    steps = [step for step in plan_deployment(site.facts()).steps if isinstance(step, InstallTunnel)]
    assert [step.host for step in steps if "user space" in step.why] == ["host2"]


def make_mtu_probe(mtus, lose_first=False):
    """Return a fake probe for paths with these MTUs. A path with MTU 0 drops every packet."""
    largest, rounds = dict.fromkeys(mtus, 0), []

    def probe(pairs, sizes):
        rounds.append(pairs)
        arriving = sizes[:1] if lose_first and len(rounds) == 1 else sizes
        for pair in pairs:
            largest[pair] = max([largest[pair], *(size for size in arriving if size <= mtus[pair])])
        return largest

    return probe


@given(st.lists(st.just(0) | st.integers(MIN_IPV4_MTU, 9001), max_size=5), st.booleans())
def test_path_mtu_search_finds_exact_minimum(sizes, lose_first):
    mtus = {("a", f"b{number}"): size for number, size in enumerate(sizes)}
    found = search_narrowest_path(list(mtus), 9001, make_mtu_probe(mtus, lose_first))
    smallest = min(filter(None, sizes), default=9001)
    assert (found.mtu if found else 9001) == smallest
    assert found is None or mtus[found.source, found.target] == smallest
