"""Networks and endpoints of one host, from its engine's list, or else from its containers. Pure."""

from __future__ import annotations

import re

from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED, VNIS_OPTION
from overweave.remote.facts import namespaces
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.namespaces import Namespace
from overweave.remote.facts.networks import HostNetworks, NetworkEndpoint

UNKNOWN = ""
"""Driver and scope of a network that its engine does not list."""
RESERVED = {"bridge": "bridge", "host": "host", "none": "null"}
"""Drivers of the networks with reserved names."""


@frozen
class Attached:
    """An endpoint on a host, as its network or its container lists it. ``container`` is None for the engine's
    own sandboxes, and for endpoints that belong to nobody. Those have the ``holder`` ""."""

    plug: NetworkEndpoint
    container: ContainerFact | None
    holder: str


@frozen
class Record:
    """``attached`` are the network's endpoints on this host, ``foreign`` those elsewhere. ``without`` has a
    fault for each running container that lacks its endpoint; ``waiting`` are stopped containers."""

    fact: NetworkFact
    listed: bool
    space: Namespace | None
    attached: tuple[Attached, ...]
    foreign: tuple[NetworkEndpoint, ...]
    without: tuple[str, ...]
    waiting: tuple[str, ...]

    @property
    def vnis(self) -> tuple[int, ...]:
        """Those that the engine shows, and those of the vxlan devices."""
        shown = re.findall(r"\d{1,8}", self.fact.options.get(VNIS_OPTION, ""), re.A)
        devices = self.space.vxlans() if self.space else ()
        return tuple(dict.fromkeys([*map(int, shown), *(v.vni for v in devices)]))

    @property
    def flags(self) -> tuple[str, ...]:
        fact = self.fact
        words = {
            "internal": fact.internal,
            "attachable": fact.attachable,
            "encrypted": ENCRYPTED in fact.options,
            "ingress": fact.ingress,
        }
        return tuple(word for word, is_set in words.items() if is_set)

    @property
    def wrong(self) -> tuple[str, ...]:
        """Faults that show in the engine's own lists."""
        return (*(describe_stale(one.plug) for one in self.attached if not one.holder), *self.without)


def describe_stale(plug: NetworkEndpoint) -> str:
    return f"endpoint {plug.id[:12]} ({plug.name}): no container has it"


def records_of(host: HostNetworks) -> tuple[Record, ...]:
    """All networks of a host: those that its engine lists, and others that its containers are on."""
    containers = host.containers or ()
    facts = {n.fact.id: (n.fact, True, n.plugs) for n in host.networks or ()}
    for container in containers:
        for endpoint in container.endpoints:
            if endpoint.network_id and endpoint.network_id not in facts:
                facts[endpoint.network_id] = _unlisted(host, endpoint.network, endpoint.network_id), False, ()
    return tuple(_record(host, fact, plugs, listed=listed) for fact, listed, plugs in facts.values())


def _unlisted(host: HostNetworks, name: str, id: str) -> NetworkFact:
    """A network with a namespace of its own is an overlay, even if its engine does not list it now."""
    overlay = namespaces.newest(host.namespaces, id) is not None
    driver = "overlay" if overlay else RESERVED.get(name, UNKNOWN)
    return NetworkFact(id, name, driver, "local" if name in RESERVED else UNKNOWN, (), {})


def _record(
    host: HostNetworks, fact: NetworkFact, plugs: tuple[NetworkEndpoint, ...], *, listed: bool
) -> Record:
    by_id = {c.id: c for c in host.containers or ()}
    by_endpoint: dict[str, Attached] = {}
    without: list[str] = []
    waiting: list[str] = []
    for container in by_id.values():
        if container.shares:
            continue
        for endpoint in container.endpoints:
            # A container that never started has only the network's name.
            if endpoint.network_id != fact.id and (endpoint.network_id or endpoint.network != fact.name):
                continue
            if endpoint.id:
                address = f"{endpoint.address}/{endpoint.prefix}" if endpoint.address else ""
                plug = NetworkEndpoint(endpoint.id, container.name, container.id, address, endpoint.mac)
                by_endpoint[endpoint.id] = Attached(plug, container, container.name)
            else:
                # A container that restarts over and over counts as running, but has no process in between.
                (without if container.pid else waiting).append(container.name)
    foreign = []
    for plug in plugs:
        if plug.id in by_endpoint:
            continue
        if plug.holder:
            holder = by_id.get(plug.holder)
            by_endpoint[plug.id] = Attached(plug, holder, holder.name if holder else plug.holder)
        elif fact.scope == "local":
            by_endpoint[plug.id] = Attached(plug, None, "")
        else:
            foreign.append(plug)
    return Record(
        fact=fact,
        listed=listed,
        space=namespaces.newest(host.namespaces, fact.id) if fact.driver == "overlay" else None,
        attached=tuple(sorted(by_endpoint.values(), key=lambda a: (a.holder, a.plug.name, a.plug.id))),
        foreign=tuple(foreign),
        without=tuple(f"{name} runs and has no endpoint on {fact.name}" for name in sorted(without)),
        waiting=tuple(sorted(waiting)),
    )
