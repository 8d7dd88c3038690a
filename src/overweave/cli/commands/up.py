"""The task that runs Compose projects across the hosts."""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from rich.console import Group

from overweave.cli.execution import fleet
from overweave.cli.execution.data_options import DATA_HELP, DataOptions, describe_stranded, read_choices
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.inventory_file import DEFAULT_INVENTORY
from overweave.cli.execution.options import Options, exit_unless
from overweave.cli.execution.projects import PROJECT_HELP, UPDATE_HELP, Selection, choose_sources
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.session import (
    Progress,
    add_given_key,
    confirm,
    describe_current_run,
    load_task_fleet,
    prompt_yes_no,
)
from overweave.cli.report import data, findings_text, plan_text, text
from overweave.cli.report.projects import (
    placements_to_json,
    render_outcomes,
    render_placements,
    summarize_placements,
)
from overweave.cli.report.serialise import build_json_report
from overweave.cli.report.truncation import MAX_REMINDER_LENGTH, summarize_containers
from overweave.cli.shell.habits import ALL_SERVICES
from overweave.core.compose import ComposeSource
from overweave.core.errors import UsageError
from overweave.core.files import write_atomically
from overweave.core.grouping import group_by_key
from overweave.core.protocols import Activity
from overweave.core.wording import format_count
from overweave.inventory.compose.read import require_distinct_projects
from overweave.projects.change.options import DRAIN_SECONDS, UpOptions
from overweave.projects.planning.placement import find_service, parse_places, parse_socket_users
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.steps.services import ServiceStep
from overweave.remote.steps import Plan
from overweave.remote.steps.packages import list_docker_install_hosts

from .overlay import PLAN_OPTIONS, asking

if TYPE_CHECKING:
    from overweave.projects.change.up import UpPlan


UP_OPTIONS = PLAN_OPTIONS.plus("dry_run", "yes", "skip_unreachable")


@cluster_task(
    section=Section.START,
    featured=1,
    iterable=[
        "compose",
        "place",
        "fleet_socket",
        "move_data",
        "use_data",
        "start_empty",
        "replace_files",
        "delete_files",
        "env_file",
        "profile",
        "service",
    ],
    help=PROJECT_HELP
    | DATA_HELP
    | UPDATE_HELP
    | {
        "place": "the hosts of a service, as in api=web1,web2 or PROJECT/api=web1; repeat it for more "
        "services",
        "fleet-socket": "give this service, such as Traefik, a read-only socket with all hosts' containers "
        "in place of Docker's; it keeps that until you say `none`",
        "service": "only this service and those that it needs; names may also follow the task without "
        "the option",
        "no-deps": "leave out the services that the named ones need",
        "force-recreate": "replace the containers of the named services, or of all, even if nothing has "
        "changed",
        "keep-releases": "how many releases the hosts keep from now on (at first: 3)",
        "profile": "also start the services of this profile; repeat the option for more",
        "pull": "pull all images again, unless their `pull_policy` forbids it, and build on the newest bases",
        "build": "also build the images whose `pull_policy` prefers the registry",
        "no-build": "build nothing: take the images that the hosts or the registry have",
        "remove-orphans": "remove the containers of services that are no longer active in the files",
        "save-inventory": f"write the hosts and projects to {DEFAULT_INVENTORY}, without asking",
        "yes": "don't ask before containers restart or stop",
    },
)
def up(
    c: FleetContext,
    options: Options = UP_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    place: list[str] | None = None,
    fleet_socket: list[str] | None = None,
    move_data: list[str] | bool | None = None,
    leave_data: bool = False,
    pull: bool = False,
    remove_orphans: bool = False,
    timeout: float = 600.0,
    save_inventory: bool = False,
    use_data: list[str] | None = None,
    start_empty: list[str] | None = None,
    replace_files: list[str] | None = None,
    delete_files: list[str] | None = None,
    env_file: list[str] | None = None,
    profile: list[str] | None = None,
    build: bool = False,
    no_build: bool = False,
    service: list[str] | None = None,
    no_deps: bool = False,
    force_recreate: bool = False,
    drain: float = DRAIN_SECONDS,
    keep_releases: int = 0,
) -> None:
    """
    Run a Compose project across the hosts.

    Takes the projects of --compose, of the inventory, or of the current folder. Deploys the networks, copies
    what the services use, and has each host's Compose start them in the order of depends_on. Then checks the
    project. A second run updates only what has changed, host by host, and undoes a release that fails.

    A service without --place stays where it is. A new one goes with the services that it is tied to, or else
    to the first host. A service that had data never starts without it, or twice, unless an option says so.

    Example: overweave up -H web1,web2,db1 --place db=db1 --place api=web1,web2
    """
    progress = Progress()
    wanted = load_task_fleet(c, options.inventory, progress)
    if save_inventory and (
        fleet.read_inventory(c.host_names, options.inventory).fleet or DEFAULT_INVENTORY.exists()
    ):
        progress("", "warning: there is an inventory already, so none is written")
    progress("", Activity("reading the Compose files"))
    if build and no_build:
        raise UsageError("--build and --no-build contradict each other", hint="leave one out")
    if drain < 0 or keep_releases < 0:
        raise UsageError("--drain and --keep-releases take no negative number", hint="as in --drain 30")
    reading = Reading(build or (False if no_build else None), service or (), not no_deps)
    sources = choose_sources(wanted, Selection(compose, project, env_file, profile))
    bundles = [read_bundle(source, wanted.names, reading) for source in sources]
    if len(require_distinct_projects(zip(sources, (b.summary for b in bundles), strict=True))) < len(sources):
        raise UsageError(
            "a project is named twice", hint="give each once, or give it another `project:` in the inventory"
        )
    named = group_by_key(find_service("up", word, bundles) for word in service or ())
    sources = [source for source, bundle in zip(sources, bundles, strict=True) if bundle.services]
    bundles = [bundle for bundle in bundles if bundle.services]
    users = parse_socket_users(fleet_socket or (), bundles)
    bundles = [
        replace(bundle, fleet_socket=source.fleet_socket, socket_option=users.get(bundle.name))
        for source, bundle in zip(sources, bundles, strict=True)
    ]
    wishes = parse_places(place or (), bundles, wanted)
    moved = [ALL_SERVICES] if move_data is True else move_data or ()
    said = DataOptions(
        moved, use_data or (), start_empty or (), leave_data, replace_files or (), delete_files or ()
    )
    choices = read_choices(said, sources, bundles, wishes)
    typed = dict(wishes)
    for source, bundle in zip(sources, bundles, strict=True):
        listed, given = dict(source.place), wishes[bundle.name]
        for name in (name for name in given if {*listed.get(name, given[name])} != {*given[name]}):
            progress("", f"warning: the inventory places {name} elsewhere, and the next run goes by that")
        wishes[bundle.name] = {**listed, **given}
    with start_run(c, options, progress, imports=["overweave.projects.change.up"]) as run:
        from overweave.cli.report.check import check_data, check_text
        from overweave.hosts.deployment import preview_further_networks
        from overweave.overlay import deploy
        from overweave.overlay.check.run import check_projects
        from overweave.overlay.probing.check_agents import CheckAgents
        from overweave.projects.change.up import find_faults_below, plan_up, run_up
        from overweave.projects.check.placements import check_placements, confirm_outcomes
        from overweave.projects.hosts.remaining import leave_out_absent
        from overweave.projects.releases.rollback import undo_releases

        session, summaries = run.session, run.note_projects(tuple(bundle.summary for bundle in bundles))
        names = [bundle.name for bundle in bundles]
        away = {name: wanted.host(name) for name in (run.skipped.names if run.skipped else ())}
        if away:
            bundles = leave_out_absent(session, sources, bundles, wishes, reading, [*away])
        chosen = UpOptions(
            choices,
            pull,
            remove_orphans,
            timeout,
            describe_current_run("up").who,
            time.time(),
            drain,
            forced={b.name: named.get(b.name, [*b.services]) for b in bundles} if force_recreate else {},
            kept_releases=keep_releases,
            typed=typed,
            away=away,
        )
        make_plan = partial(plan_up, session, bundles, wishes, chosen)
        if options.dry_run:
            planned, replaces = make_plan(), options.replace_network
            checked, facts = deploy.run_preflight(session, replace_network=replaces)
            planned.require_fitting_fleet(facts)
            main = deploy.build_deployment_plan(session, facts, replace_network=replaces, checked=checked)
            further = preview_further_networks(session, summaries, replace_network=replaces or planned.adopts)
            plan = Plan(
                main.stages + further.stages + planned.plan_shutting_out(session).stages + planned.plan.stages
            )
            run.show(
                Group(
                    run.render_plan(plan, planned.list_warnings(facts)), *render_placements(planned.projects)
                ),
                data.plan(
                    plan,
                    findings=(*checked.findings, *planned.list_warnings(facts)),
                    placements=placements_to_json(planned.projects),
                ),
            )
            return
        agents = CheckAgents(session)
        agents.start_early()
        planned, plan, proof, is_trusted = run_up(
            session,
            bundles,
            make_plan,
            _confirm_once(run),
            replace_network=options.replace_network,
            describe_stranded=partial(describe_stranded, choices=choices),
            undo=partial(undo_releases, session, options=chosen),
        )
        report = partial(
            build_json_report,
            "up",
            placements=placements_to_json(planned.projects),
            **data.applied_plan_to_json(plan, proof, progress.seconds),
        )
        if proof and proof.failed:
            run.show(text.render_proof(proof), report(check=None))
            progress("", f"{proof.summary}; no service was started")
            exit_unless(False)
        run.comebacks.update(_list_comebacks(c, options, away, planned))
        updated = [bundle.name for bundle in bundles]
        warnings = planned.list_warnings(session.found)
        ignored = {(bundle.name, name) for bundle in bundles for name in bundle.unselected}
        verdict = check_projects(
            session,
            updated,
            lambda: [*check_placements(session, updated, ignored), *warnings],
            # A deployment may have installed Python since they started.
            agents if plan == planned.plan else None,
        )
        if is_trusted and verdict.failures:
            verdict = replace(verdict, findings=(*find_faults_below(session), *verdict.findings))
        outcomes = {project.name: confirm_outcomes(session, project) for project in planned.projects}
        shown = Group(check_text.render_verdict(verdict), *render_outcomes(outcomes))
        run.show(shown, report(outcomes=outcomes, check=check_data.verdict_to_json(verdict)))
    if not fleet.read_inventory(c.host_names, options.inventory, may_be_lab=not c.own_ssh_config).fleet:
        pinned = [replace(source, project=name) for source, name in zip(sources, names, strict=True)]
        _offer_inventory(c, run, pinned, save=save_inventory)
    elif plan and verdict.healthy:
        progress("", "next: the tasks ps and logs show the services; check tests them")
    exit_unless(verdict.healthy)


def _list_comebacks(
    c: FleetContext, options: Options, away: Collection[str], planned: UpPlan
) -> dict[str, str]:
    """Return the command that brings each skipped host back."""
    hosts = ("-H", ",".join(c.host_names)) if c.host_names else ()
    inventory = ("--inventory", options.inventory) if options.inventory else ()
    return dict.fromkeys(away, "overweave up") | {
        host.name: shlex.join(("overweave", "add-host", host.name, *hosts, *inventory))
        for host in planned.lost_hosts
    }


def _confirm_once(run: TaskRun) -> Callable[[UpPlan, Plan], None]:
    """Return a callback that shows the first plan. Of later ones, it asks only about new interruptions."""
    seen: set[tuple[str, str]] = set()
    shown: list[object] = []
    # The plan that installs Docker announces a second one.
    is_announced = False

    def confirm_new_steps(planned: UpPlan, plan: Plan) -> None:
        nonlocal is_announced
        stages = (
            replace(stage, steps=tuple(s for s in stage.steps if (s.host, str(s)) not in seen))
            for stage in plan.stages
        )
        new = Plan(tuple(stage for stage in stages if stage.steps))
        seen.update((step.host, str(step)) for step in plan.steps)
        places = [(project.places, project.notes) for project in planned.projects]
        if (
            is_announced
            or places not in shown
            or any(step.restarts or step.destructive for step in new.steps)
        ):
            warnings = findings_text.render_findings(planned.list_warnings(run.session.found))
            run.print(Group(*warnings, plan_text.render_applied_plan(new, run.session.fleet.names)))
            if places not in shown:
                run.print(summarize_placements(planned.projects))
            shown[:], is_announced = [places], bool(list_docker_install_hosts(new.steps))
        asking(run.session, yes=run.options.yes, stderr=run.files.on_stdout, prints=False)(new)
        if stopped := [
            (name, step.host) for step in new.steps if isinstance(step, ServiceStep) for name in step.restarts
        ]:
            names = summarize_containers(stopped, MAX_REMINDER_LENGTH)
            question = f"Let {format_count(len(stopped), 'running container')} restart or stop?"
            confirm(f"These may restart or stop: {names}.", yes=run.options.yes, prompt=question)

    return confirm_new_steps


def _offer_inventory(c: FleetContext, run: TaskRun, sources: Sequence[ComposeSource], *, save: bool) -> None:
    """Write an inventory if the user wants one. It needs no placement, because the hosts have that."""
    path, session = DEFAULT_INVENTORY, run.session
    if os.path.lexists(path):
        return
    benefit = f"{path}, so that later commands here need no options"
    if not save and (run.options.yes or not sys.stdin.isatty()):
        run.progress("", f"next: --save-inventory writes {benefit}")
    elif save or prompt_yes_no(f"Write {benefit}?"):
        from overweave.cli.report.new_inventory import format_projects, format_short_inventory

        try:
            write_atomically(
                path,
                format_short_inventory(add_given_key(c, session.wanted), session.fleet, session.found)
                + format_projects(sources, path.parent),
            )
        except OSError as e:
            raise UsageError(
                f"{path}: {e.strerror}", hint="`overweave init --to FILE` writes another file"
            ) from e
        run.progress("", f"wrote {path}; next: `overweave ps`")
