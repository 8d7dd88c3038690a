"""`overweave trace`: find a container and its target, and follow the path between them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from overweave.checks.probing.syn_verdicts import format_sorted_names
from overweave.core.errors import EngineError, UsageError
from overweave.core.parallel import start_in_background
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.docker import containers
from overweave.remote.facts.docker.containers import ContainerFact, ListedContainer

from . import to_service
from .common_network import find_shared_endpoints
from .find_container import (
    ResolvedAlias,
    choose_container,
    find_alias,
    match_containers,
    resolve_compose_service,
)
from .follow import follow_path
from .model import NoPathReason, Trace
from .port import Port
from .tracer import load_tracers
from .translations import add_translations, find_addressee, read_translations


def run_trace(
    session: Session,
    source: str,
    target: str,
    *,
    network: str = "",
    watch: bool = False,
    port: Port | None = None,
) -> Trace:
    """Trace the path between two containers, with real packets in both directions. `choose_container` finds
    the containers. A target that is no container's name may be a service, an alias or an address.

    ``network`` selects a network if they share several. ``watch`` also captures the packets on each
    interface, and ``port`` is a port to probe. Changes nothing on the hosts. Raises `UsageError` for an
    unknown container.
    """
    count = len(session.fleet.hosts)
    session.progress(
        "", Activity(f"looking for {source} and {target} on {count} host{'s' if count > 1 else ''}")
    )
    listed, unavailable = _list_containers(session)
    if not match_containers(source, listed):
        source = resolve_compose_service(session, source) or source
    first = _inspect_container(session, choose_container(source, listed, unavailable))
    is_container = ":" in target or any(container.name == target for container in listed)
    services = {} if is_container else to_service.list_swarm_services(session)
    if target in services:
        return to_service.trace_to_service(
            session, first, *services[target], network=network, watch=watch, port=port
        )
    get_translations = start_in_background(partial(read_translations, session, first))
    if called := "" if is_container else normalize_ipv4(target):
        addressee = find_addressee(session, first, called, network, get_translations())
        if isinstance(addressee, NoPathReason):
            stopped = Trace(f"{first.name} on {first.host}", called, stopped=addressee)
            return add_translations(session, stopped, first, get_translations(), called)
        target, network = addressee.word, addressee.network
    try:
        second, alias = _find_target(session, first, target, network, listed, unavailable)
    except UsageError as e:
        e.also += [f"the services are {format_sorted_names(services)}"] if services else []
        raise
    if (first.host, first.id) == (second.host, second.id):
        raise UsageError(
            f"{source} and {target} are the same container", hint="name two different containers"
        )
    empty = Trace(f"{first.name} on {first.host}", f"{second.name} on {second.host}", alias=alias)
    shared = find_shared_endpoints(first, second, alias.backends[0].network if alias else network)
    if isinstance(shared, NoPathReason):
        return replace(empty, stopped=shared)
    traced = follow_path(session, empty, (first, second), shared, watch=watch, port=port, called=called)
    return add_translations(session, traced, first, get_translations(), called)


def _find_target(
    session: Session,
    client: ContainerFact,
    reference: str,
    network: str,
    listed: Sequence[ListedContainer],
    unavailable: Mapping[str, str],
) -> tuple[ContainerFact, ResolvedAlias | None]:
    """Resolve ``reference`` to the container to trace to from ``client``. Return it, and the network alias
    by which it was found, if any.

    A match by name or ID among the ``listed`` containers wins over an alias, unless it shares no network
    with the client. ``network`` limits the search for aliases, and ``unavailable`` says why some hosts
    listed no containers. In the result, shared networks have the IDs that they have on the client's host.
    """

    def inspect_target(name: str) -> ContainerFact:
        """Find and inspect the named container. Networks that it shares with the client get their IDs from
        the client's host, since IDs may differ between hosts."""
        target = _inspect_container(session, choose_container(name, listed, unavailable))
        for tracer in load_tracers():
            target = tracer.align_network_ids(session, client, target)
        return target

    named = inspect_target(reference) if match_containers(reference, listed) else None
    if named and any(named.endpoint(endpoint.network_id) for endpoint in client.endpoints):
        return named, None
    if client.running and (alias := find_alias(session, client, reference, network)):
        return inspect_target(alias.backends[0].word), alias
    # A service on other networks than the client's: the trace then says that they share none.
    return named or inspect_target(resolve_compose_service(session, reference) or reference), None


def _list_containers(session: Session) -> tuple[list[ListedContainer], dict[str, str]]:
    """Return all containers, and why some hosts did not list theirs. Raises if no host answers."""
    outcome = session.each(
        session.fleet.names, lambda name: containers.list_host_containers(session.hosts[name].engine, name)
    )
    if not outcome.values:
        outcome.all()
    for error in outcome.errors.values():
        if not isinstance(error, EngineError):
            raise error
    all_containers = [container for listed in outcome.values.values() for container in listed]
    return all_containers, {name: e.message for name, e in outcome.errors.items()}


def _inspect_container(session: Session, listed: ListedContainer) -> ContainerFact:
    return containers.inspect_container(session.hosts[listed.host].engine, listed.host, listed.id)
