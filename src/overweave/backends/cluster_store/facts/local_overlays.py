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

from overweave.agent.model.docker_insides import CONTAINER_FILE, GATEWAY_ENDPOINT_PREFIX, NETWORK_DATABASE
from overweave.core.command import query_script
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import OWN_LABELS, VXLAN_PORT
from overweave.core.protocols import Json, Reader, call_ignoring_404
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    require_text,
    require_text_map,
    require_texts,
    translate_parse_errors,
)
from overweave.remote.facts.docker import attachments
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.machine import get_docker_data_root
from overweave.remote.facts.net import namespaces
from overweave.remote.facts.net.namespaces import Namespace

DOCKER_ID_PATTERN = re.compile(r"[0-9a-f]{64}")
TIMESTAMP_PATTERN = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z")
LIST_ANONYMOUS_SCRIPT = (
    f"""cd "$1" && grep -l '"IsAnonymousEndpoint":true' -- {CONTAINER_FILE.format("*")} | cut -d/ -f2; true"""
)
"""Lists the ids of containers that were created without a name. The engine's API does not say this, and their
peers can't resolve the name that they got."""
LIST_EGRESS_SCRIPT = (
    f"grep -ao '{GATEWAY_ENDPOINT_PREFIX}[0-9a-f]\\{{12\\}}' \"$1/{NETWORK_DATABASE}\" | sort -u; true"
)
"""Lists the sandboxes that have egress from their overlays, by the beginning of their ids. It reads the
engine's own file, because the engine may not answer about networks while its store is down."""


@frozen
class OverlayConnection:
    """The connection of a running container to an overlay network.

    - ``network``, ``endpoint``, ``sandbox``: Docker's IDs of these objects.
    - ``anonymous``: whether the container was created without a name.
    - ``created``: the container's creation time, such as ``2026-11-22T02:02:44.648Z``.
    - ``ours``: whether Overweave created the container.
    - ``outside``: whether the container has egress. It has none if all its networks are internal.
    - ``networks``: the number of networks that the container is on.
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
class OverlaySubnet:
    """A subnet of an overlay network on a host.

    - ``gateway``: the gateway's address, without a prefix length.
    - ``mtu``: the MTU of the subnet's VXLAN device, in bytes.
    """

    subnet: IPv4Network
    gateway: str
    vni: int
    mtu: int


@frozen
class LocalOverlayState:
    """The state of overlay networks that a host knows without the cluster store.

    - ``joined``: the connections of the host's running containers to overlays.
    - ``segments``: the subnets of each overlay, by network ID.
    """

    joined: tuple[OverlayConnection, ...] = ()
    segments: Mapping[str, tuple[OverlaySubnet, ...]] = field(default_factory=dict)


def gather_local_overlays(reader: Reader, host: HostFacts) -> LocalOverlayState:
    """Read a host's overlay subnets and container connections from its engine and kernel.

    The result is empty if the engine does not run or is in a swarm. Raises `EngineError`, and
    `OverweaveError` if an answer makes no sense or the namespaces can't be read.
    """
    if not isinstance(host.engine, Engine) or not host.engine.running or host.engine.swarm:
        return LocalOverlayState()
    namespace_query = namespaces.build_namespace_query("", namespaces.ALL_OVERLAYS)
    root = get_docker_data_root(host)
    listing, anonymous, egress = reader.ask(
        namespace_query.query,
        query_script(LIST_ANONYMOUS_SCRIPT, root),
        query_script(LIST_EGRESS_SCRIPT, root),
    )
    namespaces_by_name = namespaces.parse_host_namespaces(listing, namespace_query.mark, reader.host.name)
    problem, commands = "the engine's containers make no sense", "`docker ps -a` and `docker inspect`"
    with translate_parse_errors(problem, commands, OverweaveError, host=reader.host.name):
        running = [a for a in attachments.parse_attachments(reader.engine.containers()) if a.running]
        network_ids = {a.network for a in running if a.endpoint}
        overlays = {
            id_: subnets
            for id_ in sorted(network_ids)
            if (subnets := tuple(list_overlay_subnets(namespaces_by_name, id_)))
        }
        joined = tuple(
            connection
            for name in sorted({a.container for a in running if a.network in overlays})
            if (container := call_ignoring_404(reader.engine.container, name)) is not None
            for connection in parse_overlay_connections(
                container,
                reader.host.name,
                overlays,
                anonymous_ids=frozenset(anonymous.stdout.split()),
                egress_gateways=frozenset(egress.stdout.split()),
            )
        )
    return LocalOverlayState(joined, overlays)


def parse_overlay_connections(
    raw: Json,
    host: str,
    overlay_ids: Iterable[str],
    *,
    anonymous_ids: frozenset[str] = frozenset(),
    egress_gateways: frozenset[str] = frozenset(),
) -> Iterator[OverlayConnection]:
    """Yield a container's connections to the given overlays, from its ``docker inspect`` data ``raw``.

    ``anonymous_ids`` are the containers that were created without a name. ``egress_gateways`` are the
    ``gateway_<sandbox ID>`` endpoint names of the containers that have egress. Raises `ValueError`, or a
    similar error, if ``raw`` is malformed.
    """
    id_ = _require_docker_id(raw["Id"])
    labels = require_text_map(get_nested(raw, "Config", "Labels"))
    sandbox = get_text_at(raw["NetworkSettings"], "SandboxID")
    networks = raw["NetworkSettings"].get("Networks") or {}
    for name, endpoint in networks.items():
        if not endpoint.get("EndpointID") or require_text(endpoint["NetworkID"]) not in overlay_ids:
            continue
        yield OverlayConnection(
            host=host,
            container=require_text(raw["Name"]).lstrip("/"),
            network=_require_docker_id(endpoint["NetworkID"]),
            network_name=require_text(name),
            endpoint=_require_docker_id(endpoint["EndpointID"]),
            # A container that shares the network of another one has no endpoint of its own.
            sandbox=_require_docker_id(sandbox),
            address=str(IPv4Address(require_text(endpoint["IPAddress"]))),
            mac=get_text_at(endpoint, "MacAddress").lower(),
            aliases=require_texts(endpoint.get("Aliases")),
            anonymous=id_ in anonymous_ids,
            created=created if TIMESTAMP_PATTERN.fullmatch(created := get_text_at(raw, "Created")) else "",
            ours=bool(OWN_LABELS & labels.keys()),
            outside=GATEWAY_ENDPOINT_PREFIX + sandbox[:12] in egress_gateways,
            networks=len(networks),
        )


def list_overlay_subnets(
    namespaces_by_name: Mapping[str, Namespace], network_id: str
) -> Iterator[OverlaySubnet]:
    """Yield the subnets that have a VXLAN device in an overlay's newest namespace."""
    if (namespace := namespaces.find_newest_namespace(namespaces_by_name, network_id)) is None:
        return
    for link in namespace.vxlans():
        bridge = namespace.link(link.master)
        for address in bridge.addresses if bridge else ():
            ipv4_interface = IPv4Interface(address)
            if link.vni and link.port in (0, VXLAN_PORT):
                yield OverlaySubnet(ipv4_interface.network, str(ipv4_interface.ip), link.vni, link.mtu)


def _require_docker_id(value: object) -> str:
    """Return ``value`` if it is a full Docker id, or raise `ValueError`. The id becomes part of a key in the
    store."""
    id_ = require_text(value)
    if not DOCKER_ID_PATTERN.fullmatch(id_):
        raise ValueError(f"{id_!r:.80} is no id")
    return id_
