"""Tests each host's tunnel peers, which side initiates, and the relays for hosts without a direct path."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.core.errors import Refused
from overweave.deploy.plan import plan_deployment
from overweave.network.tunnel.connections import find_lost_host_address, plan_tunnel_topology
from overweave.network.tunnel.phases import (
    plan_host_leaving_tunnel,
    plan_tunnel_install,
    plan_tunnel_peer_removal,
)
from overweave.remote.facts.fleet import TunnelSurvey
from overweave.remote.steps import ConnectTunnel, InstallTunnel

WIREGUARD_SETTINGS = {"underlay": "wireguard"}


def make_tunnel_site(count, **more):
    return Site(inventory_of(count, **WIREGUARD_SETTINGS, **more))


def compute_peerings(site, *unreached):
    """Return the connections if the hosts or directed pairs in ``unreached`` get no packets."""
    names = site.fleet.names
    reached = {
        (a, b): f"at-{b}:51820"
        for a in names
        for b in names
        if a != b and b not in unreached and (a, b) not in unreached
    }
    return plan_tunnel_topology(replace(site.facts(), survey=TunnelSurvey(reached)))


def format_peers(result):
    """Format each host's peers. "!": the host initiates; "?": no known endpoint; "+": per relayed address."""
    return {
        host: " ".join(
            f"{e.host}{'!' if e.begins else ''}{'' if e.endpoint else '?'}{'+' * (len(e.allowed) - 1)}"
            for e in entries
        )
        for host, entries in result.entries.items()
    }


def test_first_host_of_each_pair_initiates_tunnel():
    assert format_peers(compute_peerings(make_tunnel_site(3))) == {
        "host1": "host2! host3!",
        "host2": "host1 host3!",
        "host3": "host1 host2",
    }


def test_host_without_inbound_reachability_initiates_wireguard_handshake_to_all_peers():
    result = compute_peerings(make_tunnel_site(3), "host1")
    assert format_peers(result) == {
        "host1": "host2! host3!",
        "host2": "host1? host3!",
        "host3": "host1? host2",
    }
    assert format_peers(compute_peerings(make_tunnel_site(3), "host3")) == {
        "host1": "host2! host3?",
        "host2": "host1 host3?",
        "host3": "host1! host2!",
    }


def test_two_hosts_behind_nat_connect_through_a_relay_host_that_both_can_reach():
    result = compute_peerings(make_tunnel_site(4), "host3", "host4")
    assert format_peers(result) == {
        "host1": "host2! host3? host4?",
        "host2": "host1 host3? host4?",
        "host3": "host1!+ host2!",
        "host4": "host1!+ host2!",
    }
    assert result.relayed == {("host3", "host4"): "host1"}
    assert result.relays == {"host1"}
    (through, *_) = result.entries["host3"]
    assert through.allowed == ("10.255.255.1", "10.255.255.4")


def test_as_few_hosts_as_possible_are_chosen_to_relay_wireguard_traffic():
    """host1 has no path to host5, so host2 is the only host that all others reach."""
    pairs = (("host1", "host5"), ("host5", "host1"))
    result = compute_peerings(make_tunnel_site(5), "host3", "host4", "host5", *pairs)
    assert set(result.relayed.values()) == {"host2"}
    assert result.cut_off == ()


def test_pair_without_direct_path_or_relay_is_cut_off():
    result = compute_peerings(make_tunnel_site(2), "host1", "host2")
    assert result.cut_off == (("host1", "host2"),)
    assert format_peers(result) == {"host1": "", "host2": ""}


def deploy_behind_nat(site, *unreached):
    """Deploy with the ``unreached`` hosts behind routers, assert convergence, and return the plan."""
    names = site.fleet.names
    reached = {(a, b): f"{site.boxes[b].address}:51820" for a in names for b in names if b not in unreached}
    plan = plan_deployment(replace(site.facts(), survey=TunnelSurvey(reached)))
    site.carry_out(plan)
    assert not plan_deployment(site.facts())
    return plan


def test_plan_names_relayed_pairs_and_enables_forwarding_on_relay():
    site = make_tunnel_site(3)
    plan = deploy_behind_nat(site, "host2", "host3")
    (connect,) = [step for step in plan.steps if isinstance(step, ConnectTunnel)]
    assert str(connect) == "connect the tunnels of 3 hosts; host2 and host3 go through host1"
    assert {n for n, box in site.boxes.items() if box.tunnel.settings.relays} == {"host1"}
    # Another look does not know who reaches whom, and leaves it as it is.
    assert format_peers(plan_tunnel_topology(site.facts()))["host2"] == "host1!+"


def test_changed_host_address_updates_endpoint_on_peers():
    site = make_deployed_site(inventory_of(3, **WIREGUARD_SETTINGS))
    site.boxes["host2"].interfaces |= {"eth0": [1500, "10.0.0.99/24"]}
    site.boxes["host2"].reached_at = "10.0.0.99"
    (step,) = plan_tunnel_install(site.facts()).steps
    assert isinstance(step, ConnectTunnel)
    assert plan_deployment(site.facts()).steps[-1] == step
    assert {e.endpoint for e in step.entries["host1"]} == {"10.0.0.99:51820", "10.0.0.13:51820"}


def test_wireguard_endpoint_set_for_host_in_inventory_is_written_to_its_peers():
    site = make_deployed_site(inventory_of(2, **WIREGUARD_SETTINGS))
    hosts = site.wanted["hosts"]
    site.wanted = site.wanted | {"hosts": hosts | {"host2": hosts["host2"] | {"endpoint": "office.test:99"}}}
    site.boxes["host1"].tunnel = replace(
        site.boxes["host1"].tunnel,
        peers=site.boxes["host1"].tunnel.peers.replace("Endpoint = 10.0.0.12:51820\n", ""),
    )
    (step,) = plan_deployment(site.facts()).steps
    assert [e.endpoint for e in step.entries["host1"]] == ["office.test:99"]


def test_deploying_to_some_hosts_keeps_their_wireguard_peer_entries_for_other_hosts():
    site = make_deployed_site(inventory_of(3, **WIREGUARD_SETTINGS))
    hosts = site.wanted["hosts"]
    site.wanted = site.wanted | {"hosts": {name: hosts[name] for name in ("host1", "host2")}}
    assert format_peers(plan_tunnel_topology(site.facts())) == {
        "host1": "host2! host3!",
        "host2": "host1 host3!",
    }


def test_reinstalled_host_gets_tunnel_and_peers_drop_old_key():
    site = make_deployed_site(inventory_of(3, **WIREGUARD_SETTINGS))
    site.boxes["host3"].tunnel = Site(site.wanted).boxes["host3"].tunnel
    steps = [s for s in plan_deployment(site.facts()).steps if isinstance(s, InstallTunnel | ConnectTunnel)]
    assert [type(step) for step in steps] == [InstallTunnel, ConnectTunnel]
    assert [(e.host, e.key) for e in steps[1].entries["host1"]] == [("host2", "key of host2"), ("host3", "")]


def test_leaving_host_is_removed_from_peer_lists():
    site = make_deployed_site(inventory_of(3, **WIREGUARD_SETTINGS))
    steps = plan_host_leaving_tunnel(site.facts(), "host3", "10.255.255.3").steps
    assert [str(step) for step in steps] == ["connect the tunnels of 2 hosts", "remove the encrypted tunnel"]
    assert format_peers(steps[0]) == {"host1": "host2!", "host2": "host1"}
    assert not plan_tunnel_peer_removal(site.facts(), "10.255.255.9")


def test_removing_only_possible_relay_is_refused():
    site = make_tunnel_site(3)
    deploy_behind_nat(site, "host2", "host3")
    with pytest.raises(Refused, match=r"^host2 reaches host3 only through host1\n"):
        plan_host_leaving_tunnel(site.facts(), "host1", "10.255.255.1")


def test_other_host_takes_over_from_leaving_relay():
    site = make_tunnel_site(4)
    deploy_behind_nat(site, "host3", "host4")
    relay, connect, _ = plan_host_leaving_tunnel(site.facts(), "host1", "10.255.255.1").steps
    assert (relay.host, "relays=yes" in "".join(relay.files.values())) == ("host2", True)
    assert str(connect) == "connect the tunnels of 3 hosts; host3 and host4 go through host2"
    assert format_peers(connect) == {"host2": "host3? host4?", "host3": "host2!+", "host4": "host2!+"}


def test_relay_stops_forwarding_after_relayed_host_leaves():
    site = make_tunnel_site(3)
    deploy_behind_nat(site, "host2", "host3")
    relay, connect, _ = plan_host_leaving_tunnel(site.facts(), "host3", "10.255.255.3").steps
    assert (relay.host, "relays=yes" in "".join(relay.files.values())) == ("host1", False)
    assert format_peers(connect) == {"host1": "host2?", "host2": "host1!"}


@pytest.mark.parametrize("called", ["host3", "10.0.0.13", "10.255.255.3"])
def test_dead_host_is_found_by_name_endpoint_or_tunnel_address(called):
    site = make_deployed_site(inventory_of(3, **WIREGUARD_SETTINGS))
    assert find_lost_host_address(site.facts(), {called}) == ""
    hosts = site.wanted["hosts"]
    site.wanted = site.wanted | {"hosts": {name: hosts[name] for name in ("host1", "host2")}}
    assert find_lost_host_address(site.facts(), {called}) == "10.255.255.3"
