"""The task that runs Compose projects across the hosts."""

from __future__ import annotations

from dataclasses import replace

from rich.text import Text

from overweave.cli.execution.changes import (
    INSTRUCTION_HELP,
    INSTRUCTIONS,
    perform_change,
    report_outcome,
)
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.inventory_file import DEFAULT_INVENTORY
from overweave.cli.execution.options import Options, exit_unless
from overweave.cli.execution.output_files import STDOUT
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.projects import (
    PROJECT_HELP,
    Selection,
    choose_sources,
    describe_separate_projects,
)
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.saved_inventory import has_inventory, offer_inventory
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import load_task_fleet
from overweave.cli.report import terminal
from overweave.core.protocols import Activity
from overweave.inventory.compose.text import ComposeError
from overweave.inventory.compose.variables import UnsetVariable
from overweave.projects.change.kinds import UpRequest, for_up
from overweave.projects.change.model import Checkout, Instructions
from overweave.projects.survey.remote import start_programs

from .deploy import PLAN_OPTIONS

UP_OPTIONS = PLAN_OPTIONS.plus("dry_run", "yes", "skip_unreachable", "risk_quorum")
UP_REQUEST = UpRequest()
LATER_MODULES = (
    "jinja2",
    "overweave.cli.report.change_plan",
    "overweave.cli.report.check.check_data",
    "overweave.cli.report.check.check_text",
    "overweave.cli.report.projects",
    "overweave.deploy.declared.run",
    "overweave.operations.change",
    "overweave.projects.check.addresses",
    "overweave.projects.check.services",
)
"""Every run needs these, so they load while the hosts connect. Later, the hosts would wait for them."""


@cluster_task(
    section=Section.PROJECTS,
    featured=1,
    groups=["instructions", "request"],
    iterable=["compose", "env_file", "profile"],
    help=PROJECT_HELP
    | INSTRUCTION_HELP
    | {
        "spread": "place the groups, replicas and members that you have not placed apart; what has data or a "
        "published port stays, and `replicas: 3` then means three in all",
        "fleet-socket": "give this service, such as Traefik, a read-only socket with all hosts' containers "
        "in place of Docker's; it keeps that until you say `none`",
        "service": "only this service and those that it needs; names may also follow the task without "
        "the option",
        "no-deps": "leave out the services that the named ones need",
        "force-recreate": "replace the containers of the named services, or of all, even if nothing has "
        "changed",
        "fetch-files": "only copy the files from which plain Compose has started the project, such as its "
        ".env, from the hosts into your folder; none of yours is overwritten",
        "drop-settings": "go on although a running project loses variables, env files or Compose files that "
        "this run lacks, or, when it is taken over, ports or mounts",
        "any-commit": "deploy this checkout although it lacks the commit that runs",
        "keep-releases": "how many releases the hosts keep from now on (at first: 3)",
        "profile": "also start the services of this profile; repeat the option for more",
        "pull": "pull all images again, unless their `pull_policy` forbids it, and build on the newest bases",
        "build": "build each service that has `build:`, even if a host or a registry has its image",
        "no-build": "build nothing: take the images that the hosts or the registry have",
        "build-on": "the host that builds from now on, one for each architecture; `any` returns to the "
        "default, a host of the project without data",
        "save-inventory": f"write the hosts and projects to {DEFAULT_INVENTORY} without asking, or add the "
        "projects to the inventory that is there",
        "yes": "don't ask before containers restart or stop",
    },
)
def up(
    c: FleetContext,
    options: Options = UP_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    profile: list[str] | None = None,
    instructions: Instructions = INSTRUCTIONS,
    request: UpRequest = UP_REQUEST,
    save_inventory: bool = False,
    fetch_files: bool = False,
) -> None:
    """
    Run a Compose project across the hosts.

    Takes the projects of --compose, of the inventory, or of the current folder. Deploys the networks, copies
    what the services use, and has each host's Compose start them in the order of depends_on. Then checks the
    project. A second run updates only what has changed, host by host, and undoes a release that fails.

    A service without --place stays where it is. A new one goes with the services that it is tied to, or else
    to the first host; --spread uses all hosts. A service that had data never starts without it, or on two
    copies of it, unless an option says so.

    -t SECONDS is the time that containers have to stop, in place of their `stop_grace_period`. Those with
    data have at least the time of --timeout, but not that of --wait-timeout, which is otherwise the same.

    Example: overweave up -H web1,web2,db1 --place db=db1 --place api=web1,web2
    """
    progress = Progress()
    wanted = load_task_fleet(c, options.inventory, progress)
    progress("", Activity("reading the Compose files"))
    selection = Selection(compose, project, env_file, profile)
    if line := describe_separate_projects(wanted, selection):
        terminal.console(stderr=STDOUT in options.files.values()).print(Text(line, "yellow"), soft_wrap=True)
    sources = choose_sources(wanted, selection)
    if fetch_files:
        # Imported late: a project needs it once.
        from overweave.cli.execution.host_files import fetch_host_files

        fetch_host_files(c, options, progress, sources)
        return
    try:
        change = for_up(wanted, sources, request, instructions, replaces_network=options.replace_network)
    except ComposeError as e:
        if isinstance(e, UnsetVariable) or isinstance(e.__cause__, FileNotFoundError):
            e.hint += "\n  -> if it runs on a host, `overweave up --fetch-files` copies its files from there"
        raise
    checkouts = [found for found in change.projects if isinstance(found, Checkout)]
    with start_run(c, options, progress, imports=LATER_MODULES, begin=start_programs) as run:
        run.note_projects(tuple(found.bundle.summary for found in checkouts))
        if not (outcome := perform_change(run, change)):
            return
        report_outcome(run, outcome, "up")
    is_listed, is_healthy = has_inventory(c, options.inventory), outcome.applied.result.is_healthy
    with_names = [replace(found.source, project=found.name) for found in checkouts]
    offer_inventory(c, run, with_names, save=save_inventory)
    if is_listed and outcome.applied.plan and is_healthy:
        progress("", "next: the tasks ps and logs show the services; check tests them")
    exit_unless(is_healthy)
