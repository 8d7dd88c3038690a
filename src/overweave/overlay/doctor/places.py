"""Which container is where: what each engine says, joined with the store's endpoints."""

from __future__ import annotations

import re
from collections.abc import Mapping

from overweave.core.frozen import frozen
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import Endpoint, Records

NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
"""Names that an engine allows for a container. A record of the store may hold anything."""


@frozen
class Place:
    """A running container on an overlay. ``vtep`` is the address that its host advertises."""

    host: str
    vtep: str
    attachment: Attachment

    @property
    def key(self) -> tuple[str, str]:
        return self.attachment.network, self.attachment.address


@frozen
class Places:
    """``live`` are the running containers, by endpoint. ``stale`` are endpoints that no engine has any more;
    ``unseen`` those of engines that could not be asked, by the engine's address; ``starting`` those that an
    engine has but does not list yet. ``asked`` are the addresses of engines that listed their containers,
    ``others`` those of all other known engines."""

    live: Mapping[str, Place]
    stale: tuple[Endpoint, ...]
    unseen: Mapping[str, tuple[Endpoint, ...]]
    starting: tuple[Endpoint, ...] = ()
    others: frozenset[str] = frozenset()
    asked: frozenset[str] = frozenset()

    def on(self, network: str) -> tuple[Place, ...]:
        return tuple(place for place in self.live.values() if place.attachment.network == network)


def find(live: Live) -> Places:
    """A container's place is only what its own engine says. Without the store's records there are no
    places."""
    records = live.records
    if records is None:
        return Places({}, (), {})
    running = {
        attachment.endpoint: Place(host, live.vteps.get(host, ""), attachment)
        for host, live_host in live.hosts.items()
        for attachment in live_host.attachments or ()
        if attachment.running and attachment.endpoint and attachment.network in records.networks
    }
    asked = frozenset(
        live.vteps[host]
        for host, live_host in live.hosts.items()
        if live_host.attachments is not None and host in live.vteps
    )
    others = _maybe_alive(live, records) - asked
    inspected = {id_ for live_host in live.hosts.values() for id_ in live_host.inspected}
    stale, starting, unseen = list[Endpoint](), list[Endpoint](), dict[str, list[Endpoint]]()
    for endpoint in records.endpoints:
        if endpoint.id in running:
            continue
        # An endpoint without a locator may belong to any engine that was not asked.
        if endpoint.locator in others or (not endpoint.locator and others):
            unseen.setdefault(endpoint.locator, []).append(endpoint)
        else:
            (starting if endpoint.id in inspected else stale).append(endpoint)
    by_engine = {where: tuple(endpoints) for where, endpoints in unseen.items()}
    return Places(running, tuple(stale), by_engine, tuple(starting), others, asked)


def doubtful(live: Live) -> dict[str, frozenset[str]]:
    """The containers to ask each host's engine for by name, before their endpoints count as stale: an engine
    writes the endpoint first, and lists it only when the container runs."""
    by_host: dict[str, frozenset[str]] = {}
    for endpoint in find(live).stale:
        for host, live_host in live.hosts.items():
            if live_host.attachments is None or live.vteps.get(host) != endpoint.locator:
                continue
            # The endpoint keeps the name that its container had.
            unlisted = {
                a.container for a in live_host.attachments if a.network == endpoint.network and not a.endpoint
            }
            names = {name for name in (*unlisted, endpoint.name) if NAME.fullmatch(name)}
            by_host[host] = by_host.get(host, frozenset()) | names
    return by_host


def _maybe_alive(live: Live, records: Records) -> frozenset[str]:
    """The addresses of all engines that may still be there.

    Seconds after a host goes down, its registration expires and it leaves the store; then its peers give it
    up and it leaves the gossip. If an engine of the inventory does not say its address, any address of its
    host may be it.
    """
    registered = {node.rpartition(":")[0] for node in records.nodes}
    alive = {str(m.address) for view in live.facts.views.values() for m in view.members if m.alive}
    silent = {
        address.partition("/")[0]
        for host, live_host in live.hosts.items()
        if host not in live.vteps
        for link in (live_host.host.links if live_host.host else ())
        for address in (*link.addresses, *link.addresses6)
    }
    chosen = {address for host, address in live.chosen.items() if host not in live.vteps}
    return frozenset(registered | alive | silent | chosen | set(live.vteps.values()))
