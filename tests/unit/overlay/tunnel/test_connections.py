"""Tests who knows whom in a tunnel, who begins, and through whom hosts go that don't reach each other."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deployed

from overweave.core.errors import Refused
from overweave.overlay.plan import plan_deployment
from overweave.overlay.tunnel.connections import connections, lost_address
from overweave.overlay.tunnel.phases import forget, leave
from overweave.remote.facts.fleet import Survey
from overweave.remote.steps import ConnectTunnel, InstallTunnel

WANTED = {"underlay": "wireguard"}


def site_of(count, **more):
    return Site(inventory_of(count, **WANTED, **more))


def connected(site, *unreached):
    """The connections if packets don't reach some hosts, or don't pass between some pairs."""
    names = site.fleet.names
    reached = {
        (a, b): f"at-{b}:51820"
        for a in names
        for b in names
        if a != b and b not in unreached and (a, b) not in unreached
    }
    return connections(replace(site.facts(), survey=Survey(reached)))


def known(result):
    """Who knows whom: "!" if it begins, "?" if it does not know where the other is, "+" for each relayed."""
    return {
        host: " ".join(
            f"{e.host}{'!' * e.begins}{'?' * (not e.endpoint)}{'+' * (len(e.allowed) - 1)}" for e in entries
        )
        for host, entries in result.entries.items()
    }


def test_of_each_pair_the_first_host_begins():
    assert known(connected(site_of(3))) == {
        "host1": "host2! host3!",
        "host2": "host1 host3!",
        "host3": "host1 host2",
    }


def test_a_host_that_nobody_reaches_begins_by_itself():
    result = connected(site_of(3), "host1")
    assert known(result) == {"host1": "host2! host3!", "host2": "host1? host3!", "host3": "host1? host2"}
    assert known(connected(site_of(3), "host3")) == {
        "host1": "host2! host3?",
        "host2": "host1 host3?",
        "host3": "host1! host2!",
    }


def test_two_hosts_that_nobody_reaches_go_through_one_that_both_reach():
    result = connected(site_of(4), "host3", "host4")
    assert known(result) == {
        "host1": "host2! host3? host4?",
        "host2": "host1 host3? host4?",
        "host3": "host1!+ host2!",
        "host4": "host1!+ host2!",
    }
    assert result.relayed == {("host3", "host4"): "host1"}
    assert result.relays == {"host1"}
    (through, *_) = result.entries["host3"]
    assert through.allowed == ("10.255.255.1", "10.255.255.4")


def test_as_few_hosts_as_possible_pass_on_packets():
    """host1 does not know host5, so host2 is the one that all others reach."""
    pairs = (("host1", "host5"), ("host5", "host1"))
    result = connected(site_of(5), "host3", "host4", "host5", *pairs)
    assert set(result.relayed.values()) == {"host2"}
    assert result.cut_off == ()


def test_pairs_without_anybody_in_between_are_cut_off():
    result = connected(site_of(2), "host1", "host2")
    assert result.cut_off == (("host1", "host2"),)
    assert known(result) == {"host1": "", "host2": ""}


def carry_out(site, *unreached):
    """Deploy where some hosts are behind routers. Returns the plan, which leaves nothing to do."""
    names = site.fleet.names
    reached = {(a, b): f"{site.boxes[b].address}:51820" for a in names for b in names if b not in unreached}
    plan = plan_deployment(replace(site.facts(), survey=Survey(reached)))
    site.carry_out(plan)
    assert not plan_deployment(site.facts())
    return plan


def test_the_plan_says_who_goes_through_whom_and_the_relay_passes_on():
    site = site_of(3)
    plan = carry_out(site, "host2", "host3")
    (connect,) = [step for step in plan.steps if isinstance(step, ConnectTunnel)]
    assert str(connect) == "connect the tunnels of 3 hosts; host2 and host3 go through host1"
    assert {n for n, box in site.boxes.items() if box.tunnel.settings.relays} == {"host1"}
    # Another look does not know who reaches whom, and leaves it as it is.
    assert known(connections(site.facts()))["host2"] == "host1!+"


def test_a_host_with_another_address_is_told_to_the_others():
    site = deployed(inventory_of(3, **WANTED))
    site.boxes["host2"].interfaces |= {"eth0": [1500, "10.0.0.99/24"]}
    site.boxes["host2"].reached_at = "10.0.0.99"
    (step,) = plan_deployment(site.facts()).steps
    assert isinstance(step, ConnectTunnel)
    assert {e.endpoint for e in step.entries["host1"]} == {"10.0.0.99:51820", "10.0.0.13:51820"}


def test_an_endpoint_of_the_inventory_is_told_to_the_others():
    site = deployed(inventory_of(2, **WANTED))
    hosts = site.wanted["hosts"]
    site.wanted = site.wanted | {"hosts": hosts | {"host2": hosts["host2"] | {"endpoint": "office.test:99"}}}
    site.boxes["host1"].tunnel = replace(
        site.boxes["host1"].tunnel,
        peers=site.boxes["host1"].tunnel.peers.replace("Endpoint = 10.0.0.12:51820\n", ""),
    )
    (step,) = plan_deployment(site.facts()).steps
    assert [e.endpoint for e in step.entries["host1"]] == ["office.test:99"]


def test_a_part_of_the_hosts_leaves_the_others_in_the_tunnel():
    site = deployed(inventory_of(3, **WANTED))
    hosts = site.wanted["hosts"]
    site.wanted = site.wanted | {"hosts": {name: hosts[name] for name in ("host1", "host2")}}
    assert known(connections(site.facts())) == {"host1": "host2! host3!", "host2": "host1 host3!"}


def test_a_reinstalled_host_is_known_by_its_new_key():
    site = deployed(inventory_of(3, **WANTED))
    site.boxes["host3"].tunnel = Site(site.wanted).boxes["host3"].tunnel
    steps = [s for s in plan_deployment(site.facts()).steps if isinstance(s, InstallTunnel | ConnectTunnel)]
    assert [type(step) for step in steps] == [InstallTunnel, ConnectTunnel]
    assert [(e.host, e.key) for e in steps[1].entries["host1"]] == [("host2", "key of host2"), ("host3", "")]


def test_the_others_forget_a_host_that_leaves():
    site = deployed(inventory_of(3, **WANTED))
    steps = leave(site.facts(), "host3", "10.255.255.3").steps
    assert [str(step) for step in steps] == ["connect the tunnels of 2 hosts", "remove the encrypted tunnel"]
    assert known(steps[0]) == {"host1": "host2!", "host2": "host1"}
    assert not forget(site.facts(), "10.255.255.9")


def test_a_host_through_which_others_go_can_not_leave():
    site = site_of(3)
    carry_out(site, "host2", "host3")
    with pytest.raises(Refused, match=r"^host2 reaches host3 only through host1\n"):
        leave(site.facts(), "host1", "10.255.255.1")


def test_another_host_passes_on_what_a_leaving_one_did():
    site = site_of(4)
    carry_out(site, "host3", "host4")
    relay, connect, _ = leave(site.facts(), "host1", "10.255.255.1").steps
    assert (relay.host, "relays=yes" in "".join(relay.files.values())) == ("host2", True)
    assert str(connect) == "connect the tunnels of 3 hosts; host3 and host4 go through host2"
    assert known(connect) == {"host2": "host3? host4?", "host3": "host2!+", "host4": "host2!+"}


def test_nobody_passes_on_packets_for_a_host_that_has_left():
    site = site_of(3)
    carry_out(site, "host2", "host3")
    relay, connect, _ = leave(site.facts(), "host3", "10.255.255.3").steps
    assert (relay.host, "relays=yes" in "".join(relay.files.values())) == ("host1", False)
    assert known(connect) == {"host1": "host2?", "host2": "host1!"}


@pytest.mark.parametrize("called", ["host3", "10.0.0.13", "10.255.255.3"])
def test_a_dead_host_is_found_by_whatever_the_others_know_of_it(called):
    site = deployed(inventory_of(3, **WANTED))
    assert lost_address(site.facts(), {called}) == ""
    hosts = site.wanted["hosts"]
    site.wanted = site.wanted | {"hosts": {name: hosts[name] for name in ("host1", "host2")}}
    assert lost_address(site.facts(), {called}) == "10.255.255.3"
