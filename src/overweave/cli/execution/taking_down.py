"""Runs `down`: shows what goes and what stays, asks, and removes it."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rich.console import Group
from rich.text import Text

from overweave.cli.report import data as report_data
from overweave.cli.report.leaving.text import (
    leaving_to_json,
    render_next_steps,
    render_staying,
    render_warnings,
)
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import Refused, UsageError
from overweave.core.protocols import Activity
from overweave.networks.declared.run import apply_networks
from overweave.networks.declared.selection import NetworkSelection
from overweave.overlay.changes import apply_plan
from overweave.overlay.gather import gather_facts
from overweave.projects.daily.down import list_absent_hosts, plan_down
from overweave.projects.daily.leaving import Leaving, plan_leaving, survey_leaving
from overweave.projects.daily.one_offs import survey_one_offs
from overweave.projects.survey.facts import States
from overweave.remote.steps import Plan, Stage, make_plan

from .runner import TaskRun
from .running_projects import Selection, find_projects


class Removal(NamedTuple):
    """The options of `down` that remove more than the containers."""

    volumes: bool
    networks: bool
    files: bool
    data_to: str

    def validate(self) -> None:
        """Raise `UsageError` for options that don't go together."""
        if self.files and self.volumes:
            raise UsageError(
                "--files keeps the data, and --volumes deletes it",
                hint="take one of them; or run --volumes first, and then --files for what it leaves",
            )
        if self.data_to and not self.files:
            raise UsageError("--data-to works only with --files", hint="add --files")
        if self.data_to and not os.path.isabs(self.data_to):
            raise UsageError(
                f"--data-to {self.data_to} is no absolute path",
                hint="name the host's folder that is to have the Compose file, such as /opt/shop",
            )

    @property
    def extras(self) -> list[str]:
        """What goes besides the containers. Each is the name of its option."""
        chosen = {"volumes": self.volumes, "networks": self.networks, "files": self.files}
        return [name for name, is_chosen in chosen.items() if is_chosen]


def take_down(run: TaskRun, selection: Selection, removal: Removal) -> None:
    session = run.session
    projects = find_projects(run, selection, guesses=False)
    names = tuple(selection.list_names(session.fleet))
    if session.not_asked and removal.extras:
        raise Refused(
            f"--{removal.extras[0]} needs all hosts",
            hint="leave it out for now. If a host is gone for good, name only the others with -H",
        )
    if removal.data_to and names[1:]:
        raise UsageError(
            "--data-to is for one project", hint=f"choose one of {', '.join(names)} with --project"
        )
    leavings = []
    if removal.files:
        run.progress("", Activity("measuring the data"))
        leavings = [survey_leaving(session, *project, removal.data_to) for project in projects.items()]
    plan = _plan_removal(run, projects, leavings, removal)
    for name, states in projects.items():
        if not session.not_asked and (absent := list_absent_hosts(states)):
            run.progress("", f"warning: {name} also runs on {', '.join(absent)}, and stays there")
    has_containers = not leavings or any(
        s.containers for found in leavings for s in found.own_states.values()
    )
    *first, last = ["containers"] * has_containers + removal.extras
    removed = f"the {' and '.join(filter(None, (', '.join(first), last)))} of {', '.join(names)}"
    question = f"{removed[0].upper()}{removed[1:]} are removed."
    if removal.files:
        question += " That ends their releases and deletes their old copies for good; the data in use stays."
    staying = [line for leaving in leavings for line in render_staying(leaving)]
    next_steps = [line for leaving in leavings for line in render_next_steps(leaving)]
    warnings = [line for leaving in leavings for line in render_warnings(leaving)]
    is_final = run.options.dry_run or not plan
    preview = Group(run.render_plan(plan), *staying, *warnings, *(next_steps if is_final else ()))
    stays = {"stays": [*map(leaving_to_json, leavings)]} if removal.files else {}
    if not run.confirm_plan(plan or removal.networks, question, preview, report_data.plan(plan) | stays):
        return
    run.gather(gather_facts)
    apply_plan(session, plan)
    if removal.networks:
        unwanted = NetworkSelection(listed=False, removed=names)
        applied = apply_networks(session, replaces=False, before=lambda _: None, selection=unwanted)
        plan = make_plan(*plan.stages, *applied.first.plan.stages)
    run.show(
        Group(Text(f"removed {removed}"), *staying, *next_steps),
        build_json_report(
            "down", **report_data.applied_plan_to_json(plan, None, run.progress.seconds), **stays
        ),
    )


def _plan_removal(
    run: TaskRun, projects: Mapping[str, States], leavings: Sequence[Leaving], removal: Removal
) -> Plan:
    own = {**projects, **{leaving.name: leaving.own_states for leaving in leavings}}
    by_hand = {leaving.name for leaving in leavings if leaving.is_run_by_hand}
    one_offs = survey_one_offs(run.session, projects)
    stages: list[Stage] = []
    for name, states in own.items():
        stages += plan_down(
            name,
            states,
            volumes=removal.volumes,
            one_offs=None if name in by_hand else one_offs,
            has_all_hosts=not run.session.not_asked,
        )
    return make_plan(*stages, *(stage for leaving in leavings for stage in plan_leaving(leaving)))
