"""Drives the planner of 3113de0b as its tasks did, so that the histories can show its faults."""

from __future__ import annotations

import time

from overweave.cli.execution.data_options import DataOptions, read_choices
from overweave.overlay.changes import apply_plan
from overweave.projects.facts import survey_fleet
from overweave.projects.options import UpOptions
from overweave.projects.placement import parse_places
from overweave.projects.read import Reading, read_bundle
from overweave.projects.releases.rollback import iter_return_plans, undo_releases
from overweave.projects.up import plan_up
from tests.kernel.project_fleet.commands import parse_command

from overweave.cli.commands.drain import _make_choices
from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError, UsageError
from overweave.projects.check import check_placements
from overweave.projects.data.rules import Answer
from overweave.projects.hosts import drain
from overweave.projects.releases.history import choose_target, find_history


def _iter_plans(session, source, task, values):
    projects, now = survey_fleet(session)[0], UpOptions(time=time.time())
    if task == "up":
        bundles = [read_bundle(source, session.fleet.names, Reading(services=values["service"]))]
        wishes = parse_places(values["place"], bundles, session.fleet)
        names = ["move_data", "use_data", "start_empty", "leave_data", "replace_files", "delete_files"]
        choices = read_choices(DataOptions(*map(values.get, names)), [source], bundles, wishes)
        yield plan_up(
            session, bundles, wishes, UpOptions(choices, False, values["remove_orphans"], time=now.time)
        )
    elif task == "rollback":
        if not (states := projects.get(name := source.file.name)):
            raise UsageError("the hosts have no such project")
        target = choose_target(name, find_history(states), values["service"], values["to"])
        yield from iter_return_plans(session, name, states, target, now, {})
    elif not values["undo"]:
        others = [name for name in session.fleet.names if name != values["host"]]
        wishes, _ = drain.choose_places(projects, values["host"], others, None)
        drain.plan_first_releases(projects, wishes)
        said = {
            Answer.MOVE: values["move_data"],
            Answer.USE: values["use_data"],
            Answer.EMPTY: values["start_empty"],
        }
        choices = {key: _make_choices(key, places, said, leaves=False) for key, places in wishes.items()}
        yield from drain.iter_move_plans(session, wishes, UpOptions(choices, time=now.time))


def run_command(session, source, words, on_plan):
    task, values = parse_command(words)
    if values.get("project"):
        source = ComposeSource(source.file.with_name(values["project"]))
    for planned in _iter_plans(session, source, task, values):
        on_plan(planned.plan)
        try:
            apply_plan(session, planned.plan)
        except OverweaveError as e:
            if task != "drain":
                undo_releases(session, e, planned, UpOptions(time=time.time()))
            raise


def list_findings(session):
    return check_placements(session, ["shop", "blog"])
