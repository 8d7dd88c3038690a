"""A tunnel whose hosts reach each other through port forwards, and over paths narrower than their
interfaces."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.golden.site import Site, inventory_of

from overweave.core.findings import Severity
from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight.tunnel_move import split_packets
from overweave.overlay.tunnel.connections import connected, connections, has_moved, keeping_known
from overweave.remote.facts.between.path_mtu import SMALLEST, Bottleneck, search
from overweave.remote.facts.fleet import Survey
from overweave.remote.steps import InstallTunnel

OUTER = {"host1": "172.20.0.1:51820", "host2": "100.64.0.2:51820", "host3": "172.20.0.3:4000"}
REACHED = {(a, b): OUTER[b] for a in OUTER for b in OUTER if a != b}


def forwarded(reached=REACHED, mtu=1500, bottleneck=None, **wanted):
    site = Site(inventory_of(3, underlay="wireguard", **wanted))
    for box in site.boxes.values():
        box.interfaces["eth0"][0] = mtu
    site.carry_out(plan_deployment(replace(site.facts(), survey=Survey(reached), bottleneck=bottleneck)))
    return site


def change(site, name, **tunnel):
    site.boxes[name].tunnel = replace(site.boxes[name].tunnel, **tunnel)


def endpoints(facts):
    entries = connections(facts).entries
    return {(name, e.host): e.endpoint for name, its in entries.items() for e in its if e.endpoint}


def test_a_private_endpoint_with_a_handshake_needs_no_survey():
    facts = forwarded().facts()
    assert connected(facts)
    assert not plan_deployment(facts)


def test_without_a_handshake_it_needs_a_survey_and_is_kept_until_then():
    site = forwarded()
    change(site, "host1", now=500)
    assert connected(site.facts()) is None
    assert endpoints(site.facts()) == REACHED


def test_a_plan_without_a_survey_keeps_endpoints_and_relays_while_one_tunnel_is_down():
    reached = {pair: at for pair, at in REACHED.items() if pair[1] == "host1"}
    site = forwarded(reached)
    change(site, "host2", running=None, active=False)
    assert endpoints(site.facts()) == reached
    assert connections(site.facts()).relayed == {("host2", "host3"): "host1"}


def test_a_host_that_could_not_be_measured_keeps_its_endpoints():
    guess = dict.fromkeys(REACHED, "10.0.0.99:51820")
    kept = keeping_known(forwarded().facts(), guess, {"host3"})
    assert kept == {pair: REACHED[pair] if "host3" in pair else guess[pair] for pair in REACHED}


def test_the_inventory_and_a_new_port_count_more_than_a_handshake():
    site = forwarded()
    site.wanted["hosts"]["host2"] |= {"endpoint": "office.test:99"}
    assert connected(site.facts()) is None
    assert endpoints(site.facts())["host1", "host2"] == "office.test:99"
    site = forwarded()
    site.wanted |= {"underlay": {"kind": "wireguard", "port": 51900}}
    assert connected(site.facts()) is None


def test_a_router_may_forward_one_address_and_send_from_another():
    site = forwarded()
    site.boxes["host1"].reached_at = "172.20.0.1"
    assert not has_moved(site.facts().hosts["host1"], OUTER["host1"], "172.20.0.200:1024")
    assert has_moved(site.facts().hosts["host2"], OUTER["host2"], "172.20.0.200:1024")


def test_a_new_tunnel_gets_the_mtu_of_the_narrowest_path():
    narrow = Bottleneck(1500, "host1", "host3")
    site = forwarded(mtu=9001, bottleneck=narrow)
    assert {box.tunnel.settings.mtu for box in site.boxes.values()} == {1420}
    assert list(split_packets(replace(site.facts(), bottleneck=narrow))) == []


def test_a_tunnel_that_is_too_wide_already_is_a_warning_and_stays_as_it_is():
    facts = replace(forwarded(mtu=9001).facts(), bottleneck=Bottleneck(1500, "host1", "host3"))
    (finding,) = split_packets(facts)
    assert finding.severity is Severity.WARNING
    assert finding.seen == (
        "the tunnel has the MTU 8921, and 1420 fit into one packet on the path from host1 to host3 (MTU 1500)"
    )
    assert "7 fragments" in finding.matters
    assert finding.fix.endswith("--replace-network --mtu 1500`")
    assert not plan_deployment(facts)


@pytest.mark.parametrize(("mtu", "fits"), [(1492, True), (1480, True), (1479, False)])
def test_the_room_that_a_tunnel_leaves_for_ipv6_is_no_reason_to_warn(mtu, fits):
    facts = replace(forwarded().facts(), bottleneck=Bottleneck(mtu, "host1", "host3"))
    assert (list(split_packets(facts)) == []) == fits


def test_the_plan_says_which_tunnels_run_in_user_space():
    site = Site(inventory_of(2, underlay="wireguard"))
    change(site, "host2", tools=replace(site.boxes["host2"].tunnel.tools, kernel=False, program=True))
    steps = [step for step in plan_deployment(site.facts()).steps if isinstance(step, InstallTunnel)]
    assert [step.host for step in steps if "user space" in step.why] == ["host2"]


def paths(mtus, lose_first=False):
    """A probe of paths with these MTUs; 0 carries nothing."""
    largest, rounds = dict.fromkeys(mtus, 0), []

    def probe(pairs, sizes):
        rounds.append(pairs)
        arriving = sizes[:1] if lose_first and len(rounds) == 1 else sizes
        for pair in pairs:
            largest[pair] = max([largest[pair], *(size for size in arriving if size <= mtus[pair])])
        return largest

    return probe


@given(st.lists(st.just(0) | st.integers(SMALLEST, 9001), max_size=5), st.booleans())
def test_the_search_finds_the_smallest_mtu_to_the_byte(sizes, lose_first):
    mtus = {("a", f"b{number}"): size for number, size in enumerate(sizes)}
    found = search(list(mtus), 9001, paths(mtus, lose_first))
    smallest = min(filter(None, sizes), default=9001)
    assert (found.mtu if found else 9001) == smallest
    assert found is None or mtus[found.source, found.target] == smallest
