"""Runs the real changes, and the plans of `down` and `data`, on the hosts."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from tests.kernel.project_fleet.commands import open_session, parse_command

from overweave.core.compose import ComposeSource
from overweave.core.errors import Interrupted
from overweave.core.findings import Finding
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.operations.change import read_change
from overweave.operations.run import Unattended, run_operation
from overweave.projects.change import kinds
from overweave.projects.change.model import Instructions, Networks
from overweave.projects.change.plan import ChangePlan
from overweave.projects.check.placements import check_placements
from overweave.projects.daily.control import plan_start
from overweave.projects.daily.down import plan_down
from overweave.projects.data.listing import list_data
from overweave.projects.hosts.drain import survey_sharing
from overweave.projects.hosts.staying import Staying, should_keep_ports
from overweave.projects.planning.intent import Restore
from overweave.projects.survey.facts import survey_drains, survey_fleet, survey_started_projects
from overweave.remote.steps import Plan
from overweave.remote.steps.context import StepContext

CATCH_UP = "catch-up"
"""Stands for the last step of the runbook `fail-over`, which has no command line of its own."""


def _pick(group, values):
    return group(**{name: values[name] for name in group._fields if values.get(name) is not None})


def make_change(session, source, words):
    task, values = (CATCH_UP, {}) if words == [CATCH_UP] else parse_command(words)
    instructions, project = _pick(Instructions, values), values.get("project")
    if project and project != source.file.name:
        source = ComposeSource(source.file.with_name(project))
    if task == "up":
        return kinds.for_up(session.wanted, [source], _pick(kinds.UpRequest, values), instructions)
    projects = survey_started_projects(session)
    if task not in ("drain", CATCH_UP):
        projects = {name: states for name, states in projects.items() if name == source.file.name}
    away = [name for name in session.wanted.names if name not in session.hosts]
    survey = kinds.Survey(session.wanted, projects, {source.file.name: source}, survey_drains(session), away)
    match task:
        case "rollback":
            return kinds.for_rollback(
                survey,
                values["service"],
                values["to"],
                instructions,
                keeps_settings=values["keep_settings"],
                takes_secrets=values["former_secrets"],
            )
        case "drain" if values["undo"]:
            return kinds.for_undrain(survey, values["host"], instructions)
        case "drain":
            sharing = survey_sharing(session, kinds.find_present_host(survey, values["host"]))
            keeps_ports = should_keep_ports(**{k: values[k] for k in ("stay_published", "move_published")})
            staying = Staying(
                values["stay"], keeps_ports, sharing, values["stay_members"], values["stay_unvisited"]
            )
            return kinds.for_drain(survey, values["host"], values["to"], staying, instructions)
        case "runbook.fail-over":
            restore = Restore(values["service"], Path(values["backup"]), values["restore"])
            restore = restore._replace(skips_check=values["skip_backup_check"], consent=values["set_aside"])
            return kinds.for_fail_over(survey, values["host"], values["to"], restore, instructions)
    return kinds.for_catching_up(survey, instructions)


class Ran(NamedTuple):
    """What a change has done, or would do."""

    planned: ChangePlan
    plan: Plan
    held_files: Sequence[Finding] = ()
    is_healthy: bool = True


class _Onlooker(Unattended):
    def __init__(self, on_plan):
        self._on_plan = on_plan

    def show_proposal(self, proposal, new):
        self._on_plan(proposal.plan)


def run_change(session, change, on_plan=lambda plan: None, *, who="ops", dry_run=False):
    """Run a change without its networks. ``on_plan`` gets each plan that the user would be shown."""
    session = replace(session, is_dry_run=True) if dry_run else session
    with read_change(session, replace(change, networks=Networks.LEAVE), who) as operation:
        if dry_run:
            proposal = operation.propose(session)
            return Ran(proposal.details.whole, proposal.plan)
        applied = run_operation(session, operation, _Onlooker(on_plan)).applied
    return Ran(applied.result.planned, applied.plan, applied.result.held_files, applied.result.is_healthy)


def run_command(session, source, words, on_plan=lambda plan: None, **more):
    """Run the change of a command line."""
    return run_change(session, make_change(session, source, words), on_plan, **more)


def plan_words(hosts, folder, command, *, who="ops", separate=(), place=(), away=()):
    """Return the plan of `up` with these options. ``separate`` and ``place`` are those of the inventory."""
    source = ComposeSource(folder, separate_data=separate, place=place)
    return run_command(
        open_session(hosts, away), source, ["up", *command.split()], who=who, dry_run=True
    ).planned


def list_findings(session):
    """Return what `check` says of the projects."""
    return check_placements(session, list(survey_started_projects(session)) or ["shop"])


def list_down_steps(hosts, *, volumes=False, spared=(), has_all_hosts=True):
    projects, _ = survey_fleet(open_session(hosts))
    projects = {name: states for name, states in projects.items() if name not in spared}
    stages = (
        stage
        for name, states in projects.items()
        for stage in plan_down(name, states, volumes=volumes, has_all_hosts=has_all_hosts)
    )
    return [step for stage in stages for step in stage.steps]


def list_restart_steps(hosts, service):
    projects, _ = survey_fleet(session := open_session(hosts))
    stages = plan_start(session, "shop", projects["shop"], [service], 5, restarts=True)
    return [step for stage in stages for step in stage.steps]


def list_data_rows(hosts, project="shop"):
    projects, _ = survey_fleet(session := open_session(hosts))
    return list_data(session, project, projects[project]) if project in projects else []


def run_steps(hosts, steps, cut=None, progress=lambda host, text: None):
    """Run steps. ``cut`` is a step's index, and the number of its messages after which the connection
    ends."""
    cancel = CancelFlag()
    context = StepContext({host.name: host for host in hosts}, None, SystemClock(cancel), cancel, progress)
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
