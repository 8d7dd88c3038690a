"""Finds the addresses that a trace's source sends elsewhere, and the container that an address leads to."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace

from overweave.agent.probe.trace_translations import TranslationRequestHandler
from overweave.checks.probing.check_agents import AgentClient
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.docker.containers import ContainerFact

from .find_container import Replica, list_peers
from .model import HopProblem, NoPathReason, Trace, Translation

REPAIR_FIX = "`overweave repair` writes the translations again"


def read_translations(session: Session, client: ContainerFact) -> list[Translation]:
    """Return the IPv4 translations in a container, or none if its host can't tell, as without Python."""
    if not (client.running and client.sandbox):
        return []
    agent = AgentClient(session, session.hosts[client.host], TranslationRequestHandler)
    with closing(agent), suppress(ValueError):
        return [
            Translation(address, target, to_safe_line(project, 100), entry["expires"])
            for project, table in agent.call(TranslationRequestHandler.read, client.sandbox).items()
            for key, entry in sorted(table.items())
            if (address := normalize_ipv4(key)) and (target := normalize_ipv4(entry["address"]))
        ]
    return []


def find_addressee(
    session: Session, client: ContainerFact, address: str, network: str, translations: Sequence[Translation]
) -> Replica | NoPathReason:
    """Return the container that gets what the client sends to an address, or why none does."""
    reached = next((t.target for t in translations if t.address == address and t.project), address)
    if owner := _index_by_address(list_peers(session, client, network)).get(reached):
        return owner
    nobody = f"no running container on {network or f'a network of {client.name}'} has"
    if reached != address:
        return NoPathReason(f"{client.name} translates {address} to {reached}, which {nobody}", REPAIR_FIX)
    fix = f"trace to the server's name; if {client.name} remembers this address, reload or restart it"
    return NoPathReason(f"{nobody} {address}, and {client.name} does not translate it", fix)


def add_translations(
    session: Session, trace: Trace, client: ContainerFact, translations: Sequence[Translation], called: str
) -> Trace:
    """Return the trace with the translations from or to its target. ``called`` is the address that was given
    as the target, or ""."""
    replicas = trace.alias.backends if trace.alias else ()
    addresses = {called, trace.there.address if trace.there else "", *(r.address for r in replicas)}
    if not (relevant := select_translations(translations, addresses)):
        return trace
    owners = _index_by_address(list_peers(session, client))
    named = tuple(
        replace(t, container=f"{owner.container} on {owner.host}") if (owner := owners.get(t.target)) else t
        for t in relevant
    )
    trace = replace(trace, translations=named)
    return trace if called else mark_diverted_target(trace)


def select_translations(translations: Sequence[Translation], addresses: Collection[str]) -> list[Translation]:
    return [t for t in translations if t.address in addresses or t.target in addresses]


def mark_diverted_target(trace: Trace) -> Trace:
    """Mark the first hop as broken if the source sends the target's own address elsewhere for good. Another
    container may then answer the pings. An update hides a container in this way, but only for a while."""
    if not (path := trace.there) or not path.hops:
        return trace
    for translation in trace.translations:
        if translation.address == path.address != translation.target and not translation.expires:
            seen = f"it translates {path.address}, the address of {path.target}, to {translation.target}"
            first = path.hops[0].with_problem(HopProblem(seen, REPAIR_FIX))
            return replace(trace, there=replace(path, hops=(first, *path.hops[1:])))
    return trace


def _index_by_address(peers: Sequence[Replica]) -> Mapping[str, Replica]:
    return {peer.address: peer for peer in peers}
