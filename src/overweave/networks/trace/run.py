"""`fab trace`: find a container and its target, and follow the way between them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.core.errors import EngineError, UsageError
from overweave.core.parallel import each
from overweave.overlay.knock_verdicts import some
from overweave.overlay.session import Session
from overweave.remote.facts import containers
from overweave.remote.facts.containers import ContainerFact, Listed

from . import to_service
from .common_network import common
from .find_container import choose
from .follow import follow
from .model import Stopped, Trace


def trace(session: Session, source: str, target: str, *, network: str = "", watch: bool = False) -> Trace:
    """The way between two containers, with real packets in both directions. `choose` finds the containers.
    A target that is no container's name may be that of a service.

    ``network`` chooses one if they share several. ``watch``: also watch the packets on each interface.
    Changes nothing on the hosts. Raises `UsageError` for an unknown container.
    """
    session.progress("", f"looking for {source} and {target} on {_count_hosts(session)}")
    listed, silent = _list_containers(session)
    client = choose(source, listed, silent)
    services = (
        {}
        if ":" in target or any(row.name == target for row in listed)
        else to_service.known_services(session)
    )
    if target in services:
        (first,) = _inspect(session, [client])
        return to_service.trace(session, first, *services[target], network=network, watch=watch)
    try:
        chosen = [client, choose(target, listed, silent)]
    except UsageError as e:
        e.also += [f"the services are {some(services)}"] if services else []
        raise
    if chosen[0] == chosen[1]:
        raise UsageError(
            f"{source} and {target} are the same container", hint="name two different containers"
        )
    ends = _inspect(session, chosen)
    first, second = ends
    empty = Trace(f"{first.name} on {first.host}", f"{second.name} on {second.host}")
    shared = common(first, second, network)
    if isinstance(shared, Stopped):
        return replace(empty, stopped=shared)
    return follow(session, empty, ends, shared, watch=watch)


def _list_containers(session: Session) -> tuple[list[Listed], dict[str, str]]:
    """All containers, and why some hosts did not list theirs. Raises if none answers."""
    outcome = each(
        session.fleet.names,
        lambda name: containers.listing(session.hosts[name].engine, name),
        cancel=session.cancel,
    )
    if not outcome.values:
        outcome.all()
    for error in outcome.errors.values():
        if not isinstance(error, EngineError):
            raise error
    rows = [row for listed in outcome.values.values() for row in listed]
    return rows, {name: e.message for name, e in outcome.errors.items()}


def _inspect(session: Session, chosen: Sequence[Listed]) -> list[ContainerFact]:
    return [containers.inspect(session.hosts[row.host].engine, row.host, row.id) for row in chosen]


def _count_hosts(session: Session) -> str:
    count = len(session.fleet.hosts)
    return f"{count} host{'s' * (count > 1)}"
