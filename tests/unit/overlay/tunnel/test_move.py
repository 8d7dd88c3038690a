"""A running overlay moves into the tunnel and out of it."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deploy, deployed

from overweave.core.errors import OverweaveError
from overweave.core.findings import Severity
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight.tunnel_move import split_packets
from overweave.overlay.tunnel.move import move_out
from overweave.overlay.tunnel.phases import remove, replace_keys
from overweave.remote.facts.between.path_mtu import Bottleneck
from overweave.remote.facts.fleet import Survey
from overweave.remote.steps import PassGate, RouteOverlay

BACKENDS = [{}, {"store": {"servers": 3}}, {"backend": "swarm", "store": {}}]
TUNNEL = {"underlay": "wireguard"}


def to_move(count=3, **wanted):
    site = deployed(inventory_of(count, **wanted))
    site.wanted = site.wanted | TUNNEL
    return site


def moved(count=3, **wanted):
    site = to_move(count, **wanted)
    deploy(site)
    return site


def change(site, name, **tunnel):
    site.boxes[name].tunnel = replace(site.boxes[name].tunnel, **tunnel)


def only(site, *names):
    site.wanted = site.wanted | {"hosts": {name: site.wanted["hosts"][name] for name in names}}


def turns(plan):
    return [" ".join(step.moving) for step in plan.steps if isinstance(step, RouteOverlay)]


@pytest.mark.parametrize("wanted", [*BACKENDS, {"network": {"mtu": 1400}}])
def test_in_and_out_without_a_restart_and_with_a_way_back_until_the_end(wanted):
    site = to_move(**wanted)
    plan = plan_deployment(site.facts())
    assert turns(plan) == ["host1", "host2", "host3"]
    assert all(stage.guarded for stage in plan.stages)
    assert not any(step.restarts or isinstance(step, PassGate) for step in plan.steps)
    site.carry_out(plan)
    site.wanted = inventory_of(3, **wanted)
    assert not plan_deployment(site.facts())
    site.carry_out(move_out(site.facts(), ALL_AT_ONCE))
    assert not move_out(site.facts(), ALL_AT_ONCE)
    site.carry_out(remove(site.facts(), site.fleet.names))
    assert site.fleet.tunnel is None
    assert not plan_deployment(site.facts())


def test_hosts_move_in_batches_and_a_relay_first():
    site = to_move()
    reached = {(name, "host3"): "10.0.0.13:51820" for name in ("host1", "host2")}
    plan = plan_deployment(replace(site.facts(), survey=Survey(reached)), batch=Batch(count=2))
    assert turns(plan) == ["host3 host1", "host2"]


@pytest.mark.parametrize("wanted", [BACKENDS[0], BACKENDS[2]])
def test_a_part_of_the_hosts_neither_moves_nor_gets_new_keys(wanted):
    for site, plan in ((to_move(4, **wanted), plan_deployment), (moved(4, **wanted), replace_keys)):
        only(site, "host1", "host2", "host3")
        with pytest.raises(OverweaveError, match=r"more hosts than were named.*(host4|10.0.0.14)"):
            plan(site.facts())


def test_a_kernel_that_would_route_everything_into_the_tunnel_is_refused():
    site = to_move()
    change(site, "host2", tools=replace(site.boxes["host2"].tunnel.tools, release="4.15.0-213-generic"))
    with pytest.raises(OverweaveError, match=r"host2: Linux 4\.15\.0-213-generic can't route by ports"):
        plan_deployment(site.facts())


def test_a_new_host_of_a_fleet_that_has_moved_keeps_its_address_too():
    site = Site(inventory_of(3))
    deploy(site, 2)
    site.wanted = site.wanted | TUNNEL
    deploy(site, 2)
    plan = plan_deployment(site.facts(), about=["host3"])
    assert turns(plan) == ["host3"]
    site.carry_out(plan)
    assert site.boxes["host3"].at == "10.0.0.13"
    assert not plan_deployment(site.facts())


def test_lost_routes_are_written_again():
    site = moved()
    change(site, "host2", routed=False)
    assert [str(s) for s in plan_deployment(site.facts()).steps] == [
        "send the overlay of host2 through the tunnel"
    ]


def test_the_move_warns_of_split_packets_and_later_runs_only_note_them():
    (before,), (after,) = (split_packets(site.facts()) for site in (to_move(), moved()))
    assert (before.severity, after.severity) == (Severity.WARNING, Severity.NOTE)
    assert before.fix.endswith("`fab deploy-overlay --replace-network --mtu 1420`")
    assert after.fix.endswith(before.fix)
    assert list(split_packets(moved(network={"mtu": 1420}).facts())) == []
    assert list(split_packets(deployed(inventory_of(3, **TUNNEL)).facts())) == []


def test_a_path_that_is_narrower_than_the_network_of_a_moved_overlay_stays_a_warning():
    (finding,) = split_packets(replace(moved().facts(), bottleneck=Bottleneck(1400, "host1", "host3")))
    assert finding.severity is Severity.WARNING
    assert finding.fix.endswith("--mtu 1320`")


@pytest.mark.parametrize("known", [{}, {"10.20.0.0/16": "eth0"}])
def test_the_range_of_a_later_tunnel_is_outside_the_pool_of_the_swarm(known):
    site = Site(inventory_of(3, backend="swarm", store={}))
    for number, box in enumerate(site.boxes.values(), 11):
        box.address = box.reached_at = f"192.168.7.{number}"
        box.interfaces = {"eth0": [1500, f"{box.address}/24"]}
        box.routes = {"192.168.7.0/24": "eth0", **known}
    deploy(site)
    assert (site.pool == "10.0.0.0/8") == (not known)
    site.wanted = site.wanted | TUNNEL
    subnet = site.facts().fleet.tunnel.subnet
    assert subnet.is_private
    assert not subnet.overlaps(IPv4Network(site.pool))


def test_no_host_gets_a_new_key_while_one_would_miss_it():
    site = moved()
    assert replace_keys(site.facts())
    change(site, "host2", now=500)
    with pytest.raises(OverweaveError, match="host2: its tunnel does not reach all of its peers"):
        replace_keys(site.facts())
    assert not replace_keys(to_move().facts())
