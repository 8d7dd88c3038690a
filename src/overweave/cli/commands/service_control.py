"""Tasks that stop, start and restart a project's services across hosts."""

from __future__ import annotations

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import ROTATING, Options
from overweave.cli.execution.project_runs import start_project_run
from overweave.cli.execution.projects import PROJECT_HELP, SERVICE_HELP, UPDATE_HELP, Selection
from overweave.cli.execution.sections import Section
from overweave.core.errors import UsageError

OPTIONS = ROTATING.plus("yes")
RESTART_OPTIONS = OPTIONS.plus("risk_quorum")
STOP_OPTIONS = RESTART_OPTIONS.plus("skip_unreachable")
HOLD_EXAMPLE = "overweave stop primary --skip-unreachable"
LISTS = ["compose", "env_file", "service"]
HELP = PROJECT_HELP | SERVICE_HELP | {"yes": "don't ask before all services of a project stop or restart"}
STOP_HELP = HELP | {
    "skip-unreachable": "also keep the named services down on the hosts that don't answer, which are shut "
    "out until `add-host` (swarm or routed)"
}
WAITING_HELP = HELP | {"timeout": UPDATE_HELP["timeout"]}


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=STOP_HELP)
def stop(
    c: FleetContext,
    options: Options = STOP_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
) -> None:
    """
    Stop a project's services on all hosts.

    Their containers stay, and `check` reports them until `start` or `up` starts them again.

    -t or --timeout SECONDS is the time that containers have to stop, in place of their `stop_grace_period`.

    With --skip-unreachable, a service of a lost host is held: it does not serve when that returns, and only
    `up SERVICE` starts it again. That is for an old primary, whose standby you promote.

    Example: overweave stop worker
    """
    selection, named = Selection(compose, project, env_file), tuple(service or ())
    if options.skip_unreachable and not named:
        raise UsageError(
            "--skip-unreachable needs the services that must stay down", hint=f"as in `{HOLD_EXAMPLE}`"
        )
    with start_project_run(c, options) as run:
        from overweave.cli.execution.controlling import hold_services, stop_services

        (hold_services if options.skip_unreachable else stop_services)(run, selection, named)


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=WAITING_HELP)
def start(
    c: FleetContext,
    options: Options = OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    timeout: float | None = None,
) -> None:
    """
    Start a project's stopped containers, and wait for them.

    It starts no dependency, and no container that differs from the running release.

    Example: overweave start worker
    """
    with start_project_run(c, options) as run:
        from overweave.cli.execution.controlling import start_services

        start_services(run, Selection(compose, project, env_file), tuple(service or ()), timeout)


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=WAITING_HELP)
def restart(
    c: FleetContext,
    options: Options = RESTART_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    timeout: float | None = None,
) -> None:
    """
    Restart a project's containers, host by host.

    They keep their settings. `up --force-recreate` replaces them, where it can without downtime. The members
    of a set take turns, and none stops while another is away.

    -t SECONDS is the time that containers have to stop, in place of their `stop_grace_period`.
    Those with data have at least the time of --timeout.

    Example: overweave restart web
    """
    with start_project_run(c, options) as run:
        from overweave.cli.execution.controlling import start_services

        start_services(
            run, Selection(compose, project, env_file), tuple(service or ()), timeout, restarts=True
        )
