"""Finds containers by the names that applications use: aliases, and services of Compose."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.parallel import each
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.overlay.syn_probes import Netns, Request, send_probes
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts.attachments import Attachment, inspect_aliases, list_attachments
from overweave.remote.facts.containers import ContainerFact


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

    found = each(running, backends_on, cancel=session.cancel).all()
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
    listed = each(
        [host for host in hosts if host in session.fleet.names],
        lambda host: list_attachments(session.hosts[host].engine),
        cancel=session.cancel,
    )
    return {host: [one for one in its if one.running] for host, its in listed.values.items()}
