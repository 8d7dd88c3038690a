"""Finds the container that somebody means: by its name, its id, an alias, or its service in Compose."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.overlay.syn_probes import Netns, Request, send_probes
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts.attachments import Attachment, inspect_aliases, list_attachments
from overweave.remote.facts.containers import ContainerFact, Listed

MANY = 8
"""How many containers an error names."""


def matches(word: str, listed: Sequence[Listed]) -> list[Listed]:
    """The containers with this name, or else those whose id begins so."""
    host, _, name = word.rpartition(":")
    among = [container for container in listed if not host or container.host == host]
    named = [container for container in among if container.name == name]
    is_id = re.fullmatch(r"[0-9a-f]{4,64}", name)
    return named or [container for container in among if is_id and container.id.startswith(name)]


def choose(word: str, listed: Sequence[Listed], silent: Mapping[str, str]) -> Listed:
    """The container with this name, or whose id begins so. ``HOST:NAME`` chooses between equal names.

    ``silent`` says why a host's containers are unknown. Raises `UsageError`.
    """
    host, _, name = word.rpartition(":")
    among = [container for container in listed if not host or container.host == host]
    matching = matches(word, listed)
    if len(matching) == 1:
        return matching[0]
    if matching:
        names = [f"{container.host}:{container.name}" for container in matching]
        raise UsageError(
            f"'{one_line(word, 60)}' is ambiguous: {_some(names)}",
            hint=f"say which one you mean, as in {names[0]}",
        )
    hosts = {container.host for container in listed} | set(silent)
    if host and host not in hosts:
        raise UsageError(
            f"'{one_line(word, 60)}': there is no host {one_line(host, 60)} here",
            hint=f"give a port as in `{one_line(host, 60)} --port {one_line(name, 60)}`"
            if name.isdigit()
            else f"the hosts are {_some(sorted(hosts))}",
        )
    where = f" on {host}" if host else ""
    unknown = "".join(f"; {name} was not asked: {why}" for name, why in silent.items() if host in ("", name))
    raise UsageError(
        f"there is no container '{one_line(name, 60)}'{where}{unknown}", hint=_nearest(name, among or listed)
    )


def _nearest(name: str, listed: Sequence[Listed]) -> str:
    names = {container.name: container for container in listed}
    near = difflib.get_close_matches(name, names, n=3, cutoff=0.5)
    if near:
        return f"did you mean {' or '.join(f'{names[n].host}:{n}' for n in near)}?"
    if names:
        return f"there are {_some([f'{container.host}:{container.name}' for container in listed])}"
    return "no host has any container: start one with `docker run`"


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - MANY} more" if len(names) > MANY else ""
    return ", ".join(names[:MANY]) + more


@frozen
class Backend:
    """A running container on a network. ``project`` is that of Compose, "" for none."""

    host: str
    container: str
    network: str
    address: str
    project: str = ""

    @property
    def word(self) -> str:
        """How to name it on the command line."""
        return f"{self.host}:{self.container}"

    def __str__(self) -> str:
        project = f", project {self.project}" if self.project else ""
        return f"{self.container} on {self.host} ({self.address}{project})"


@frozen
class Alias:
    """``backends`` have the name on a network of the client; the trace follows the first. ``resolved`` are
    the addresses that the client's DNS gives for it, None if it could not be asked."""

    name: str
    backends: tuple[Backend, ...]
    resolved: frozenset[str] | None = None

    @property
    def ok(self) -> bool:
        """Whether the client would find the container that the trace follows."""
        return self.resolved is None or self.backends[0].address in self.resolved

    @property
    def projects(self) -> frozenset[str]:
        return frozenset(backend.project for backend in self.backends)


def by_service(session: Session, word: str) -> str:
    """HOST:NAME of the one container of a Compose service; "" if there is no such service. Raises
    `UsageError` if it has several."""
    host, _, name = word.rpartition(":")
    running = _running(session, [host] if host else session.fleet.names)
    words = sorted(
        {f"{at}:{one.container}" for at, its in running.items() for one in its if one.service == name}
    )
    if name and len(words) > 1:
        raise UsageError(
            f"'{one_line(word, 60)}' is a service with several containers: {some(words)}",
            hint=f"say which one you mean, as in {words[0]}",
        )
    return words[0] if name and words else ""


def find_alias(session: Session, client: ContainerFact, word: str, network: str = "") -> Alias | None:
    """The containers that have a name on the networks of ``client``, or on one of them; None if none has.
    ``HOST:NAME`` leaves out those of other hosts."""
    host, _, name = word.rpartition(":")
    networks = {e.network_id for e in client.endpoints if network in ("", e.network)}
    running = _running(session, [host] if host else session.fleet.names)

    def backends_on(at: str) -> list[Backend]:
        near = [one for one in running[at] if one.network in networks and one.has_dns]
        aliases = inspect_aliases(session.hosts[at].engine, near)
        named = (one for one in near if name.lower() in one.names(aliases))
        return [Backend(at, one.container, one.network_name, one.address, one.project) for one in named]

    found = session.each(running, backends_on).all()
    backends = [backend for its in found.values() for backend in its]
    if not backends:
        return None
    spot = Netns(client.host, client.sandbox)
    response = send_probes(session, {spot: Request((name,))}, {}).by_spot[spot]
    return in_order(Alias(name, tuple(backends), response.names.get(name)), client)


def in_order(alias: Alias, client: ContainerFact) -> Alias:
    """With the backend first whose path says the most: one that the client really gets, on another host."""

    def rank(backend: Backend) -> tuple[bool, bool, bool, str]:
        local = backend.host == client.host
        itself = local and backend.container == client.name
        return itself, backend.address not in (alias.resolved or ()), local, backend.word

    # A container that shares several networks with the client counts once.
    once: dict[str, Backend] = {}
    for backend in sorted(alias.backends, key=rank):
        once.setdefault(backend.word, backend)
    return replace(alias, backends=tuple(once.values()))


def _running(session: Session, hosts: Collection[str]) -> dict[str, Sequence[Attachment]]:
    """Hosts that don't answer are left out: the listing of the containers has reported them."""
    listed = session.each(
        [host for host in hosts if host in session.fleet.names],
        lambda host: list_attachments(session.hosts[host].engine),
    )
    return {host: [one for one in its if one.running] for host, its in listed.values.items()}
