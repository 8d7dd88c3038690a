"""Which worker takes the place of a manager that leaves."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.overlay.test_status import in_a_swarm

from overweave.hosts.succession import Succession, succession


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
