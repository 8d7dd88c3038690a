"""Which worker takes the place of a manager that leaves."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.backends.swarm.test_leave import list_role_changes
from tests.unit.checks.test_status import deploy_swarm_site

from overweave.backends.swarm.leave import plan_dead_host_removal
from overweave.backends.swarm.managers import ManagerSuccessor, choose_successor
from overweave.remote.facts.live import Live


def choose_host1_successor(site, wanted=None, zones=()):
    facts = site.facts()
    hosts = tuple(replace(h, zone=zone) for h, zone in zip(facts.fleet.hosts, zones, strict=False))
    fleet = replace(
        facts.fleet, hosts=hosts or facts.fleet.hosts, swarm=replace(facts.fleet.swarm, managers=wanted)
    )
    return choose_successor(facts.with_fleet(fleet), facts.node("host1"), "host1")


@pytest.mark.parametrize("wanted", [None, 3])
def test_worker_is_promoted_to_keep_three_managers(wanted):
    assert choose_host1_successor(deploy_swarm_site(5, managers=3), wanted) == ManagerSuccessor("host4", "n4")


def test_successor_comes_from_zone_of_leaving_manager():
    assert choose_host1_successor(deploy_swarm_site(5, managers=3), zones="abcba").host == "host5"


def test_down_worker_is_not_promoted():
    site = deploy_swarm_site(5, managers=3)
    site.boxes["host4"].running = False
    assert choose_host1_successor(site).host == "host5"


def test_no_worker_is_promoted_if_enough_managers_remain():
    assert choose_host1_successor(deploy_swarm_site(5, managers=3), wanted=1) == ManagerSuccessor()


def test_reduced_fault_tolerance_is_reported_without_successor():
    assert choose_host1_successor(deploy_swarm_site(5, managers=5)).cost.endswith(
        "with 4 managers, the swarm has no leader as soon as 2 fail"
    )


def test_dead_manager_is_demoted_before_worker_is_promoted():
    site = deploy_swarm_site(4, managers=3)
    site.boxes["host3"].running = False
    live = Live(site.facts(), {}, None, {})
    assert list_role_changes(plan_dead_host_removal(live, "host3", "")[0]) == [("host1", "host3", False)], (
        "a new host3 replaces it"
    )
    rest = replace(live.fleet, hosts=tuple(host for host in live.fleet.hosts if host.name != "host3"))
    plan, _ = plan_dead_host_removal(live.with_fleet(rest), "host3", "")
    assert list_role_changes(plan) == [("host1", "host3", False), ("host1", "host4", True)]
