"""Which container is where: what each engine says, joined with the store's endpoints."""

from __future__ import annotations

import re
from collections.abc import Mapping

from overweave.core.frozen import frozen
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import EndpointRecord, Records

CONTAINER_NAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
"""Names that an engine allows for a container. A record of the store may hold anything."""


@frozen
class ContainerPlace:
    """A running container on an overlay. ``vtep`` is the address that its host advertises."""

    host: str
    vtep: str
    attachment: Attachment

    @property
    def key(self) -> tuple[str, str]:
        """The network's id and the container's address on it."""
        return self.attachment.network, self.attachment.address


@frozen
class Places:
    """The locations of all containers and endpoints of the overlays.

    - ``live``: the running containers, by endpoint ID.
    - ``stale``: recorded endpoints that no engine has any more.
    - ``unseen``: the endpoints of engines that could not be asked, by the engine's address.
    - ``starting``: endpoints that an engine has but does not list yet.
    - ``asked``: the addresses of the engines that listed their containers.
    - ``others``: the addresses of all other known engines.
    """

    live: Mapping[str, ContainerPlace]
    stale: tuple[EndpointRecord, ...]
    unseen: Mapping[str, tuple[EndpointRecord, ...]]
    starting: tuple[EndpointRecord, ...] = ()
    others: frozenset[str] = frozenset()
    asked: frozenset[str] = frozenset()

    def list_on_network(self, network: str) -> tuple[ContainerPlace, ...]:
        """Return the running containers on the network with this id."""
        return tuple(place for place in self.live.values() if place.attachment.network == network)


def locate_containers(live: Live) -> Places:
    """Find the host of each running overlay container, and classify the cluster store's other endpoints as
    stale, starting or unverifiable. Only a container's own engine is trusted for its location. Without the
    store's records the result is empty."""
    records = live.records
    if records is None:
        return Places({}, (), {})
    running = {
        attachment.endpoint: ContainerPlace(host, live.vteps.get(host, ""), attachment)
        for host, live_host in live.hosts.items()
        for attachment in live_host.attachments or ()
        if attachment.running and attachment.endpoint and attachment.network in records.networks
    }
    asked = frozenset(
        live.vteps[host]
        for host, live_host in live.hosts.items()
        if live_host.attachments is not None and host in live.vteps
    )
    unasked_engines = _find_possibly_live_engines(live, records) - asked
    inspected = {id_ for live_host in live.hosts.values() for id_ in live_host.inspected}
    stale, starting, unseen = (
        list[EndpointRecord](),
        list[EndpointRecord](),
        dict[str, list[EndpointRecord]](),
    )
    for endpoint in records.endpoints:
        if endpoint.id in running:
            continue
        # An endpoint without a locator may belong to any engine that was not asked.
        if endpoint.locator in unasked_engines or (not endpoint.locator and unasked_engines):
            unseen.setdefault(endpoint.locator, []).append(endpoint)
        else:
            (starting if endpoint.id in inspected else stale).append(endpoint)
    by_engine = {engine_address: tuple(endpoints) for engine_address, endpoints in unseen.items()}
    return Places(running, tuple(stale), by_engine, tuple(starting), unasked_engines, asked)


def list_containers_to_inspect(live: Live) -> dict[str, frozenset[str]]:
    """Return, by host, the containers to inspect by name before their endpoints count as stale. An engine
    writes the endpoint first, and lists it only when the container runs."""
    by_host: dict[str, frozenset[str]] = {}
    for endpoint in locate_containers(live).stale:
        for host, live_host in live.hosts.items():
            if live_host.attachments is None or live.vteps.get(host) != endpoint.locator:
                continue
            # The endpoint keeps the name that its container had.
            unlisted = {
                a.container for a in live_host.attachments if a.network == endpoint.network and not a.endpoint
            }
            names = {name for name in (*unlisted, endpoint.name) if CONTAINER_NAME_PATTERN.fullmatch(name)}
            by_host[host] = by_host.get(host, frozenset()) | names
    return by_host


def _find_possibly_live_engines(live: Live, records: Records) -> frozenset[str]:
    """Return the addresses of all Docker engines that may still be alive: those of the inventory, those
    registered in the cluster store, and those alive in the gossip.

    A dead host's registration expires within seconds, and the gossip drops the host later. If an inventory
    host's engine reports no address, all addresses of that host are included.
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
