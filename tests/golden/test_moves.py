"""Migration to a swarm and its rollback: the golden plans, and recovery from an interruption at any step."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from overweave.operations.migrate.to_store import plan_turns_to_store
from overweave.operations.migrate.to_swarm import plan_store_removal, plan_turns_to_swarm
from overweave.operations.questions import Effect, make_question

from .moves import MigratingFleet, is_address_holder, make_store_inventory
from .site import format_plan_lines
from .test_plans import make_deployed_site

FIXED_ADDRESS_SETTINGS = {"IPAMConfig": {"IPv4Address": "10.77.0.50"}, "Aliases": ["db"]}
CONTAINERS = {
    "host1": {"web": ("shop", {"shop": FIXED_ADDRESS_SETTINGS, "overweave": {}}), "job": ("bridge", {})},
    "host2": {"cache": ("overweave", {"overweave": {"Aliases": ["redis"]}}), "side": ("container:cache", {})},
    "host3": {"front": ("shop", {"shop": {}})},
}


def make_store_fleet():
    fleet = MigratingFleet(make_deployed_site(make_store_inventory()), CONTAINERS)
    fleet.hosts["host3"].containers["front"][0] = False
    return fleet


def list_turn_steps(turns):
    return [step for turn in turns for step in turn.plan.steps]


def format_turn_lines(turns):
    for turn in turns:
        yield f"== {turn.host or 'all hosts'}, stops {list(turn.stops)}, proves {list(turn.proves)}"
        yield from format_plan_lines(turn.plan)


def assert_matches_golden(name, found):
    path = Path(__file__).with_name(f"{name}.txt")
    text = "\n".join(found) + "\n"
    if os.environ.get("OVERWEAVE_GOLDEN") == "write":
        path.write_text(text)
    assert text == path.read_text()


def test_migration_rollback_and_finish_plans_match_golden_files():
    fleet = make_store_fleet()
    turns = plan_turns_to_swarm(fleet.site())
    assert_matches_golden("move-forth", format_turn_lines(turns))
    fleet.carry_out(list_turn_steps(turns))
    assert plan_turns_to_swarm(fleet.site()) == ()
    assert_matches_golden("move-back", format_turn_lines(plan_turns_to_store(fleet.site())))
    assert_matches_golden("move-end", format_plan_lines(plan_store_removal(fleet.site())))


def make_migrated_fleet():
    fleet = make_store_fleet()
    fleet.carry_out(list_turn_steps(plan_turns_to_swarm(fleet.site())))
    return fleet


MIGRATION_STEP_COUNT = len(list_turn_steps(plan_turns_to_swarm(make_store_fleet().site())))
ROLLBACK_STEP_COUNT = len(list_turn_steps(plan_turns_to_store(make_migrated_fleet().site())))


def test_migration_asks_about_each_container_that_stops():
    turns = plan_turns_to_swarm(make_store_fleet().site())
    asked = [pair for turn in turns for pair in make_question(turn.plan).list_subjects(Effect.STOP)]
    assert asked == [(name, turn.host) for turn in turns for name in turn.stops]
    assert ("web", "host1") in asked


def test_migration_keeps_container_settings_and_removes_ip_placeholder_containers():
    before, after = make_store_fleet().hosts, make_migrated_fleet().hosts
    for host, machine in after.items():
        for name, (running, mode, attachments) in machine.containers.items():
            original = before[host].containers[name]
            assert (running, mode, {n: settings for n, (_, settings) in attachments.items()}) == (
                original[0],
                original[1],
                {n: settings for n, (_, settings) in original[2].items()},
            )
            assert all(id_ == f"swarm's {n}" for n, (id_, _) in attachments.items())
        assert [name for name, (_, _, _, labels) in machine.ours.items() if is_address_holder(labels)] == []


@pytest.mark.parametrize("number", range(MIGRATION_STEP_COUNT))
def test_interrupted_migration_can_resume_or_roll_back(number):
    fleet = make_store_fleet()
    fleet.carry_out(list_turn_steps(plan_turns_to_swarm(fleet.site()))[:number])
    fleet.carry_out(list_turn_steps(plan_turns_to_swarm(fleet.site())))
    assert plan_turns_to_swarm(fleet.site()) == ()
    assert fleet.state() == make_migrated_fleet().state()
    fleet = make_store_fleet()
    fleet.carry_out(list_turn_steps(plan_turns_to_swarm(fleet.site()))[:number])
    fleet.carry_out(list_turn_steps(plan_turns_to_store(fleet.site())))
    assert plan_turns_to_store(fleet.site()) == ()
    assert fleet.state() == make_store_fleet().state()


@pytest.mark.parametrize("number", range(ROLLBACK_STEP_COUNT))
def test_interrupted_rollback_can_resume_or_migrate_again(number):
    fleet = make_migrated_fleet()
    fleet.carry_out(list_turn_steps(plan_turns_to_store(fleet.site()))[:number])
    fleet.carry_out(list_turn_steps(plan_turns_to_store(fleet.site())))
    assert plan_turns_to_store(fleet.site()) == ()
    assert fleet.state() == make_store_fleet().state()
    fleet = make_migrated_fleet()
    fleet.carry_out(list_turn_steps(plan_turns_to_store(fleet.site()))[:number])
    fleet.carry_out(list_turn_steps(plan_turns_to_swarm(fleet.site())))
    assert plan_turns_to_swarm(fleet.site()) == ()
