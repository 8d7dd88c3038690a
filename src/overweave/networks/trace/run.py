"""`fab trace`: find a container and its target, and follow the path between them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.core.errors import EngineError, UsageError
from overweave.overlay.session import Session
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts import containers
from overweave.remote.facts.containers import ContainerFact, Listed

from . import to_service
from .common_network import common
from .find_container import Alias, by_service, choose, find_alias, matches
from .follow import follow
from .model import Stopped, Trace
from .port import Port
from .tracer import load_tracers


def trace(
    session: Session,
    source: str,
    target: str,
    *,
    network: str = "",
    watch: bool = False,
    port: Port | None = None,
) -> Trace:
    """The path between two containers, with real packets in both directions. `choose` finds the containers.
    A target that is no container's name may be that of a service, or an alias.

    ``network`` chooses one if they share several. ``watch``: also watch the packets on each interface.
    ``port``: also try that. Changes nothing on the hosts. Raises `UsageError` for an unknown container.
    """
    count = len(session.fleet.hosts)
    session.progress("", f"looking for {source} and {target} on {count} host{'s' * (count > 1)}")
    listed, silent = _list_containers(session)
    if not matches(source, listed):
        source = by_service(session, source) or source
    first = _inspect(session, choose(source, listed, silent))
    is_container = ":" in target or any(container.name == target for container in listed)
    services = {} if is_container else to_service.known_services(session)
    if target in services:
        return to_service.trace(session, first, *services[target], network=network, watch=watch, port=port)
    try:
        second, alias = _find_target(session, first, target, network, listed, silent)
    except UsageError as e:
        e.also += [f"the services are {some(services)}"] if services else []
        raise
    if (first.host, first.id) == (second.host, second.id):
        raise UsageError(
            f"{source} and {target} are the same container", hint="name two different containers"
        )
    empty = Trace(f"{first.name} on {first.host}", f"{second.name} on {second.host}", alias=alias)
    for tracer in load_tracers():
        second = tracer.align_network_ids(session, first, second)
    shared = common(first, second, alias.backends[0].network if alias else network)
    if isinstance(shared, Stopped):
        return replace(empty, stopped=shared)
    return follow(session, empty, (first, second), shared, watch=watch, port=port)


def _find_target(
    session: Session,
    client: ContainerFact,
    word: str,
    network: str,
    listed: Sequence[Listed],
    silent: Mapping[str, str],
) -> tuple[ContainerFact, Alias | None]:
    """A container's own name comes first, unless it means nothing to the client, and an alias does."""
    named = _inspect(session, choose(word, listed, silent)) if matches(word, listed) else None
    if named and any(named.endpoint(endpoint.network_id) for endpoint in client.endpoints):
        return named, None
    if client.running and (alias := find_alias(session, client, word, network)):
        return _inspect(session, choose(alias.backends[0].word, listed, silent)), alias
    # A service on other networks than the client's: the trace then says that they share none.
    return named or _inspect(session, choose(by_service(session, word) or word, listed, silent)), None


def _list_containers(session: Session) -> tuple[list[Listed], dict[str, str]]:
    """All containers, and why some hosts did not list theirs. Raises if none answers."""
    outcome = session.each(
        session.fleet.names, lambda name: containers.listing(session.hosts[name].engine, name)
    )
    if not outcome.values:
        outcome.all()
    for error in outcome.errors.values():
        if not isinstance(error, EngineError):
            raise error
    everywhere = [container for listed in outcome.values.values() for container in listed]
    return everywhere, {name: e.message for name, e in outcome.errors.items()}


def _inspect(session: Session, listed: Listed) -> ContainerFact:
    return containers.inspect(session.hosts[listed.host].engine, listed.host, listed.id)
