"""Tests whom the guards admit, as hosts come and go."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, converge_site, make_deployed_site

from overweave.deploy.plan import plan_deployment
from overweave.network.guard.plans import find_unadmitted_addresses, plan_guard, plan_guard_narrowing
from overweave.remote.facts.installed.guard import GuardFacts, Members, parse_members
from overweave.remote.steps import Plan

ADDRESSES = {"10.0.0.11", "10.0.0.12", "10.0.0.13"}
BACKENDS = pytest.mark.parametrize("wanted", [SWARM_SETTINGS, {}], ids=["swarm", "consul"])


def get_members(site, name="host1"):
    return site.boxes[name].guard.members


def keep_hosts(site, *names):
    site.wanted = site.wanted | {"hosts": {name: site.wanted["hosts"][name] for name in names}}


@pytest.mark.parametrize(
    ("wanted", "ports"),
    [
        (SWARM_SETTINGS, {"udp/4789"}),
        (SWARM_SETTINGS | {"swarm": {"port": 7789}, "monitor": True}, {"udp/7789", "tcp/9790"}),
        ({}, {"udp/4789", "tcp/7946", "udp/7946"}),
    ],
)
def test_guard_comes_first_and_leaves_open_what_a_node_needs_to_join(wanted, ports):
    site = Site(inventory_of(3, **wanted))
    plan = plan_deployment(site.facts())
    assert (plan.stages[0].title, plan.stages[0].guarded) == ("guard", True)
    site.carry_out(plan)
    assert get_members(site) == Members(frozenset(ports), frozenset(ADDRESSES))


@BACKENDS
def test_run_on_some_hosts_drops_none_of_the_others(wanted):
    site = make_deployed_site(inventory_of(3, **wanted))
    keep_hosts(site, "host1", "host2")
    assert not plan_guard(site.facts(), Plan())


def test_first_guard_of_a_store_admits_the_engines_that_were_not_named():
    site = make_deployed_site()
    for box in site.boxes.values():
        box.guard = GuardFacts()
    keep_hosts(site, "host1", "host2")
    site.carry_out(plan_guard(site.facts(), Plan()))
    assert get_members(site).addresses == ADDRESSES


def test_former_address_is_admitted_until_the_host_has_its_new_one():
    site = make_deployed_site()
    site.boxes["host2"].interfaces = {"eth0": [1500, "10.0.0.99/24"]}
    site.boxes["host2"].address = site.boxes["host2"].reached_at = "10.0.0.99"
    assert find_unadmitted_addresses(site.facts())["host1"] == ["10.0.0.99"]
    site.carry_out(plan_deployment(site.facts()))
    assert get_members(site).addresses == {*ADDRESSES, "10.0.0.99"}
    converge_site(site)
    assert get_members(site).addresses == {"10.0.0.11", "10.0.0.99", "10.0.0.13"}


def test_node_behind_a_router_is_admitted_at_both_addresses():
    site = make_deployed_site(inventory_of(3, **SWARM_SETTINGS))
    box = site.boxes["host2"]
    box.member, box.reached_at = box.member | {"address": "10.9.9.9"}, "10.9.9.9"
    site.carry_out(plan_guard(site.facts(), Plan()))
    assert get_members(site).addresses == {*ADDRESSES, "10.9.9.9"}


@BACKENDS
def test_removed_host_is_dropped_unless_its_successor_has_its_address(wanted):
    site = make_deployed_site(inventory_of(3, **wanted))
    assert not plan_guard_narrowing(site.facts(), ["10.0.0.13"])
    keep_hosts(site, "host1", "host2")
    site.carry_out(plan_guard_narrowing(site.facts(), ["10.0.0.13"]))
    assert get_members(site).addresses == ADDRESSES - {"10.0.0.13"}


def test_guard_that_the_host_cannot_have_is_not_planned_again():
    site = make_deployed_site()
    site.boxes["host2"].guard = replace(site.boxes["host2"].guard, is_open=True)
    site.boxes["host3"].guard = replace(site.boxes["host3"].guard, lacks=("watcher",))
    assert [step.host for step in plan_deployment(site.facts()).steps] == ["host3"]


def test_only_valid_words_of_a_hosts_file_count():
    text = "guarded='udp/4789 $(id) udp/x'\naddresses='10.0.0.1 `id` fd00::1'\n"
    assert parse_members(text) == Members(frozenset({"udp/4789"}), frozenset({"10.0.0.1", "fd00::1"}))
