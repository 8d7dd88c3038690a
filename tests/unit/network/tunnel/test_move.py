"""A running overlay moves into the tunnel and out of it."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deploy, make_deployed_site

from overweave.checks.preflight.tunnel_move import check_tunnel_fragmentation
from overweave.core.errors import OverweaveError
from overweave.core.findings import Severity
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.deploy.plan import plan_deployment
from overweave.network.guard.plans import plan_guard
from overweave.network.tunnel.move import plan_move_out_of_tunnel
from overweave.network.tunnel.phases import plan_tunnel_key_rotation, plan_tunnel_removal
from overweave.remote.facts.between.path_mtu import Bottleneck
from overweave.remote.facts.fleet import TunnelSurvey
from overweave.remote.steps import PassGate, Plan, RouteOverlay

BACKENDS = [{}, {"store": {"servers": 3}}, {"backend": "swarm", "store": {}}]
WIREGUARD_SETTINGS = {"underlay": "wireguard"}


def make_unmoved_site(count=3, **wanted):
    """Return a site that was deployed without a tunnel and whose inventory now asks for one."""
    site = make_deployed_site(inventory_of(count, **wanted))
    site.wanted = site.wanted | WIREGUARD_SETTINGS
    return site


def make_moved_site(count=3, **wanted):
    """Return a site whose running overlay was moved into the tunnel."""
    site = make_unmoved_site(count, **wanted)
    deploy(site)
    return site


def update_tunnel(site, name, **tunnel):
    site.boxes[name].tunnel = replace(site.boxes[name].tunnel, **tunnel)


def restrict_inventory(site, *names):
    site.wanted = site.wanted | {"hosts": {name: site.wanted["hosts"][name] for name in names}}


def list_move_batches(plan):
    return [" ".join(step.moving) for step in plan.steps if isinstance(step, RouteOverlay)]


@pytest.mark.parametrize("wanted", [*BACKENDS, {"network": {"mtu": 1400}}])
def test_wireguard_can_be_enabled_on_running_overlay_without_restart_and_disabled_again(wanted):
    site = make_unmoved_site(**wanted)
    plan = plan_deployment(site.facts())
    assert list_move_batches(plan) == ["host1", "host2", "host3"]
    assert all(stage.guarded for stage in plan.stages)
    assert not any(step.restarts or isinstance(step, PassGate) for step in plan.steps)
    site.carry_out(plan)
    site.wanted = inventory_of(3, **wanted)
    assert not plan_deployment(site.facts())
    site.carry_out(plan_move_out_of_tunnel(site.facts(), ALL_AT_ONCE))
    assert not plan_move_out_of_tunnel(site.facts(), ALL_AT_ONCE)
    site.carry_out(plan_tunnel_removal(site.facts(), site.fleet.names))
    assert site.fleet.tunnel is None
    site.carry_out(plan_guard(site.facts(), Plan()))
    assert not plan_deployment(site.facts())


def test_running_overlay_is_switched_to_wireguard_in_batches_starting_with_relay_host():
    site = make_unmoved_site()
    reached = {(name, "host3"): "10.0.0.13:51820" for name in ("host1", "host2")}
    plan = plan_deployment(replace(site.facts(), survey=TunnelSurvey(reached)), batch=Batch(count=2))
    assert list_move_batches(plan) == ["host3 host1", "host2"]


@pytest.mark.parametrize("wanted", [BACKENDS[0], BACKENDS[2]])
def test_enabling_wireguard_or_rotating_its_keys_is_refused_unless_all_hosts_are_named(wanted):
    for site, plan in (
        (make_unmoved_site(4, **wanted), plan_deployment),
        (make_moved_site(4, **wanted), plan_tunnel_key_rotation),
    ):
        restrict_inventory(site, "host1", "host2", "host3")
        with pytest.raises(OverweaveError, match=r"more hosts than were named.*(host4|10.0.0.14)"):
            plan(site.facts())


def test_encrypting_running_overlay_is_refused_if_kernel_cannot_route_by_port():
    site = make_unmoved_site()
    update_tunnel(
        site, "host2", tools=replace(site.boxes["host2"].tunnel.tools, release="4.15.0-213-generic")
    )
    with pytest.raises(OverweaveError, match=r"host2: Linux 4\.15\.0-213-generic can't route by ports"):
        plan_deployment(site.facts())


def test_host_joining_overlay_encrypted_after_deployment_advertises_its_non_tunnel_ip():
    site = Site(inventory_of(3))
    deploy(site, 2)
    site.wanted = site.wanted | WIREGUARD_SETTINGS
    deploy(site, 2)
    plan = plan_deployment(site.facts(), about=["host3"])
    assert list_move_batches(plan) == ["host3"]
    site.carry_out(plan)
    assert site.boxes["host3"].at == "10.0.0.13"
    assert not plan_deployment(site.facts())


def test_deploy_restores_lost_tunnel_routes():
    site = make_moved_site()
    update_tunnel(site, "host2", routed=False)
    assert [str(s) for s in plan_deployment(site.facts()).steps] == [
        "send the overlay of host2 through the tunnel"
    ]


def test_fragmentation_is_a_warning_before_enabling_wireguard_and_informational_after():
    (before,), (after,) = (
        check_tunnel_fragmentation(site.facts()) for site in (make_unmoved_site(), make_moved_site())
    )
    assert (before.severity, after.severity) == (Severity.WARNING, Severity.NOTE)
    assert before.fix.endswith("`overweave deploy-overlay --replace-network --mtu 1420`")
    assert after.fix.endswith(before.fix)
    assert list(check_tunnel_fragmentation(make_moved_site(network={"mtu": 1420}).facts())) == []
    assert (
        list(check_tunnel_fragmentation(make_deployed_site(inventory_of(3, **WIREGUARD_SETTINGS)).facts()))
        == []
    )


def test_low_path_mtu_remains_a_warning_after_overlay_is_switched_to_wireguard():
    (finding,) = check_tunnel_fragmentation(
        replace(make_moved_site().facts(), bottleneck=Bottleneck(1400, "host1", "host3"))
    )
    assert finding.severity is Severity.WARNING
    assert finding.fix.endswith("--mtu 1320`")


@pytest.mark.parametrize("known", [{}, {"10.20.0.0/16": "eth0"}])
def test_tunnel_subnet_avoids_pool_of_existing_swarm(known):
    site = Site(inventory_of(3, backend="swarm", store={}))
    for number, box in enumerate(site.boxes.values(), 11):
        box.address = box.reached_at = f"192.168.7.{number}"
        box.interfaces = {"eth0": [1500, f"{box.address}/24"]}
        box.routes = {"192.168.7.0/24": "eth0", **known}
    deploy(site)
    assert (site.pool == "10.0.0.0/8") == (not known)
    site.wanted = site.wanted | WIREGUARD_SETTINGS
    subnet = site.facts().fleet.tunnel.subnet
    assert subnet.is_private
    assert not subnet.overlaps(IPv4Network(site.pool))


def test_key_rotation_is_refused_while_any_peer_is_unreachable():
    site = make_moved_site()
    assert plan_tunnel_key_rotation(site.facts())
    update_tunnel(site, "host2", now=500)
    with pytest.raises(OverweaveError, match="host2: its tunnel does not reach all of its peers"):
        plan_tunnel_key_rotation(site.facts())
    assert not plan_tunnel_key_rotation(make_unmoved_site().facts())
