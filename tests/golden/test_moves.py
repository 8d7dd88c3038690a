"""A move to a swarm and back: the plan line by line, and what comes of one that is broken off anywhere."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from overweave.hosts.migrate.to_store import to_store
from overweave.hosts.migrate.to_swarm import finish, to_swarm

from .moves import Movers, is_hold, wanted
from .site import lines
from .test_plans import deployed

FIXED = {"IPAMConfig": {"IPv4Address": "10.77.0.50"}, "Aliases": ["db"]}
CONTAINERS = {
    "host1": {"web": ("shop", {"shop": FIXED, "overweave": {}}), "job": ("bridge", {})},
    "host2": {"cache": ("overweave", {"overweave": {"Aliases": ["redis"]}}), "side": ("container:cache", {})},
    "host3": {"front": ("shop", {"shop": {}})},
}


def movers():
    fleet = Movers(deployed(wanted()), CONTAINERS)
    fleet.hosts["host3"].containers["front"][0] = False
    return fleet


def steps_of(turns):
    return [step for turn in turns for step in turn.plan.steps]


def turn_lines(turns):
    for turn in turns:
        yield f"== {turn.host or 'all hosts'}, stops {list(turn.stops)}, proves {list(turn.proves)}"
        yield from lines(turn.plan)


def check(name, found):
    path = Path(__file__).with_name(f"{name}.txt")
    text = "\n".join(found) + "\n"
    if os.environ.get("OVERWEAVE_GOLDEN") == "write":
        path.write_text(text)
    assert text == path.read_text()


def test_the_plan_of_a_move_of_its_way_back_and_of_its_end():
    fleet = movers()
    turns = to_swarm(fleet.site())
    check("move-forth", turn_lines(turns))
    fleet.carry_out(steps_of(turns))
    assert to_swarm(fleet.site()) == ()
    check("move-back", turn_lines(to_store(fleet.site())))
    check("move-end", lines(finish(fleet.site())))


def in_swarm():
    fleet = movers()
    fleet.carry_out(steps_of(to_swarm(fleet.site())))
    return fleet


WHOLE = len(steps_of(to_swarm(movers().site())))
BACK = len(steps_of(to_store(in_swarm().site())))


def test_what_ran_runs_with_its_aliases_and_addresses_and_no_address_is_held_any_more():
    before, after = movers().hosts, in_swarm().hosts
    for host, machine in after.items():
        for name, (ran, mode, seats) in machine.containers.items():
            was = before[host].containers[name]
            assert (ran, mode, {n: settings for n, (_, settings) in seats.items()}) == (
                was[0],
                was[1],
                {n: settings for n, (_, settings) in was[2].items()},
            )
            assert all(id_ == f"swarm's {n}" for n, (id_, _) in seats.items())
        assert [name for name, (_, _, _, labels) in machine.ours.items() if is_hold(labels)] == []


@pytest.mark.parametrize("number", range(WHOLE))
def test_broken_off_behind_any_step_it_goes_on_and_leads_back(number):
    fleet = movers()
    fleet.carry_out(steps_of(to_swarm(fleet.site()))[:number])
    fleet.carry_out(steps_of(to_swarm(fleet.site())))
    assert to_swarm(fleet.site()) == ()
    assert fleet.state() == in_swarm().state()
    fleet = movers()
    fleet.carry_out(steps_of(to_swarm(fleet.site()))[:number])
    fleet.carry_out(steps_of(to_store(fleet.site())))
    assert to_store(fleet.site()) == ()
    assert fleet.state() == movers().state()


@pytest.mark.parametrize("number", range(BACK))
def test_broken_off_on_its_way_back_it_goes_on_and_leads_forth_again(number):
    fleet = in_swarm()
    fleet.carry_out(steps_of(to_store(fleet.site()))[:number])
    fleet.carry_out(steps_of(to_store(fleet.site())))
    assert to_store(fleet.site()) == ()
    assert fleet.state() == movers().state()
    fleet = in_swarm()
    fleet.carry_out(steps_of(to_store(fleet.site()))[:number])
    fleet.carry_out(steps_of(to_swarm(fleet.site())))
    assert to_swarm(fleet.site()) == ()
