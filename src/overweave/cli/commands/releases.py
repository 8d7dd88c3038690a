"""The tasks that list a project's releases, and return to one."""

from __future__ import annotations

import time
from functools import partial

from rich.console import Group
from rich.text import Text

from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.options import CHANGING, READING, Options, exit_unless
from overweave.cli.execution.projects import PROJECT_HELP, UPDATE_HELP
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.running_projects import SERVICE_HELP, Selection, find_projects
from overweave.cli.report import data as report_data
from overweave.cli.report.projects import placements_to_json, summarize_placements
from overweave.cli.report.releases import releases_to_json, render_releases
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import OverweaveError, UsageError
from overweave.projects.change.options import DRAIN_SECONDS, UpOptions
from overweave.projects.releases.history import choose_target, compare_versions, find_history
from overweave.remote.steps import Stage, make_plan

NO_MIGRATION = "a rollback undoes no migration, and runs no job: the data stays as it is"


@cluster_task(section=Section.INSPECT, read_only=True, iterable=["compose", "env_file"], help=PROJECT_HELP)
def releases(
    c: FleetContext,
    options: Options = READING,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
) -> None:
    """
    List the releases of a project that the hosts keep.

    Shows when and by whom each was deployed, its git commit, and what it has changed.

    Example: overweave releases
    """
    with start_run(c, options, skip_unreachable=True) as run:
        projects = find_projects(run, Selection(compose, project, env_file))
        histories = {name: find_history(states) for name, states in projects.items()}
        run.show(
            render_releases(histories), build_json_report("releases", projects=releases_to_json(histories))
        )


@cluster_task(
    section=Section.CHANGE,
    iterable=["compose", "env_file", "service"],
    help=PROJECT_HELP
    | SERVICE_HELP
    | UPDATE_HELP
    | {"to": "the number of a release, as `releases` lists it (default: the one before)"},
)
def rollback(
    c: FleetContext,
    options: Options = CHANGING,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    to: int = 0,
    timeout: float = 600.0,
    drain: float = DRAIN_SECONDS,
) -> None:
    """
    Return a project, or some services, to the release before.

    Replaces the containers as `up` does, from the files and images that the hosts have kept: nothing is built
    or pulled, and with --project it needs no files. After an update that is half done, it returns to the last
    whole release. It undoes no migration.

    Example: overweave rollback web
    """
    # Imported late: `releases` does not need them.
    from overweave.cli.report import plan_text
    from overweave.cli.report.check import check_data, check_text
    from overweave.overlay.changes import apply_plan
    from overweave.overlay.check.run import check_projects
    from overweave.overlay.gather import gather_facts
    from overweave.projects.check.placements import check_placements
    from overweave.projects.releases.rollback import iter_return_plans, list_stateful, undo_releases

    with start_run(c, options) as run:
        session, named = run.session, service or ()
        found = find_projects(run, Selection(compose, project, env_file), named)
        owners = [
            name for name, states in found.items() if {*named} <= find_history(states)["running"].keys()
        ]
        if len(owners := owners or list(found)) != 1:
            hint = f"--project takes one of {', '.join(owners)}" if owners else "`overweave up` starts one"
            raise UsageError("a rollback takes exactly one project that the hosts have", hint=hint)
        name, states = owners[0], found[owners[0]]
        history = find_history(states)
        target = choose_target(name, history, named, to)
        changed = {*compare_versions(history["running"], target.versions), *history["unfinished"]} & {
            *target.versions
        }
        notes = [
            NO_MIGRATION,
            *(
                f"{n} has data, which a newer version may have changed"
                for n in sorted(changed & list_stateful(states))
            ),
        ]
        notes += (
            f"{n} is not in that release, and stays because it has data"
            for n in sorted(list_stateful(states).intersection(target.removed))
        )
        warnings = [Text(f"warning: {note}", style="yellow") for note in notes]
        subject = f"{', '.join(named)} of {name}" if named else name
        goal = f"release {to or target.number}" if to or not named else "the version before"
        chosen = UpOptions(seconds=timeout, time=time.time(), drain=max(0, drain))
        run.gather(gather_facts)
        stages: list[Stage] = []
        placements = []
        for planned in iter_return_plans(session, name, states, target, chosen, {}):
            stages += planned.plan.stages
            placements += placements_to_json(planned.projects)
            if options.dry_run:
                continue
            preview = Group(
                plan_text.render_applied_plan(planned.plan, session.fleet.names),
                summarize_placements(planned.projects),
                *warnings,
            )
            run.ask(preview, f"This returns {subject} to {goal}." if planned.plan else "")
            try:
                apply_plan(session, planned.plan)
            except OverweaveError as e:
                undo_releases(session, e, planned, chosen)
                raise
        plan = make_plan(*stages)
        if options.dry_run:
            run.show(Group(run.render_plan(plan), *warnings), report_data.plan(plan, placements=placements))
            return
        run.progress("", f"{subject} is back at {goal}")
        run.gather(gather_facts)
        # A service that the operator has stopped stays so.
        ignored = {(name, other) for other in history["running"] if other not in changed}
        verdict = check_projects(session, [name], partial(check_placements, session, [name], ignored))
        values = report_data.applied_plan_to_json(plan, None, run.progress.seconds)
        check = check_data.verdict_to_json(verdict)
        run.show(
            check_text.render_verdict(verdict),
            build_json_report(
                "rollback", release=target.number, placements=placements, check=check, **values
            ),
        )
    exit_unless(verdict.healthy)
