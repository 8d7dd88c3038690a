"""The store on a terminal: its state, and what a backup of it contains."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from overweave.backends.cluster_store.backup.format import About, Network
from overweave.backends.cluster_store.store_status import EngineState, ServerStatus, StoreState
from overweave.core.model import Store
from overweave.remote.facts.store.backups import StoredBackup
from overweave.remote.facts.store.consul import Raft

from .terminal import plain_table
from .text import health

GOOD, BAD = "green", "bold red"


def state(result: StoreState) -> RenderableType:
    """First what is wrong, then one row for each server, engine and network."""
    where = f"store: {result.store} as seen on {result.store_at}" if result.store_at else "store: none"
    parts: list[RenderableType] = [Text.assemble(health(result.healthy), f": {where}")]
    parts += [Text(f"  {problem}", style="red") for problem in result.problems]
    if not result.store_at:
        return Group(*parts)
    leader = Text.assemble("leader: ", (result.leader, "") if result.leader else ("NONE", BAD))
    parts += [leader, _servers_table(result.servers)]
    if result.clients:
        parts.append(Text("other agents: " + ", ".join(f"{m.name} {m.state}" for m in result.clients)))
    if result.engines:
        parts.append(_engines_table(result.engines, sessions=result.store == Store().title))
    if ends := sorted((its.ends, its.host or "the CA") for its in result.certificates if its.ends):
        parts.append(Text(f"certificates: the first ends on {ends[0][0]:%Y-%m-%d} ({ends[0][1]})"))
    if result.others:
        parts.append(Text(f"sessions that no engine is registered by: {result.others}"))
    if result.leader:
        parts.append(
            f"keys: {result.keys}, values {_size(result.bytes)}, the largest {_size(result.largest)}"
        )
        parts.append(_networks_table(result.networks) if result.networks else Text("networks: none"))
    return Group(*parts)


def _servers_table(servers: Sequence[ServerStatus]) -> Table:
    table = plain_table(
        "server", "address", "agent", "raft", "votes", "commit index", "last contact", "version"
    )
    # Part of an address is useless, so other columns shrink on a narrow terminal.
    table.columns[1].no_wrap = True
    for server in servers:
        raft = server.raft
        # A leader has no contact with a leader, and etcd does not report it.
        hears_leader = isinstance(raft, Raft) and raft.state != "Leader"
        contact = raft.last_contact if raft else None
        table.add_row(
            Text(server.name or "?", style="bold"),
            server.address,
            Text(server.state, style=GOOD if server.state == "alive" else BAD),
            raft.state if raft else ("Leader" if server.leader else "-"),
            "yes" if server.voter else "no",
            str(raft.commit_index) if raft else "-",
            "-" if not hears_leader else "never" if contact is None else f"{contact * 1000:.0f} ms",
            server.version or "-",
        )
    return table


def _engines_table(engines: Sequence[EngineState], *, sessions: bool) -> Table:
    table = plain_table("engine", "registered as", "session" if sessions else "key", "TTL")
    for engine in engines:
        session = engine.session if sessions else "there"
        shown = Text(session) if engine.registered else Text("NONE", style=BAD)
        table.add_row(Text(engine.host or "not given", style="bold"), engine.node, shown, engine.ttl or "-")
    return table


def _networks_table(networks: Sequence[Network]) -> Table:
    table = plain_table("network", "id", "VNI", "subnet", "endpoints")
    for network in networks:
        vnis = ", ".join(map(str, network.vnis)) or "-"
        subnets = ", ".join(network.subnets) or "-"
        table.add_row(Text(network.name, "bold"), network.id[:12], vnis, subnets, str(network.endpoints))
    return table


def _size(count: int) -> str:
    return f"{count} B" if count < 10_000 else f"{count / 1000:.0f} kB"


def backup(about: About, path: str) -> RenderableType:
    index = f"{'index' if about.etcd else 'raft index'} {about.index}"
    headline = f"{path}: the store {about.summary}: {about.program}, {index}, {len(about.engines)} engines"
    return Group(headline, _networks_table(about.networks))


def backups(by_host: Mapping[str, Sequence[StoredBackup]], folder: str) -> RenderableType:
    """The backups in the hosts' ``folder``, one row each, by host."""
    if not any(by_host.values()):
        return Text(f"no host has a backup of the store in {folder}")
    table = plain_table("backup", "made", "size", "raft index", "Consul")
    for host, backups in by_host.items():
        for kept in backups:
            size = "-" if kept.size is None else _size(kept.size)
            time = kept.made.strftime("%Y-%m-%d %H:%M:%S UTC")
            table.add_row(Text(f"{host}:{kept.name}", style="bold"), time, size, str(kept.index), kept.consul)
    return table


def restored(before: Path | None, seconds: float) -> Text:
    kept = f"the store as it was: {before}" if before else "there was no store to back up"
    return Text(f"the store is restored, in {seconds:.1f} s; {kept}")
