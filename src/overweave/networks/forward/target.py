"""Finds the running container that a name means on a network, as often as it changes."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from overweave.core.command import query_script
from overweave.core.errors import Refused, UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.networks.trace.find_container import Backend, choose
from overweave.overlay.interface.lookup import (
    find_data_path,
)
from overweave.overlay.session import Session
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts.attachments import Attachment, inspect_aliases, list_attachments
from overweave.remote.facts.containers import inspect, listing
from overweave.remote.facts.engine import parse_network
from overweave.remote.facts.swarm.contents import gather_contents

WOULD_START = query_script(
    "systemctl --quiet is-active docker.socket && ! systemctl --quiet is-active docker.service"
)
"""systemd starts a stopped engine for whoever connects to its socket."""


@frozen
class Target:
    """``host`` is "" for any. ``project`` is that of Compose or the swarm's service, None for any."""

    name: str
    port: int
    host: str = ""
    project: str | None = None

    @property
    def word(self) -> str:
        return f"{self.host}:{self.name}" if self.host else self.name


def parse_target(text: str) -> Target:
    """Raises `UsageError`."""
    match = re.fullmatch(r"(?:(\S+):)?([\w.-]+):([0-9]{1,5})(?:/tcp)?", text, re.ASCII)
    if not match or not 0 < int(match[3]) < 1 << 16:
        raise UsageError(
            f"'{one_line(text, 60)}' is not a container with a TCP port",
            hint="give NAME:PORT or HOST:NAME:PORT, as in web:80",
        )
    return Target(match[2], int(match[3]), match[1] or "")


def find(session: Session, target: Target) -> list[Backend]:
    """The replicas that have the name on the fleet's network: as their own, else as that of their service,
    else as an alias. Hosts that don't answer are left out. Raises `UsageError` if they are not replicas."""
    network, name = session.fleet.network.name, target.name.lower()

    def attached(host: str) -> list[Attachment]:
        listed = list_attachments(session.hosts[host].engine) if _may_ask(session, host) else ()
        return [one for one in listed if one.running and one.network_name == network]

    near = session.each([host for host in session.hosts if target.host in ("", host)], attached).values

    def having(has: Callable[[str, Attachment], bool]) -> list[tuple[str, Attachment]]:
        every = ((host, one) for host in near for one in near[host])
        return [
            (host, one) for host, one in every if target.project in (None, _project(one)) and has(host, one)
        ]

    def by_alias() -> list[tuple[str, Attachment]]:
        known = session.each(
            near, lambda host: inspect_aliases(session.hosts[host].engine, near[host])
        ).values
        if found := having(lambda host, one: name in one.names(known.get(host, {}))):
            return found
        services = _services_called(session, name, near)
        return having(lambda _, one: (one.swarm_service, one.network) in services)

    named = having(lambda _, one: one.container.lower() == name)
    found = (
        named or having(lambda _, one: name in (one.service.lower(), one.swarm_service.lower())) or by_alias()
    )
    backends = [Backend(host, one.container, network, one.address, _project(one)) for host, one in found]
    backends.sort(key=lambda backend: backend.word)
    if len(named) > 1 or len({_project(one) for _, one in found}) > 1 or _are_apart(session, found):
        raise UsageError(
            f"'{target.word}' is ambiguous: {some([backend.word for backend in backends])}",
            hint=f"say which one you mean, as in {backends[0].word}:{target.port}",
        )
    return backends


def _are_apart(session: Session, found: Sequence[tuple[str, Attachment]]) -> bool:
    """Whether they are on different networks of one name."""
    hosts = {one.network: host for host, one in found}
    networks = (parse_network(session.hosts[host].engine.network(id_)) for id_, host in hosts.items())
    identifiers = (find_data_path(network).identify_network(network) for network in networks)
    return len(hosts) > 1 and len(set(identifiers)) > 1


def find_first(session: Session, target: Target) -> tuple[Target, list[Backend]]:
    """As `find`, with a target that stays in its project. Raises an error that says why there is none."""
    if backends := find(session, target):
        return replace(target, project=backends[0].project), backends
    may_ask = session.each(session.hosts, lambda host: _may_ask(session, host)).all()
    hosts = [host for host in may_ask if may_ask[host]]
    listed = session.each(hosts, lambda host: listing(session.hosts[host].engine, host))
    silent = {host: "its engine does not run" for host in session.hosts if host not in hosts}
    silent |= {host: error.message for host, error in listed.errors.items()}
    silent |= {host: why for host, why, _ in session.not_asked.lines()} if session.not_asked else {}
    chosen = choose(target.word, [one for its in listed.values.values() for one in its], silent)
    if not chosen.running:
        hint = f"`docker start {chosen.name}` there"
        raise Refused(f"container {chosen.name} does not run", host=chosen.host, hint=hint)
    if chosen.name != target.name:
        return find_first(session, replace(target, name=chosen.name, host=chosen.host))
    container = inspect(session.hosts[chosen.host].engine, chosen.host, chosen.id)
    networks = [endpoint.network for endpoint in container.endpoints]
    seen = f"container {chosen.name} is not on network {session.fleet.network.name}"
    if container.shares:
        hint = f"it uses the network of {container.shares}: give {container.shares}:{target.port}"
    else:
        hint = (
            f"add --network {' or '.join(networks)}" if networks else "`docker network connect` attaches it"
        )
    raise Refused(seen, host=chosen.host, hint=hint)


def _may_ask(session: Session, host: str) -> bool:
    return not session.hosts[host].ask(WOULD_START)[0].ok


def _project(one: Attachment) -> str:
    # A task inherits the labels of an image that Compose has built.
    return one.swarm_service or one.project


def _services_called(
    session: Session, alias: str, near: Mapping[str, Sequence[Attachment]]
) -> set[tuple[str, str]]:
    """The swarm's services with this alias, each with the network's id. Only managers know them."""
    if not any(one.swarm_service for its in near.values() for one in its):
        return set()
    answers = session.each(
        session.hosts,
        lambda host: gather_contents(session.hosts[host].engine) if _may_ask(session, host) else None,
    )
    services = (service for its in answers.values.values() if its for service in its.services)
    return {(one.name, network) for one in services for network, name in one.aliases if name.lower() == alias}
