"""Who gets which slice, from nothing but the hosts' settings."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of

from overweave.agent.routed_config import parse_config
from overweave.backends.routed import preflight
from overweave.backends.routed.deploy import RoutedPlanner, with_settings
from overweave.backends.routed.removal import _forget
from overweave.backends.routed.slices import slice_length
from overweave.remote.facts.routed import CONFIG, RoutedFacts

SITE = Site(inventory_of(6)).facts()


def facts_of(configs, *numbers, subnet="10.211.0.0/16"):
    names = [f"host{number}" for number in numbers]
    hosts = {
        name: replace(SITE.hosts[name], routed=RoutedFacts(name in configs, config=configs.get(name)))
        for name in names
    }
    fleet = replace(SITE.fleet, backend="routed", hosts=tuple(map(SITE.fleet.host, names)))
    fleet = replace(fleet, network=replace(fleet.network, subnet=IPv4Network(subnet)))
    return replace(SITE, fleet=with_settings(fleet, hosts), hosts=hosts)


def deployed(configs, *numbers, **more):
    plan = RoutedPlanner(facts_of(configs, *numbers, **more))
    return configs | {name: parse_config(plan.config(name).text()) for name in plan.slices.numbers}


def without_dead(configs, dead, *numbers, **more):
    steps = _forget(facts_of(configs, *numbers, **more), configs[dead].own, dead, retire=True)
    return configs | {step.host: parse_config(step.files[CONFIG]) for step in steps}


def slices(configs):
    return {name: str(config.slices(config.number)[0]) for name, config in configs.items()}


def found(configs, *numbers, **more):
    return [(f.severity, f.host, f.seen) for f in preflight.members(facts_of(configs, *numbers, **more))]


@pytest.mark.parametrize(
    ("prefix", "hosts", "length"),
    [
        (16, 3, 24),
        (16, 128, 24),
        (16, 129, 25),
        (16, 500, 26),
        (8, 3, 22),
        (20, 3, 24),
        (24, 3, 27),
        (24, 12, 28),
    ],
)
def test_slices_leave_room_for_twice_the_hosts(prefix, hosts, length):
    assert slice_length(IPv4Network(("10.0.0.0", prefix)), hosts) == length


def test_slices_stay_in_any_order_and_with_new_hosts():
    first = deployed({}, 1, 2, 3)
    assert slices(first) == {f"host{n}": f"10.211.{n}.0/24" for n in (1, 2, 3)}
    assert deployed(first, 3, 1, 2) == deployed(first, 2) == first
    more = deployed(first, 5, 3, 2, 1)
    assert slices(more) == slices(first) | {"host5": "10.211.4.0/24"}
    assert {config.serial for config in more.values()} == {2}


def test_a_new_machine_at_the_same_address_gets_the_same_slice():
    first = deployed({}, 1, 2, 3)
    assert deployed({name: first[name] for name in ("host1", "host3")}, 1, 2, 3) == first


def test_no_host_is_added_while_another_is_not_named():
    assert found(deployed({}, 1, 2, 3), 1, 2, 4) == [
        ("error", "", "the network changes, and host3 would not learn of that")
    ]


def test_a_dead_hosts_slice_is_kept_and_is_its_own_again_when_it_returns():
    configs = deployed(without_dead(deployed({}, 1, 2, 3), "host2", 1, 3), 1, 3, 4)
    assert slices(configs)["host4"] == "10.211.4.0/24"
    back = deployed(configs, 1, 2, 3, 4)
    assert (slices(back)["host2"], back["host1"].retired) == ("10.211.2.0/24", ())


def test_a_full_range_takes_a_dead_hosts_slice_last_and_refuses_its_return():
    small = {"subnet": "10.211.0.0/26"}
    full = deployed({}, 1, 2, 3, 4, **small)
    assert found(full, 1, 2, 3, 4, 5, **small) == [
        ("error", "host5", "no slice is left for it: 10.211.0.0/26 has 4 of /28")
    ]
    configs = without_dead(full, "host2", 1, 3, 4, **small)
    ((severity, _, seen),) = found(configs, 1, 3, 4, 5, **small)
    assert (severity, "the slice of host2" in seen) == ("warning", True)
    assert found(deployed(configs, 1, 3, 4, 5, **small), 1, 2, 3, 4, 5, **small) == [
        ("error", "host2", "its slice 10.211.0.32/28 is that of host5 now")
    ]


@pytest.mark.parametrize(
    ("answering", "may_add"), [((2, 3, 4), True), ((1, 2), True), ((3, 4), False), ((1,), False)]
)
def test_only_a_majority_adds_a_host_while_others_are_down(answering, may_add):
    facts = facts_of(deployed({}, 1, 2, 3, 4), *answering, 5)
    facts = facts.with_fleet(replace(facts.fleet, skip_unreachable=True))
    assert (list(preflight.members(facts)) == []) is may_add
    assert RoutedPlanner(facts).slices.numbers["host5"] == 5
