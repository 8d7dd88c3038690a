"""Which worker takes the place of a manager that leaves."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.hosts.test_leave_swarm import roles
from tests.unit.overlay.test_status import in_a_swarm

from overweave.backends.swarm.leave import remove_dead
from overweave.backends.swarm.managers import Succession, succession
from overweave.remote.facts.live import Live


def after_host1(site, wanted=None, zones=()):
    facts = site.facts()
    hosts = tuple(replace(h, zone=zone) for h, zone in zip(facts.fleet.hosts, zones, strict=False))
    fleet = replace(
        facts.fleet, hosts=hosts or facts.fleet.hosts, swarm=replace(facts.fleet.swarm, managers=wanted)
    )
    return succession(facts.with_fleet(fleet), facts.node("host1"), "host1")


@pytest.mark.parametrize("wanted", [None, 3])
def test_three_managers_stay_three(wanted):
    assert after_host1(in_a_swarm(5, managers=3), wanted) == Succession("host4", "n4")


def test_the_successor_is_of_the_zone_that_loses_its_manager():
    assert after_host1(in_a_swarm(5, managers=3), zones="abcba").host == "host5"


def test_a_worker_that_is_down_is_passed_over():
    site = in_a_swarm(5, managers=3)
    site.boxes["host4"].running = False
    assert after_host1(site).host == "host5"


def test_none_is_promoted_where_enough_managers_are_left():
    assert after_host1(in_a_swarm(5, managers=3), wanted=1) == Succession()


def test_without_a_worker_the_cost_is_said():
    assert after_host1(in_a_swarm(5, managers=5)).cost.endswith(
        "with 4 managers, the swarm has no leader as soon as 2 fail"
    )


def test_a_dead_manager_loses_its_vote_before_a_worker_gets_one():
    site = in_a_swarm(4, managers=3)
    site.boxes["host3"].running = False
    live = Live(site.facts(), {}, None, {})
    assert roles(remove_dead(live, "host3", "")[0]) == [("host1", "host3", False)], "a new host3 replaces it"
    rest = replace(live.fleet, hosts=tuple(host for host in live.fleet.hosts if host.name != "host3"))
    plan, _ = remove_dead(live.with_fleet(rest), "host3", "")
    assert roles(plan) == [("host1", "host3", False), ("host1", "host4", True)]
