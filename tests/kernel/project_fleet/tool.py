"""Runs the real planners and steps of `up`, `down` and `data` on the hosts, one step after the other."""

from __future__ import annotations

import itertools
from importlib.util import find_spec

from overweave.core.compose import ComposeSource
from overweave.core.errors import Interrupted
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.inventory.compose.read import read_project
from overweave.inventory.load import parse_fleet
from overweave.overlay.session import Session
from overweave.projects.change.up import plan_up
from overweave.projects.daily.down import plan_down
from overweave.projects.planning.placement import parse_places
from overweave.projects.planning.plan import UpOptions
from overweave.projects.reading.read import read_bundle
from overweave.projects.survey.facts import survey_fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps.context import StepContext

IS_RELEASE = not find_spec("overweave.projects.data")
"""Whether the code is that of 91e414cd, in which the tests must find the known faults."""
_CLOCK = itertools.count(1_800_000_000)


def open_session(hosts):
    fleet, cancel = parse_fleet(f"hosts: [{', '.join(host.name for host in hosts)}]"), CancelFlag()
    connections = {host.name: host for host in hosts}
    return Session(
        fleet, FleetFacts(fleet, {}), connections, cancel, SystemClock(cancel), lambda *_: None, None
    )


def plan_words(hosts, folder, command, *, who="ops", separate=(), away=()):
    """Return the plan of `up` with these options, each written as --NAME=VALUE or --NAME.

    --inventory-place stands for the inventory's `place:`.
    """
    words = command.split()

    def list_values(option):
        return [word.partition("=")[2] or "*" for word in words if word.partition("=")[0] == option]

    session = open_session(hosts)
    source = ComposeSource(folder, **({"separate_data": separate} if separate else {}))
    names = session.fleet.names
    bundles = [read_bundle(source, read_project(source, names) if IS_RELEASE else names)]
    wishes = parse_places(list_values("--place"), bundles, session.fleet)
    leaves, common = (
        "--leave-data" in words,
        {"remove_orphans": "--remove-orphans" in words, "pull": "--pull" in words},
    )
    if IS_RELEASE:
        return plan_up(session, bundles, wishes, UpOptions("--move-data" in words, leaves, **common))
    from overweave.cli.execution.data_options import DataOptions, read_choices

    moved, used, emptied, replaced, deleted = map(
        list_values, ("--move-data", "--use-data", "--start-empty", "--replace-files", "--delete-files")
    )
    choices = read_choices(
        DataOptions(moved, used, emptied, leaves, replaced, deleted), [source], bundles, wishes
    )
    wishes = parse_places(
        [*list_values("--place"), *list_values("--inventory-place")], bundles, session.fleet
    )
    return plan_up(
        session,
        bundles,
        wishes,
        UpOptions(choices, who=who, time=next(_CLOCK), away=dict.fromkeys(away), **common),
    )


def iter_drain_plans(hosts, name, *, moves):
    from overweave.projects.data.choices import Choices
    from overweave.projects.data.rules import Answer
    from overweave.projects.hosts import drain

    projects, _ = survey_fleet(session := open_session(hosts))
    wishes, _ = drain.choose_places(projects, name, [host.name for host in hosts if host.name != name], None)
    drain.plan_first_releases(projects, wishes)
    choices = {key: Choices({Answer.MOVE: {*places} if moves else set()}) for key, places in wishes.items()}
    yield from drain.iter_move_plans(session, wishes, UpOptions(choices, time=next(_CLOCK)))


def iter_rollback_plans(hosts):
    from overweave.projects.releases.history import choose_target, find_history
    from overweave.projects.releases.rollback import iter_return_plans

    projects, _ = survey_fleet(session := open_session(hosts))
    for name, states in projects.items():
        target = choose_target(name, find_history(states), (), 0)
        yield from iter_return_plans(session, name, states, target, UpOptions(time=next(_CLOCK)), {})


def list_abandoned_services(hosts, name):
    """Return the services whose containers `add-host` removes from a host that returns."""
    from overweave.projects.survey.facts import find_placement

    placements = map(find_placement, survey_fleet(open_session(hosts))[0].values())
    return [service for found in placements for service, lost in found["abandoned"].items() if name in lost]


def list_down_steps(hosts, *, volumes=False):
    projects, _ = survey_fleet(open_session(hosts))
    stages = (
        stage for name, states in projects.items() for stage in plan_down(name, states, volumes=volumes)
    )
    return [step for stage in stages for step in stage.steps]


def list_data_rows(hosts, project="shop"):
    from overweave.projects.data.listing import list_data

    projects, _ = survey_fleet(session := open_session(hosts))
    return list_data(session, project, projects[project]) if project in projects else []


def run_steps(hosts, steps, cut=None):
    """Run steps. ``cut`` is a step's index, and the number of its messages after which the connection
    ends."""
    cancel = CancelFlag()
    context = StepContext(
        {host.name: host for host in hosts}, None, SystemClock(cancel), cancel, lambda *_: None
    )
    for step in steps[: cut[0]] if cut else steps:
        step.run(context)
    if not cut:
        return
    count = itertools.count()

    def count_message(data):
        if next(count) >= cut[1]:
            raise Interrupted("interrupted")
        return data

    for host in hosts:
        host.on_send = count_message
    try:
        steps[cut[0]].run(context)
    finally:
        for host in hosts:
            host.on_send = lambda data: data
    raise Interrupted("interrupted")
