"""Plans are made from lists of phases."""

from __future__ import annotations

from inspect import isfunction

import pytest

from overweave.backends.cluster_store import deploy as cluster_store
from overweave.backends.cluster_store import leave as leave_cluster_store
from overweave.backends.cluster_store import teardown as store_teardown
from overweave.backends.swarm import deploy as swarm
from overweave.backends.swarm import leave as leave_swarm
from overweave.backends.swarm import teardown as swarm_teardown
from overweave.network.planning.phases import make_plan_of
from overweave.operations.migrate import to_store, to_swarm
from overweave.remote.steps import AwaitLeader, Stage

PHASE_LISTS = {
    "cluster store": cluster_store.PHASES,
    "cluster store that is down": cluster_store.PHASES_WHILE_STORE_IS_DOWN,
    "swarm": swarm.PHASES,
}
PHASE_MODULES = (
    store_teardown,
    swarm_teardown,
    leave_cluster_store,
    leave_swarm,
    to_swarm,
    to_store,
)
"""Modules that list their phases at the top and define them below."""


def list_phases(module):
    functions = (f for f in vars(module).values() if isfunction(f) and f.__module__ == module.__name__)
    return [f for f in functions if "Stage" in f.__annotations__["return"] and f.__code__.co_argcount == 1]


def test_plan_keeps_step_groups_in_order_of_planning_functions_and_drops_empty_groups():
    def one(host):
        return Stage("one", (AwaitLeader(host, "why"),))

    def several(host):
        yield Stage("two", (AwaitLeader(host, "why"),))
        yield Stage("nothing", ())
        yield Stage("three", (AwaitLeader(host, "why"),))

    def none(host):
        return ()

    plan = make_plan_of((several, none, one), "host1")
    assert [stage.title for stage in plan.stages] == ["two", "three", "one"]
    assert {step.host for step in plan.steps} == {"host1"}


@pytest.mark.parametrize(
    "phases",
    [*PHASE_LISTS.values(), *map(list_phases, PHASE_MODULES)],
    ids=[*PHASE_LISTS, *(module.__name__ for module in PHASE_MODULES)],
)
def test_every_phase_docstring_starts_with_summary_line(phases):
    assert phases
    for phase in phases:
        first, *rest = phase.__doc__.splitlines()
        assert first.endswith("."), phase.__name__
        assert not rest or not rest[0], phase.__name__
