"""Renders the state of a fleet for people: its proof, backends, status and audit logs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.checks.proof.matrix import Matrix
from overweave.core.model import CONSUL, ETCD, ROUTED, SWARM
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count
from overweave.remote.audit import BEGIN, BROKEN_OFF, OK, STEP, format_timestamp

from .terminal import apply_hanging_indent, create_plain_table, width
from .truncation import (
    elide_middle,
    format_host_names,
    join_truncated,
    render_omitted_count,
    split_worst_first,
)

if TYPE_CHECKING:
    from overweave.backends.choice import FleetBackendSupport
    from overweave.checks.status import State
    from overweave.remote.facts.system.audit_log import AuditEntry, AuditLog


def render_proof(result: Matrix) -> RenderableType:
    """Render a connectivity test's host-to-host grid, as wide as the terminal."""
    # Imported late: a run with nothing to do shows no proof.
    from .proof.matrix import matrix

    return matrix(result, width())


def render_backends(result: FleetBackendSupport) -> RenderableType:
    """Render which host supports which backend, and which backend a deployment would choose."""
    advisory_column = ["advisories"] if any(host.advisories for host in result.hosts) else []
    table = create_plain_table("host", "engine", CONSUL, ETCD, SWARM, ROUTED, "uses", *advisory_column)
    for column in table.columns:
        column.overflow = "fold"
    shown, omitted = split_worst_first(result.hosts, lambda h: (-len(h.cannot), -len(h.advisories)))
    for host in shown:
        support_cells = [
            Text(f"no: {to_safe_line(host.cannot[name], 80)}", style="red")
            if name in host.cannot
            else Text("yes", style="green")
            for name in (CONSUL, ETCD, SWARM, ROUTED)
        ]
        advisory_cell = [Text(", ".join(host.advisories) or "-", style="yellow")] if advisory_column else []
        table.add_row(
            Text(host.host, "bold"),
            to_safe_line(host.engine, 40),
            *support_cells,
            host.uses or "-",
            *advisory_cell,
        )
    rest = render_omitted_count(len(omitted), "hosts that can do as much or more")
    return Group(table, *rest, f"auto: {result.chosen}, for {result.why}")


def render_status(result: State, *, has_store: bool = False) -> RenderableType:
    """Render the fleet's state: one row per host, then the store, the gossip and the networks."""
    tunnel = ["tunnel"] if any(host.tunnel for host in result.hosts) else []
    table = create_plain_table(
        "host", "engine", "advertises", "registered", "sees", result.words.noun, *tunnel
    )
    shown, omitted = split_worst_first(result.hosts, lambda h: (h.registered, h.tunnel_whole, h.sees))
    for host in shown:
        table.add_row(
            Text(host.name, style="bold"),
            host.engine,
            host.advertise or "-",
            Text("yes", style="green") if host.registered else Text("NO", style="bold red"),
            f"{host.sees} of {len(result.hosts) - 1}",
            host.store,
            *([Text(host.tunnel, style="" if host.tunnel_whole else "bold red")] if host.tunnel else []),
        )
    rest = render_omitted_count(len(omitted), f"hosts, {sum(map(result.is_well, omitted))} of them well")
    parts: list[RenderableType] = [table, *rest, result.words.label + result.store]
    if len(result.islands) == 1 and all(h.sees == len(result.hosts) - 1 for h in result.hosts):
        parts.append("gossip: whole")
    elif has_store:
        islands = join_truncated([format_host_names(island) for island in result.islands], " | ")
        parts.append(Text(f"gossip: {islands or 'none'}", style="red"))
    return apply_hanging_indent(
        [
            *parts,
            *(f"network: {elide_middle(network)}" for network in result.networks or ["no overlay network"]),
        ]
    )


def render_audit_log(entries: Sequence[AuditEntry], logs: Mapping[str, AuditLog]) -> RenderableType:
    """Render one line for each entry, oldest first, and then what is missing from the logs."""
    parts: list[RenderableType] = [_render_audit_entry(entry) for entry in entries]
    if not entries:
        parts.append(Text("the audit logs of these hosts are empty"))
    for host, log in logs.items():
        if log.broken:
            shown = ", ".join(log.broken[:3]) + (", …" if log.broken[3:] else "")
            parts.append(
                Text(f"{host}: {format_count(len(log.broken), 'line')} can't be read: {shown}", "yellow")
            )
        if log.cut:
            parts.append(Text(f"{host}: there are older lines on the host", style="dim"))
    return Group(*parts)


def _render_audit_entry(entry: AuditEntry) -> Text:
    if entry.kind == BEGIN:
        user = f"{entry.who} (sudo of {entry.sudo_user})" if entry.sudo_user else entry.who
        description = (
            f"{entry.task} begins, by {user} from {entry.came_from or 'an unknown address'}, "
            f"overweave {entry.version}, plan {entry.plan or '-'}: {format_count(len(entry.steps), 'step')}"
        )
    elif entry.kind == STEP:
        seconds = "" if entry.seconds is None else f" in {entry.seconds:.1f} s"
        description = f"{entry.about}: {entry.outcome}{seconds}" + (f": {entry.error}" if entry.error else "")
    elif entry.outcome == BROKEN_OFF:
        description = f"{entry.task}: {BROKEN_OFF}: the log lacks its end; it may still run"
    else:
        description = f"{entry.task} ends: {entry.outcome}"
    style = "" if entry.kind == BEGIN or entry.outcome == OK else "red"
    prefix = f"{format_timestamp(entry.time, ' ')}  {entry.run}  "
    return Text.assemble((prefix, "dim"), (f"{entry.host:<10} ", "bold"), (description, style))
