"""Finds the container that somebody means: by its name, its id, an alias, or its service in Compose."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial

from overweave.checks.probing.syn_probes import Netns, SynRequest, send_probes
from overweave.checks.probing.syn_verdicts import format_sorted_names
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import call_ignoring_404
from overweave.fleet.interface.lookup import find_data_path
from overweave.fleet.session import Session
from overweave.remote.facts.docker.attachments import Attachment, inspect_aliases, list_attachments
from overweave.remote.facts.docker.containers import ContainerFact, ListedContainer
from overweave.remote.facts.docker.engine import parse_network

MAX_NAMES_SHOWN = 8
"""How many containers an error names."""


def match_containers(reference: str, listed: Sequence[ListedContainer]) -> list[ListedContainer]:
    """Return the containers with this name, or else those whose id begins with it."""
    host, _, name = reference.rpartition(":")
    candidates = [container for container in listed if not host or container.host == host]
    named = [container for container in candidates if container.name == name]
    is_id = re.fullmatch(r"[0-9a-f]{4,64}", name)
    return named or [container for container in candidates if is_id and container.id.startswith(name)]


def choose_container(
    reference: str, listed: Sequence[ListedContainer], unavailable: Mapping[str, str]
) -> ListedContainer:
    """Return the one container with this name or id prefix. ``HOST:NAME`` chooses between equal names.

    ``unavailable`` says why a host's containers are unknown. Raises `UsageError` unless exactly one container
    matches.
    """
    host, _, name = reference.rpartition(":")
    candidates = [container for container in listed if not host or container.host == host]
    matching = match_containers(reference, listed)
    if len(matching) == 1:
        return matching[0]
    if matching:
        names = [f"{container.host}:{container.name}" for container in matching]
        raise UsageError(
            f"'{to_safe_line(reference, 60)}' is ambiguous: {_abbreviate_names(names)}",
            hint=f"say which one you mean, as in {names[0]}",
        )
    hosts = {container.host for container in listed} | set(unavailable)
    if host and host not in hosts:
        raise UsageError(
            f"'{to_safe_line(reference, 60)}': there is no host {to_safe_line(host, 60)} here",
            hint=f"give a port as in `{to_safe_line(host, 60)} --port {to_safe_line(name, 60)}`"
            if name.isdigit()
            else f"the hosts are {_abbreviate_names(sorted(hosts))}",
        )
    where = f" on {host}" if host else ""
    unknown = "".join(
        f"; {name} was not asked: {why}" for name, why in unavailable.items() if host in ("", name)
    )
    raise UsageError(
        f"there is no container '{to_safe_line(name, 60)}'{where}{unknown}",
        hint=_suggest_similar_names(name, candidates or listed),
    )


def _suggest_similar_names(name: str, listed: Sequence[ListedContainer]) -> str:
    names = {container.name: container for container in listed}
    near = difflib.get_close_matches(name, names, n=3, cutoff=0.5)
    if near:
        return f"did you mean {' or '.join(f'{names[n].host}:{n}' for n in near)}?"
    if names:
        return (
            f"there are {_abbreviate_names([f'{container.host}:{container.name}' for container in listed])}"
        )
    return "no host has any container: start one with `docker run`"


def _abbreviate_names(names: Sequence[str]) -> str:
    """Join the first few names and count the rest, as in ``a, b and 3 more``."""
    more = f" and {len(names) - MAX_NAMES_SHOWN} more" if len(names) > MAX_NAMES_SHOWN else ""
    return ", ".join(names[:MAX_NAMES_SHOWN]) + more


@frozen
class Replica:
    """One of the running containers that answer to a name on a network. ``project`` is its Compose
    project, or "" for none."""

    host: str
    container: str
    network: str
    address: str
    project: str = ""

    @property
    def word(self) -> str:
        """The container as it is written on the command line: HOST:NAME."""
        return f"{self.host}:{self.container}"

    def __str__(self) -> str:
        project = f", project {self.project}" if self.project else ""
        return f"{self.container} on {self.host} ({self.address}{project})"


@frozen
class ResolvedAlias:
    """A network alias, with the containers that have it.

    - ``backends``: the containers that have the alias on one of the client container's networks. The trace
      follows the first.
    - ``resolved``: the addresses that the client's DNS gives for the alias; None if the DNS could not be
      asked.
    """

    name: str
    backends: tuple[Replica, ...]
    resolved: frozenset[str] | None = None

    @property
    def ok(self) -> bool:
        """Whether the client's DNS resolves the alias to the traced container. Also true if the DNS could not
        be asked."""
        return self.resolved is None or self.backends[0].address in self.resolved

    @property
    def projects(self) -> frozenset[str]:
        """The Compose projects of the containers that have the alias."""
        return frozenset(backend.project for backend in self.backends)


def resolve_compose_service(session: Session, reference: str) -> str:
    """Return HOST:NAME of the only container of a Compose service, or "" if there is no such service. Raises
    `UsageError` if the service has several containers."""
    host, _, name = reference.rpartition(":")
    running = _list_running_attachments(session, [host] if host else session.fleet.names)
    candidates = sorted(
        {
            f"{host_name}:{attachment.container}"
            for host_name, attachments in running.items()
            for attachment in attachments
            if attachment.service == name
        }
    )
    if name and len(candidates) > 1:
        raise UsageError(
            f"'{to_safe_line(reference, 60)}' is a service with several containers: "
            f"{format_sorted_names(candidates)}",
            hint=f"say which one you mean, as in {candidates[0]}",
        )
    return candidates[0] if name and candidates else ""


def find_alias(
    session: Session, client: ContainerFact, reference: str, network: str = ""
) -> ResolvedAlias | None:
    """Find the containers that have the DNS name ``reference`` on the networks of ``client``, or only on
    ``network``, and resolve that name from the client.

    Return None if no container has it. ``HOST:NAME`` leaves out the containers of other hosts.
    """
    name = reference.rpartition(":")[2]
    backends = list_alias_replicas(session, client, reference, network)
    if not backends:
        return None
    client_netns = Netns(client.host, client.sandbox)
    response = send_probes(session, {client_netns: SynRequest((name,))}, {}).by_spot[client_netns]
    return rank_replicas(ResolvedAlias(name, tuple(backends), response.names.get(name)), client)


def list_alias_replicas(
    session: Session, client: ContainerFact, reference: str, network: str = ""
) -> list[Replica]:
    """Return the running containers that have the DNS name ``reference`` on the networks of ``client``, or
    only on ``network``. ``HOST:NAME`` searches only that host."""
    host, _, name = reference.rpartition(":")
    reachable = _list_reachable_attachments(session, client, network, [host] if host else session.fleet.names)

    def find_replicas_on_host(host_name: str) -> list[Replica]:
        """Return one host's containers that have the wanted DNS name on a network of the client."""
        with_dns = [attachment for attachment in reachable[host_name] if attachment.has_dns]
        aliases = inspect_aliases(session.hosts[host_name].engine, with_dns)
        return [_to_replica(host_name, one) for one in with_dns if name.lower() in one.names(aliases)]

    found = session.each(reachable, find_replicas_on_host).all()
    return [backend for host_backends in found.values() for backend in host_backends]


def list_peers(session: Session, client: ContainerFact, network: str = "") -> list[Replica]:
    """Return the running containers on the networks of ``client``, or only on ``network``."""
    reachable = _list_reachable_attachments(session, client, network, session.fleet.names)
    return [_to_replica(host, one) for host, attachments in reachable.items() for one in attachments]


def _to_replica(host: str, attachment: Attachment) -> Replica:
    return Replica(
        host, attachment.container, attachment.network_name, attachment.address, attachment.project
    )


def _list_reachable_attachments(
    session: Session, client: ContainerFact, network: str, hosts: Collection[str]
) -> Mapping[str, list[Attachment]]:
    """Return each host's running attachments to the networks of ``client``, or only to ``network``."""
    network_ids = {e.network: e.network_id for e in client.endpoints if network in ("", e.network)}
    running = _list_running_attachments(session, hosts)
    identify = cache(partial(identify_host_network, session))

    def is_on_client_network(host_name: str, attachment: Attachment) -> bool:
        if attachment.network in network_ids.values():
            return True
        client_id = network_ids.get(attachment.network_name)
        return client_id is not None and identify(client.host, client_id) == identify(
            host_name, attachment.network
        )

    return session.each(
        running, lambda host: [one for one in running[host] if is_on_client_network(host, one)]
    ).all()


def identify_host_network(session: Session, host: str, network_id: str) -> str:
    """Return an identifier for a host's network that is the same on all hosts, or its Docker ID if the
    network is gone.

    Docker's IDs can't be compared, because a routed network is a separate bridge network on each host.
    """
    raw = call_ignoring_404(session.hosts[host].engine.network, network_id) if network_id else None
    if not raw:
        return network_id
    network = parse_network(raw)
    return find_data_path(network).identify_network(network)


def rank_replicas(alias: ResolvedAlias, client: ContainerFact) -> ResolvedAlias:
    """Return the alias with its containers sorted so that the best one to trace is first: preferably one that
    the client's DNS returns, on another host."""

    def make_sort_key(backend: Replica) -> tuple[bool, bool, bool, str]:
        """Sort the client itself last. Otherwise prefer containers that its DNS returns, then those on other
        hosts."""
        is_local = backend.host == client.host
        is_client = is_local and backend.container == client.name
        return is_client, backend.address not in (alias.resolved or ()), is_local, backend.word

    # A container that shares several networks with the client counts once.
    unique: dict[str, Replica] = {}
    for backend in sorted(alias.backends, key=make_sort_key):
        unique.setdefault(backend.word, backend)
    return replace(alias, backends=tuple(unique.values()))


def _list_running_attachments(session: Session, hosts: Collection[str]) -> dict[str, Sequence[Attachment]]:
    """Return each host's running containers, with one entry per network. Hosts that don't answer are left
    out, because the earlier search for containers has reported them."""
    listed = session.each(
        [host for host in hosts if host in session.fleet.names],
        lambda host: list_attachments(session.hosts[host].engine),
    )
    return {
        host: [attachment for attachment in attachments if attachment.running]
        for host, attachments in listed.values.items()
    }
