"""Tasks that change the store's servers: which hosts carry one, and what they run."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from invoke.exceptions import Exit
from rich.console import Group
from rich.text import Text

from overweave.backends.cluster_store.backup import file as backup_file
from overweave.backends.cluster_store.backup.format import Backup
from overweave.backends.cluster_store.servers import run as servers_run
from overweave.backends.cluster_store.servers.run import AddServers, Planned, RemoveServer, ReplaceServer
from overweave.cli.report import matrix as matrix_text
from overweave.cli.report import store_data, store_text, text
from overweave.core.errors import UsageError
from overweave.overlay import changes
from overweave.overlay.gather import gather_facts
from overweave.overlay.session import Session

from . import fleet
from . import session as run
from .engines import outcome
from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, NOT_PROVEN, OptionGroup

DEAD = {"dead": "the host is gone for good: don't ask it"}


@cluster_task(
    name="store-add-server",
    section=Section.STORE,
    help={"host": "a host without a server, or several with commas"},
    positional=["host"],
)
def store_add_server(
    c: FleetContext,
    host: str,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Give another host a server of the store.

    The host's agent becomes a server in place. The task waits until the server votes and has everything that
    the leader has. No engine and no container of yours restarts. With a store in etcd, every engine restarts,
    one after the other. At the end the task says what to write into the inventory, if anything.

    Example: fab store-add-server host4 -H host1,host2,host3,host4
    """
    _change_servers(
        c,
        hosts,
        "store-add-server",
        lambda session: servers_run.plan_change(session, session.fleet, AddServers.listed(host)),
        f"{host} gets a server of the store.",
        dry_run=dry_run,
        yes=yes,
        json=json,
    )


@cluster_task(
    name="store-remove-server",
    section=Section.STORE,
    help=DEAD | {"host": "a host that has a server"},
    positional=["host"],
)
def store_remove_server(
    c: FleetContext,
    host: str,
    dead: bool = False,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Remove the store's server from a host.

    The server leaves the quorum, and its copy of the store is removed. The host keeps an agent, which its
    engine uses as before. With a store in etcd, every engine restarts first, one after the other. The task
    refuses if the remaining servers could not agree.

    Example: fab store-remove-server host3 -H host1,host2,host3,host4
    """
    request = RemoveServer(dead=_names_and_addresses(c, hosts, host)) if dead else RemoveServer(host)
    _change_servers(
        c,
        hosts,
        "store-remove-server",
        lambda session: servers_run.plan_change(session, session.fleet, request),
        f"{host} loses its server of the store.",
        without=host if dead else "",
        dry_run=dry_run,
        yes=yes,
        json=json,
    )


@cluster_task(
    name="store-replace-server",
    section=Section.STORE,
    help=DEAD
    | {
        "host": "a host that has a server",
        "by": "the host that gets the server (default: chosen as in a deployment)",
    },
    positional=["host"],
)
def store_replace_server(
    c: FleetContext,
    host: str,
    by: str = "",
    dead: bool = False,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Move the store's server from one host to another.

    The new server votes before the old one leaves; a dead one leaves first. With --dead the old host is not
    contacted, and need not exist any more. With a store in etcd, every engine restarts, one after the other.

    Example: fab store-replace-server host3 -H host1,host2,host3,host4
    """
    if by == host:
        raise UsageError(f"--by {by}: this is the host to be replaced", hint="name another host")
    request = (
        ReplaceServer(dead=_names_and_addresses(c, hosts, host), by=by)
        if dead
        else ReplaceServer(host, by=by)
    )
    _change_servers(
        c,
        hosts,
        "store-replace-server",
        lambda session: servers_run.plan_change(session, session.fleet, request),
        f"Another host gets the server of {host}.",
        without=host if dead else "",
        dry_run=dry_run,
        yes=yes,
        json=json,
    )


@cluster_task(
    name="store-upgrade",
    section=Section.STORE,
    help={"image": "image of the new Consul (default: `store: image:` of the inventory)"},
)
def store_upgrade(
    c: FleetContext,
    image: str = "",
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Run the store from another image, server by server.

    First backs up the store and asks the image for its version. Refuses a version that is older than the
    running one, or more than two minor versions ahead. The leader comes last. A server that does not recover
    gets its old image back, and the upgrade stops there; run the same command to continue. No engine
    restarts.

    Example: fab store-upgrade --image hashicorp/consul:1.16.6 -H host1,host2,host3
    """

    def keep(before: Backup) -> Path:
        path = backup_file.beside_the_logs(before.about.made, before="upgrade")
        backup_file.write_backup(path, before)
        return path

    _change_servers(
        c,
        hosts,
        "store-upgrade",
        lambda session: servers_run.make_upgrade(session, session.fleet, image or session.fleet.store.image),
        "The store's servers restart one after the other.",
        keep=keep,
        dry_run=dry_run,
        yes=yes,
        json=json,
    )


@cluster_task(
    name="store-recover-quorum",
    section=Section.STORE,
    help={"from": "the host whose server survives: the one with the most data"},
)
def store_recover_quorum(
    c: FleetContext,
    from_: str,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Continue with one server when most are gone for good.

    The server of --from keeps its data; what only the others had is lost. Servers on the other named hosts
    start empty and copy everything from it. Refuses while there is a leader, or enough servers to elect one.
    `fab runbook.recover-lost-quorum` also does what comes after it.

    Example: fab store-recover-quorum --from host1 -H host1,host4 --dry-run
    """
    _change_servers(
        c,
        hosts,
        "store-recover-quorum",
        lambda session: servers_run.make_recovery(session, session.fleet, from_),
        f"The server of {from_} continues alone. What only the others had is lost.",
        dry_run=dry_run,
        yes=yes,
        json=json,
    )


def recover_quorum(
    c: FleetContext, survivor: str, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Continue with one server, add servers on other hosts until there are enough, and prove the overlay.
    Raises `Exit` if the proof is red."""
    progress = run.Progress()
    with run.session(
        c, inventory, progress=progress, task="recover-lost-quorum", only_looks=dry_run
    ) as session:
        wanted = session.fleet
        _, standing = servers_run.look_at(session)
        if not standing.leader:
            planned = servers_run.make_recovery(session, wanted, survivor)
            if dry_run:
                text.console().print(_plan_with_findings(session, planned))
                return
            _carry_out(session, planned, f"The server of {survivor} continues alone.", yes=yes)
        while len(servers_run.look_at(session)[1].servers) < servers_run.wanted_servers(wanted):
            planned = servers_run.plan_change(session, wanted, AddServers())
            if dry_run:
                text.console().print(_plan_with_findings(session, planned))
                return
            _carry_out(session, planned, "One more host gets a server.", yes=yes)
        if dry_run:
            text.console().print("nothing to do: the store has all servers that it is to have")
            return
        matrix = changes.proven(session, gather_facts(session))
        text.console().print(matrix_text.matrix(matrix, text.width()))
        if matrix.failed:
            raise Exit("overweave: the store is back, and the overlay is not green", code=NOT_PROVEN)
        progress("", f"the store is back, and {outcome(matrix)}")


def _carry_out(session: Session, planned: Planned, question: str, *, yes: bool) -> None:
    text.console().print(_plan_with_findings(session, planned))
    run.confirm(question, yes=yes)
    _, state = servers_run.carry_out(session, planned)
    text.console().print(store_text.state(state))


def _plan_with_findings(session: Session, planned: Planned) -> Group:
    return Group(*text.findings(planned.findings), text.plan(planned.plan, session.fleet.names))


def _change_servers(
    c: FleetContext,
    hosts: OptionGroup,
    task: str,
    make: Callable[[Session], Planned],
    question: str,
    *,
    dry_run: bool,
    yes: bool,
    json: str | None,
    without: str = "",
    keep: Callable[[Backup], Path] | None = None,
) -> None:
    """Show the plan, ask, carry it out, and show the store. ``without``: a host that is not contacted;
    ``keep`` stores a backup before anything changes."""
    progress = run.Progress()
    with run.session(
        c, **hosts, progress=progress, task=task, only_looks=dry_run, without=without
    ) as session:
        planned = make(session)
        plan = _plan_with_findings(session, planned)
        needs = [Text(planned.needs, style="yellow")] if planned.needs else []
        if dry_run or not planned.plan:
            data = store_data.changed(task, planned.findings, planned.plan, planned.needs)
            run.show(Group(plan, *needs), data, json)
            return
        text.console(stderr=json == "-").print(plan)
        run.confirm(question, yes=yes)
        _, state = servers_run.carry_out(session, planned, keep)
        data = store_data.changed(
            task, planned.findings, planned.plan, planned.needs, after=state, seconds=progress.seconds
        )
        run.show(Group(store_text.state(state), *needs), data, json)
        progress("", f"done: the store's servers are on {', '.join(planned.after)}")


def _names_and_addresses(c: FleetContext, hosts: OptionGroup, name: str) -> frozenset[str]:
    """All names and addresses of a host that does not answer."""
    _, host = fleet.with_host(c.host_names, name, hosts["inventory"], may_be_lab=not c.own_ssh_config)
    known = (host.name, host.access.address, host.advertise) if host else ()
    return frozenset(filter(None, (name, *known)))
