"""The store on a terminal: its state, and what a backup of it contains."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from overweave.backends.cluster_store.backup.format import BackedUpNetwork, BackupMetadata
from overweave.backends.cluster_store.facts.backups import StoredBackup
from overweave.backends.cluster_store.facts.consul import RaftState
from overweave.backends.cluster_store.store_status import EngineRegistration, ServerStatus, StoreState
from overweave.cli.execution.messages import shorten_path
from overweave.core.model import Store

from .findings_text import render_health_label
from .terminal import create_plain_table

GOOD_STYLE, BAD_STYLE = "green", "bold red"


def state(result: StoreState) -> RenderableType:
    """Render the store's problems, then one row for each server, engine and network."""
    headline = f"store: {result.store} as seen on {result.store_at}" if result.store_at else "store: none"
    parts: list[RenderableType] = [Text.assemble(render_health_label(result.healthy), f": {headline}")]
    parts += [Text(f"  {problem}", style="red") for problem in result.problems]
    if not result.store_at:
        return Group(*parts)
    leader = Text.assemble("leader: ", (result.leader, "") if result.leader else ("NONE", BAD_STYLE))
    parts += [leader, _render_servers_table(result.servers)]
    if result.clients:
        parts.append(Text("other agents: " + ", ".join(f"{m.name} {m.state}" for m in result.clients)))
    if result.engines:
        parts.append(_render_engines_table(result.engines, has_sessions=result.store == Store().title))
    if expiries := sorted(
        (certificate.ends, certificate.host or "the CA")
        for certificate in result.certificates
        if certificate.ends
    ):
        parts.append(Text(f"certificates: the first ends on {expiries[0][0]:%Y-%m-%d} ({expiries[0][1]})"))
    if result.others:
        parts.append(Text(f"sessions that no engine is registered by: {result.others}"))
    if result.leader:
        parts.append(
            f"keys: {result.keys}, values {_format_size(result.bytes)}, "
            f"the largest {_format_size(result.largest)}"
        )
        parts.append(_render_networks_table(result.networks) if result.networks else Text("networks: none"))
    return Group(*parts)


def _render_servers_table(servers: Sequence[ServerStatus]) -> Table:
    table = create_plain_table(
        "server", "address", "agent", "raft", "votes", "commit index", "last contact", "version"
    )
    # Part of an address is useless, so other columns shrink on a narrow terminal.
    table.columns[1].no_wrap = True
    for server in servers:
        raft = server.raft
        # A leader has no contact with a leader, and etcd does not report it.
        hears_leader = isinstance(raft, RaftState) and raft.state != "Leader"
        contact = raft.last_contact if raft else None
        table.add_row(
            Text(server.name or "?", style="bold"),
            server.address,
            Text(server.state, style=GOOD_STYLE if server.state == "alive" else BAD_STYLE),
            raft.state if raft else ("Leader" if server.leader else "-"),
            "yes" if server.voter else "no",
            str(raft.commit_index) if raft else "-",
            "-" if not hears_leader else "never" if contact is None else f"{contact * 1000:.0f} ms",
            server.version or "-",
        )
    return table


def _render_engines_table(engines: Sequence[EngineRegistration], *, has_sessions: bool) -> Table:
    table = create_plain_table("engine", "registered as", "session" if has_sessions else "key", "TTL")
    for engine in engines:
        session = engine.session if has_sessions else "there"
        shown = Text(session) if engine.registered else Text("NONE", style=BAD_STYLE)
        table.add_row(Text(engine.host or "not given", style="bold"), engine.node, shown, engine.ttl or "-")
    return table


def _render_networks_table(networks: Sequence[BackedUpNetwork]) -> Table:
    table = create_plain_table("network", "id", "VNI", "subnet", "endpoints")
    for network in networks:
        vnis = ", ".join(map(str, network.vnis)) or "-"
        subnets = ", ".join(network.subnets) or "-"
        table.add_row(Text(network.name, "bold"), network.id[:12], vnis, subnets, str(network.endpoints))
    return table


def _format_size(byte_count: int) -> str:
    return f"{byte_count} B" if byte_count < 10_000 else f"{byte_count / 1000:.0f} kB"


def render_backup(metadata: BackupMetadata, path: str) -> RenderableType:
    index = f"{'index' if metadata.etcd else 'raft index'} {metadata.index}"
    headline = (
        f"{path}: the store {metadata.summary}: {metadata.program}, {index}, {len(metadata.engines)} engines"
    )
    return Group(headline, _render_networks_table(metadata.networks))


def render_backup_list(by_host: Mapping[str, Sequence[StoredBackup]], folder: str) -> RenderableType:
    """Render a row for each backup in the hosts' ``folder``, by host."""
    if not any(by_host.values()):
        return Text(f"no host has a backup of the store in {folder}")
    table = create_plain_table("backup", "made", "size", "raft index", "Consul")
    for host, backups in by_host.items():
        for stored in backups:
            size = "-" if stored.size is None else _format_size(stored.size)
            time = stored.made.strftime("%Y-%m-%d %H:%M:%S UTC")
            table.add_row(
                Text(f"{host}:{stored.name}", style="bold"), time, size, str(stored.index), stored.consul
            )
    return table


def render_restore_result(previous_backup: Path | None, seconds: float) -> Text:
    path = previous_backup and shorten_path(previous_backup, sys.stdout)
    backup_note = f"the store as it was: {path}" if path else "there was no store to back up"
    return Text(f"the store is restored, in {seconds:.1f} s; {backup_note}")
