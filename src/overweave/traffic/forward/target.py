"""Finds the running container that a name means on a network, as often as it changes."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from overweave.checks.probing.syn_verdicts import format_sorted_names
from overweave.core.command import query_script
from overweave.core.errors import Refused, UsageError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.docker.attachments import Attachment, inspect_aliases, list_attachments
from overweave.remote.facts.docker.containers import inspect_container, list_host_containers
from overweave.remote.facts.swarm.contents import gather_contents
from overweave.traffic.trace.find_container import Replica, choose_container, identify_host_network

WOULD_START_ENGINE_QUERY = query_script(
    "systemctl --quiet is-active docker.socket && ! systemctl --quiet is-active docker.service"
)
"""A query that succeeds if the engine is stopped, and systemd would start it for whoever connects to its
socket."""
Attachments = Mapping[str, Sequence[Attachment]]
"""Attachments by host."""


@frozen
class ForwardTarget:
    """The container name and TCP port to forward local connections to.

    - ``host``: the host on which the container must run; "" for any.
    - ``project``: the Compose project or swarm service to which it must belong; None for any.
    - ``network``: the network on which it must be; "" for the main one, else one of its Compose project.
    """

    name: str
    port: int
    host: str = ""
    project: str | None = None
    network: str = ""

    @property
    def word(self) -> str:
        """The target as it is written on the command line: NAME or HOST:NAME."""
        return f"{self.host}:{self.name}" if self.host else self.name


def parse_target(text: str) -> ForwardTarget:
    """Parse NAME:PORT or HOST:NAME:PORT. Raises `UsageError` for any other text."""
    match = re.fullmatch(r"(?:(\S+):)?([\w.-]+):([0-9]{1,5})(?:/tcp)?", text, re.ASCII)
    if not match or not 0 < int(match[3]) < 1 << 16:
        raise UsageError(
            f"'{to_safe_line(text, 60)}' is not a container with a TCP port",
            hint="give NAME:PORT or HOST:NAME:PORT, as in web:80",
        )
    return ForwardTarget(match[2], int(match[3]), match[1] or "")


def find_replicas(session: Session, target: ForwardTarget) -> list[Replica]:
    """Return the running containers that have the target's name on its network: as their own name, else as
    their service's, else as an alias.

    Hosts that don't answer are left out. Raises `UsageError` if the containers are not replicas of one
    service.
    """
    return _select_replicas(session, target, _list_running_attachments(session, target))


def _select_replicas(session: Session, target: ForwardTarget, running: Attachments) -> list[Replica]:
    """Return what `find_replicas` does, from the attachments that the hosts have listed."""
    network, name = _get_network(session, target), target.name.lower()
    attachments_by_host = {
        host: [attachment for attachment in attachments if attachment.network_name == network]
        for host, attachments in running.items()
    }

    def select_matching(predicate: Callable[[str, Attachment], bool]) -> list[tuple[str, Attachment]]:
        """Return (host, container) for the containers that satisfy ``predicate``, within the target's Compose
        project or swarm service if it has one."""
        candidates = (
            (host, attachment) for host in attachments_by_host for attachment in attachments_by_host[host]
        )
        return [
            (host, attachment)
            for host, attachment in candidates
            if target.project in (None, _get_replica_group(attachment)) and predicate(host, attachment)
        ]

    def select_by_alias() -> list[tuple[str, Attachment]]:
        """Return (host, container) for the containers that have the target's name as a network alias. If
        none has, return the tasks of swarm services with that alias."""
        aliases_by_host = session.each(
            attachments_by_host,
            lambda host: inspect_aliases(session.hosts[host].engine, attachments_by_host[host]),
        ).values
        if found := select_matching(
            lambda host, attachment: name in attachment.names(aliases_by_host.get(host, {}))
        ):
            return found
        services = _find_services_by_alias(session, name, attachments_by_host)
        return select_matching(
            lambda _, attachment: (attachment.swarm_service, attachment.network) in services
        )

    named = select_matching(lambda _, attachment: attachment.container.lower() == name)
    found = (
        named
        or select_matching(
            lambda _, attachment: name in (attachment.service.lower(), attachment.swarm_service.lower())
        )
        or select_by_alias()
    )
    backends = [
        Replica(host, attachment.container, network, attachment.address, _get_replica_group(attachment))
        for host, attachment in found
    ]
    backends.sort(key=lambda backend: backend.word)
    if (
        len(named) > 1
        or len({_get_replica_group(attachment) for _, attachment in found}) > 1
        or _are_on_separate_networks(session, found)
    ):
        raise UsageError(
            f"'{target.word}' is ambiguous: {format_sorted_names([backend.word for backend in backends])}",
            hint=f"say which one you mean, as in {backends[0].word}:{target.port}",
        )
    return backends


def _get_network(session: Session, target: ForwardTarget) -> str:
    return target.network or session.fleet.network.name


def _list_running_attachments(session: Session, target: ForwardTarget) -> Attachments:
    """Return the attachments of the running containers on the target's hosts, without starting a stopped
    engine."""

    def list_host_attachments(host: str) -> list[Attachment]:
        listed = list_attachments(session.hosts[host].engine) if _can_query_engine(session, host) else ()
        return [attachment for attachment in listed if attachment.running]

    hosts = [host for host in session.hosts if target.host in ("", host)]
    return session.each(hosts, list_host_attachments).values


def _find_project_network(target: ForwardTarget, running: Attachments) -> str:
    """Return a network of the Compose service or container that has the target's name; "" if there is none.
    Raises `UsageError` if several projects have the name."""
    networks = group_by_key(
        (attachment.project, attachment.network_name)
        for attachments in running.values()
        for attachment in attachments
        if attachment.project and attachment.has_dns and target.name.lower() in attachment.names({})
    )
    choices = sorted(map(min, networks.values()))
    if len({*choices}) > 1:
        raise UsageError(
            f"'{target.word}' is ambiguous: the projects {format_sorted_names([*networks])} have it",
            hint=f"add --network {' or '.join(choices)}",
        )
    return choices[0] if choices else ""


def _are_on_separate_networks(session: Session, found: Sequence[tuple[str, Attachment]]) -> bool:
    """Return whether the containers are on different networks with the same name. The per-host bridges of a
    routed network count as one network, although each has its own ID."""
    hosts = {attachment.network: host for host, attachment in found}
    identifiers = (identify_host_network(session, host, id_) for id_, host in hosts.items())
    return len(hosts) > 1 and len(set(identifiers)) > 1


def resolve_initial_target(session: Session, target: ForwardTarget) -> tuple[ForwardTarget, list[Replica]]:
    """Find the running containers to forward to, or raise an error that says why there is none.

    Return them with a copy of the target that limits later searches to their network, and to their Compose
    project or swarm service.
    """
    running = _list_running_attachments(session, target)
    backends = _select_replicas(session, target, running)
    if not backends and not target.network and (network := _find_project_network(target, running)):
        target = replace(target, network=network)
        backends = _select_replicas(session, target, running)
    if backends:
        return replace(target, project=backends[0].project), backends
    may_ask = session.each(session.hosts, lambda host: _can_query_engine(session, host)).all()
    hosts = [host for host in may_ask if may_ask[host]]
    listed = session.each(hosts, lambda host: list_host_containers(session.hosts[host].engine, host))
    unavailable = {host: "its engine does not run" for host in session.hosts if host not in hosts}
    unavailable |= {host: error.message for host, error in listed.errors.items()}
    unavailable |= (
        {host: why for host, why, _ in session.not_asked.list_reasons()} if session.not_asked else {}
    )
    chosen = choose_container(
        target.word,
        [entry for host_containers in listed.values.values() for entry in host_containers],
        unavailable,
    )
    if not chosen.running:
        hint = f"`docker start {chosen.name}` there"
        raise Refused(f"container {chosen.name} does not run", host=chosen.host, hint=hint)
    if chosen.name != target.name:
        return resolve_initial_target(session, replace(target, name=chosen.name, host=chosen.host))
    container = inspect_container(session.hosts[chosen.host].engine, chosen.host, chosen.id)
    networks = [endpoint.network for endpoint in container.endpoints]
    message = f"container {chosen.name} is not on network {_get_network(session, target)}"
    if container.shares:
        hint = f"it uses the network of {container.shares}: give {container.shares}:{target.port}"
    else:
        hint = (
            f"add --network {' or '.join(networks)}" if networks else "`docker network connect` attaches it"
        )
    raise Refused(message, host=chosen.host, hint=hint)


def _can_query_engine(session: Session, host: str) -> bool:
    """Return whether the engine can be queried without starting it through socket activation."""
    return not session.hosts[host].ask(WOULD_START_ENGINE_QUERY)[0].ok


def _get_replica_group(attachment: Attachment) -> str:
    """Return a container's swarm service, else its Compose project."""
    # A task inherits the labels of an image that Compose has built.
    return attachment.swarm_service or attachment.project


def _find_services_by_alias(
    session: Session, alias: str, attachments_by_host: Attachments
) -> set[tuple[str, str]]:
    """Return (service name, network id) for the swarm services with this alias. Only managers know them."""
    if not any(item.swarm_service for host_result in attachments_by_host.values() for item in host_result):
        return set()
    answers = session.each(
        session.hosts,
        lambda host: (
            gather_contents(session.hosts[host].engine) if _can_query_engine(session, host) else None
        ),
    )
    services = (
        service for host_result in answers.values.values() if host_result for service in host_result.services
    )
    return {
        (item.name, network) for item in services for network, name in item.aliases if name.lower() == alias
    }
