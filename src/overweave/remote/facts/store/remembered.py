"""Reads what a host itself knows about the overlays of its containers. Nothing else is left if the store has
lost its data.

The engine has no copy of the store, and with an empty store it lists no overlays. But it remembers the
endpoint of each running container, and the overlay's namespace has the subnets, VNIs and MTU (measured on
20.10.5).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

from overweave.core.command import query_script
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import PROBE_LABEL, SPEC_LABEL, VXLAN_PORT
from overweave.core.protocols import Json, Reader, unless_gone
from overweave.remote.facts import attachments, namespaces
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.machine import root_of
from overweave.remote.facts.namespaces import Namespace
from overweave.remote.facts.parsing import nested, reading_answer, text, text_at, text_map, texts

ID = re.compile(r"[0-9a-f]{64}")
CREATED = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z")
ANONYMOUS = (
    'cd "$1/containers" && grep -l \'"IsAnonymousEndpoint":true\' -- */config.v2.json | cut -d/ -f1; true'
)
"""Lists the ids of containers that were created without a name. The engine's API does not say this, and their
peers can't resolve the name that they got."""
OUTSIDE = "grep -ao 'gateway_[0-9a-f]\\{12\\}' \"$1/network/files/local-kv.db\" | sort -u; true"
"""Lists the sandboxes that have egress from their overlays, by the beginning of their ids. It reads the
engine's own file, because the engine may not answer about networks while its store is down."""


@frozen
class Joined:
    """The connection of a running container to an overlay.

    - ``created`` is a time such as ``2026-11-22T02:02:44.648Z``.
    - ``ours``: Overweave created the container.
    - ``outside``: it has egress, which a container that is only on internal networks lacks.
    - ``networks`` is the number of its networks.
    """

    host: str
    container: str
    network: str
    network_name: str
    endpoint: str
    sandbox: str
    address: str
    mac: str
    aliases: tuple[str, ...] = ()
    anonymous: bool = False
    created: str = ""
    ours: bool = False
    outside: bool = True
    networks: int = 1

    def __str__(self) -> str:
        return f"{self.container} on {self.host}"


@frozen
class Segment:
    """A subnet of an overlay on a host. ``gateway`` is an address without a prefix length. ``mtu`` is that of
    the vxlan device in bytes."""

    subnet: IPv4Network
    gateway: str
    vni: int
    mtu: int


@frozen
class Remembered:
    """``segments`` has those of each overlay by the network's id."""

    joined: tuple[Joined, ...] = ()
    segments: Mapping[str, tuple[Segment, ...]] = field(default_factory=dict)


def gather_remembered(reader: Reader, host: HostFacts) -> Remembered:
    """The result is empty if the engine does not run or is in a swarm. Raises `EngineError`, and
    `OverweaveError` if an answer makes no sense or the namespaces can't be read."""
    if not isinstance(host.engine, Engine) or not host.engine.running or host.engine.swarm:
        return Remembered()
    wanted = namespaces.ask("", namespaces.OVERLAYS)
    root = root_of(host)
    listing, anonymous, outside = reader.ask(
        wanted.query, query_script(ANONYMOUS, root), query_script(OUTSIDE, root)
    )
    spaces = namespaces.all_of_host(listing, wanted.mark, reader.host.name)
    problem, commands = "the engine's containers make no sense", "`docker ps -a` and `docker inspect`"
    with reading_answer(problem, commands, OverweaveError, host=reader.host.name):
        running = [a for a in attachments.parse_attachments(reader.engine.containers()) if a.running]
        on = {a.network for a in running if a.endpoint}
        overlays = {id_: subnets for id_ in sorted(on) if (subnets := tuple(segments(spaces, id_)))}
        joined = tuple(
            member
            for name in sorted({a.container for a in running if a.network in overlays})
            if (container := unless_gone(reader.engine.container, name)) is not None
            for member in parse_places(
                container,
                reader.host.name,
                overlays,
                anonymous=frozenset(anonymous.stdout.split()),
                outside=frozenset(outside.stdout.split()),
            )
        )
    return Remembered(joined, overlays)


def parse_places(
    raw: Json,
    host: str,
    overlays: Iterable[str],
    *,
    anonymous: frozenset[str] = frozenset(),
    outside: frozenset[str] = frozenset(),
) -> Iterator[Joined]:
    """The connections of a container to ``overlays``, which are ids. ``raw`` is the engine's answer about the
    container. ``anonymous`` and ``outside`` are the lines from `ANONYMOUS` and `OUTSIDE`. Raises
    `ValueError`, or an error like it, if the answer makes no sense."""
    id_ = _id(raw["Id"])
    labels = text_map(nested(raw, "Config", "Labels"))
    sandbox = text_at(raw["NetworkSettings"], "SandboxID")
    networks = raw["NetworkSettings"].get("Networks") or {}
    for name, endpoint in networks.items():
        if not endpoint.get("EndpointID") or text(endpoint["NetworkID"]) not in overlays:
            continue
        yield Joined(
            host=host,
            container=text(raw["Name"]).lstrip("/"),
            network=_id(endpoint["NetworkID"]),
            network_name=text(name),
            endpoint=_id(endpoint["EndpointID"]),
            # A container that shares the network of another one has no endpoint of its own.
            sandbox=_id(sandbox),
            address=str(IPv4Address(text(endpoint["IPAddress"]))),
            mac=text_at(endpoint, "MacAddress").lower(),
            aliases=texts(endpoint.get("Aliases")),
            anonymous=id_ in anonymous,
            created=created if CREATED.fullmatch(created := text_at(raw, "Created")) else "",
            ours=bool({PROBE_LABEL, SPEC_LABEL} & labels.keys()),
            outside=f"gateway_{sandbox[:12]}" in outside,
            networks=len(networks),
        )


def segments(spaces: Mapping[str, Namespace], network: str) -> Iterator[Segment]:
    """The subnets of an overlay, by its id. They are those with a vxlan device in its newest namespace."""
    if (space := namespaces.newest(spaces, network)) is None:
        return
    for link in space.vxlans():
        bridge = space.link(link.master)
        for address in bridge.addresses if bridge else ():
            ipv4_interface = IPv4Interface(address)
            if link.vni and link.port in (0, VXLAN_PORT):
                yield Segment(ipv4_interface.network, str(ipv4_interface.ip), link.vni, link.mtu)


def _id(value: object) -> str:
    """Raises `ValueError` if this is no id from an engine, because it becomes part of a key."""
    id_ = text(value)
    if not ID.fullmatch(id_):
        raise ValueError(f"{id_!r:.80} is no id")
    return id_
