"""Tasks that change the store's servers: which hosts run one, and what they run."""

from __future__ import annotations

from functools import partial

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.backends.cluster_store.backup.file import write_automatic_backup
from overweave.backends.cluster_store.servers.run import (
    AddServers,
    Planned,
    RemoveServer,
    ReplaceServer,
)
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation, render_proposal
from overweave.cli.execution.options import RESTARTING, Options, make_runbook_options
from overweave.cli.execution.runner import TaskRun, find_fleet_host, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import store_data, store_text
from overweave.core.errors import UsageError
from overweave.operations.model import Proposal
from overweave.operations.store_servers import (
    ChangeServers,
    RecoverQuorum,
    RecoverStore,
    ServerOperation,
    UpgradeStore,
)

from .recovery import report_recovery

HAS_ALL_SERVERS = "nothing to do: the store has all servers that it is to have"
DEAD_OPTION_HELP = {"dead": "the host is gone for good: don't contact it"}


@cluster_task(
    section=Section.STORE,
    help={"host": "the host that gets a new Consul or etcd server; separate several hosts with commas"},
)
def store_add_server(c: FleetContext, host: str, options: Options = RESTARTING) -> None:
    """
    Give another host a server of the store.

    The host's agent becomes a server in place. The task waits until the server votes and has everything that
    the leader has. No engine and no container of yours restarts. With a store in etcd, every engine restarts,
    one after the other. At the end the task says what to write into the inventory, if anything.

    Example: overweave store-add-server host4 -H host1,host2,host3,host4
    """
    with start_run(c, options) as run:
        _perform_server_change(run, ChangeServers(AddServers.listed(host), host))


@cluster_task(
    section=Section.STORE,
    help=DEAD_OPTION_HELP | {"host": "the host that gives up its Consul or etcd server"},
)
def store_remove_server(
    c: FleetContext, host: str, dead: bool = False, options: Options = RESTARTING
) -> None:
    """
    Remove the store's server from a host.

    The server leaves the quorum, and its copy of the store is removed. The host keeps an agent, which its
    engine uses as before. With a store in etcd, every engine restarts first, one after the other. The task
    refuses if the remaining servers could not agree.

    Example: overweave store-remove-server host3 -H host1,host2,host3,host4
    """
    request = RemoveServer(dead=_list_host_aliases(c, options, host)) if dead else RemoveServer(host)
    with start_run(c, options, without=host if dead else "") as run:
        _perform_server_change(run, ChangeServers(request, host))


@cluster_task(
    section=Section.STORE,
    help=DEAD_OPTION_HELP
    | {
        "host": "the host that gives up its Consul or etcd server",
        "by": ("the host that takes over the server (default: Overweave chooses one, as in a deployment)"),
    },
)
def store_replace_server(
    c: FleetContext, host: str, by: str = "", dead: bool = False, options: Options = RESTARTING
) -> None:
    """
    Move the store's server from one host to another.

    The new server votes before the old one leaves; a dead one leaves first. With --dead the old host is not
    contacted, and need not exist any more. With a store in etcd, every engine restarts, one after the other.

    Example: overweave store-replace-server host3 -H host1,host2,host3,host4
    """
    if by == host:
        raise UsageError(f"--by {by}: this is the host to be replaced", hint="name another host")
    request = (
        ReplaceServer(dead=_list_host_aliases(c, options, host), by=by)
        if dead
        else ReplaceServer(host, by=by)
    )
    with start_run(c, options, without=host if dead else "") as run:
        _perform_server_change(run, ChangeServers(request, host))


@cluster_task(
    section=Section.STORE,
    help={
        "image": (
            "the Docker image of the new Consul version (default: the inventory's `store: image:` setting)"
        )
    },
)
def store_upgrade(c: FleetContext, image: str = "", options: Options = RESTARTING) -> None:
    """
    Run the store from another image, server by server.

    First backs up the store and asks the image for its version. Refuses a version that is older than the
    running one, or more than two minor versions ahead. The leader comes last. A server that does not recover
    gets its old image back, and the upgrade stops there; run the same command to continue. No engine
    restarts.

    Example: overweave store-upgrade --image hashicorp/consul:1.16.6
    """
    save_backup = partial(write_automatic_backup, before="upgrade")
    with start_run(c, options) as run:
        _perform_server_change(run, UpgradeStore(image, save_backup))


@cluster_task(
    section=Section.STORE,
    help={
        "from": (
            "the host whose Consul server the store continues from; choose the surviving server with the "
            "most data"
        )
    },
)
def store_recover_quorum(c: FleetContext, from_: str, options: Options = RESTARTING) -> None:
    """
    Continue with one server when most are gone for good.

    The server of --from keeps its data; what only the others had is lost. Servers on the other named hosts
    start empty and copy everything from it. Refuses while there is a leader, or enough servers to elect one.
    `overweave runbook.recover-lost-quorum` also does what comes after it.

    Example: overweave store-recover-quorum --from host1 -H host1,host4 --dry-run
    """
    with start_run(c, options) as run:
        _perform_server_change(run, RecoverQuorum(from_))


def recover_quorum(
    c: FleetContext,
    survivor: str,
    inventory: str | None = None,
    *,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """Recover the store's lost quorum from the server on ``survivor``, add servers until there are enough,
    and test connectivity. Raises `Exit` if the test fails."""
    options = make_runbook_options("recover-lost-quorum", inventory, yes, dry_run, risk_quorum=risk_quorum)
    with start_run(c, options) as run:

        def render(proposal: Proposal[Planned | None]) -> RenderableType:
            return render_proposal(run, proposal) if proposal.plan else HAS_ALL_SERVERS

        outcome = perform_operation(run, RecoverStore(survivor), render)
        if outcome and outcome.proof:
            run.print(store_text.state(outcome.applied.result))
            report_recovery(run, "store", outcome.applied.plan, outcome.proof)


def _perform_server_change(run: TaskRun, operation: ServerOperation) -> None:
    """Change the store's servers, and show the store's status with what the inventory needs now."""
    to_json = partial(store_data.server_change_to_json, run.options.task)

    def render(proposal: Proposal[Planned]) -> RenderableType:
        plan = render_proposal(run, proposal)
        is_final = run.session.is_dry_run or not proposal.plan
        return _add_inventory_advice(plan, proposal.details) if is_final else plan

    outcome = perform_operation(run, operation, render, lambda proposal: to_json(proposal.details))
    if not outcome:
        return
    planned = outcome.proposal.details
    if (state := outcome.applied.result) is None:
        run.show(render(outcome.proposal), to_json(planned))
        return
    run.show(
        _add_inventory_advice(store_text.state(state), planned),
        to_json(planned, after=state, seconds=run.progress.seconds),
    )
    run.progress("", f"done: the store's servers are on {', '.join(planned.after)}")


def _add_inventory_advice(report: RenderableType, planned: Planned) -> RenderableType:
    return Group(report, Text(planned.needs, style="yellow")) if planned.needs else report


def _list_host_aliases(c: FleetContext, options: Options, name: str) -> frozenset[str]:
    """Return all names and addresses of a host that does not answer."""
    _, host = find_fleet_host(c, options, name)
    known = (host.name, host.access.address, host.advertise) if host else ()
    return frozenset(filter(None, (name, *known)))
