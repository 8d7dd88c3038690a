"""Networks, endpoints and sandboxes of one host, as its kernel has them. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.agent.model.docker_insides import NETWORK_BRIDGE
from overweave.core.declared_networks import BRIDGE_NAME_OPTION, PARENT_INTERFACE_DRIVERS
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.remote.facts.docker.containers import SHARED_NETWORK_PREFIX, ContainerFact
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.net.namespaces import HOST_NAMESPACE, Link, Namespace
from overweave.remote.facts.net.overlay_namespaces import describe_unseen_namespace

from .model import Device, HostTree, NetworkTree, Sandbox, SandboxMember, TreeEndpoint, VxlanDevice
from .records import LocalEndpoint, NetworkRecord, describe_stale_endpoint

DRIVERS_WITHOUT_DEVICES = ("host", "null")
"""Drivers whose endpoints have no interface."""
HOST_SANDBOX_KEY = "default"
"""Name of the host's own namespace in Docker's folder, once a container has used it."""


def build_host_tree(
    host: HostNetworks, records: Sequence[NetworkRecord], *, all_sandboxes: bool = True
) -> HostTree:
    """Build the tree of a host's Docker networks and container namespaces (sandboxes).

    ``host`` must have been gathered with its network devices. Unless ``all_sandboxes`` is set, only the
    sandboxes on the networks in ``records`` are included.
    """
    networks = tuple(_build_network_tree(host, record) for record in records)
    keys = {endpoint.sandbox for network in networks for endpoint in network.endpoints}
    return HostTree(
        host.host, networks, tuple(s for s in _iter_sandboxes(host) if all_sandboxes or s.key in keys)
    )


def describe_unseen_overlays(tree: HostTree) -> Iterator[str]:
    """Yield a note for each overlay that has containers on the host, and whose devices can't be shown."""
    for network in tree.networks:
        if (
            network.driver == "overlay"
            and not network.namespace
            and any(e.interface for e in network.endpoints)
        ):
            yield f"{tree.host}: {describe_unseen_namespace(network.name, '')}; see `overweave doctor`"


def _find_sandbox_key(host: HostNetworks, attached: LocalEndpoint) -> str:
    """Return the name of an endpoint's network namespace: its container's, else that of the namespace with
    its MAC, else ""."""
    if attached.container is not None:
        return attached.container.key
    sandboxes = ((name, space) for name, space in host.namespaces.items() if is_sandbox(space))
    return next((name for name, space in sandboxes if space.interface(attached.plug.mac, "")), "")


def _get_sandbox_namespace(host: HostNetworks, key: str) -> Namespace | None:
    """Return the network namespace that Docker names ``key``, or None. "default" is the host's own."""
    return host.namespaces.get(HOST_NAMESPACE if key == HOST_SANDBOX_KEY else key)


def is_sandbox(namespace: Namespace) -> bool:
    """Whether a namespace belongs to a container, or to the engine itself, and not to an overlay."""
    return namespace.name != HOST_NAMESPACE and not namespace.is_overlay


def _build_network_tree(host: HostNetworks, record: NetworkRecord) -> NetworkTree:
    """Collect one network's bridges, vxlan devices, endpoints and faults on a host."""
    fact = record.fact
    namespace = record.space if fact.driver == "overlay" else host.host_namespace
    bridges = _find_bridges(record, namespace)
    attached = [
        _build_endpoint_node(host, record, local_endpoint, namespace, bridges)
        for local_endpoint in record.attached
    ]
    faults = list(record.without)
    if namespace is not None:
        faults += _find_device_faults(record, bridges)
        used = {e.port.index for e in attached if e.port}
        faults += [
            f"{link.name} is in {bridge.name}, and no sandbox has its other end"
            for bridge in bridges
            for link in namespace.links
            if link.kind == "veth" and link.master == bridge.name and link.index not in used
            if not any(other.other_end(link) for other in host.namespaces.values())
        ]
    # A veth pair ends with its namespace, so a container's interface shows that there is one.
    elif record.attached and fact.driver == "overlay" and not any(e.interface for e in attached):
        faults.append(f"there is no network namespace of {fact.name} here")
    return NetworkTree(
        id=fact.id,
        name=fact.name,
        driver=fact.driver,
        scope=fact.scope,
        subnets=fact.subnets,
        vnis=record.vnis,
        flags=record.flags,
        namespace=record.space.name if record.space else "",
        bridges=tuple(_link_to_device(b) for b in bridges),
        vxlans=tuple(_link_to_vxlan(record.space, v) for v in record.space.vxlans()) if record.space else (),
        endpoints=tuple(attached),
        waiting=record.waiting,
        wrong=tuple(faults),
    )


def _find_bridges(record: NetworkRecord, namespace: Namespace | None) -> tuple[Link, ...]:
    """Return a network's bridges in a namespace. An overlay has one for each subnet."""
    if namespace is None:
        return ()
    if record.fact.driver == "overlay":
        return tuple(link for link in namespace.links if link.kind == "bridge")
    link = namespace.link(get_bridge_name(record)) if record.fact.driver == "bridge" else None
    return (link,) if link else ()


def get_bridge_name(record: NetworkRecord) -> str:
    """Return the name of the host's device for a network with the driver ``bridge``."""
    return record.fact.options.get(BRIDGE_NAME_OPTION) or NETWORK_BRIDGE.format(record.fact.id)


def _find_device_faults(record: NetworkRecord, bridges: Sequence[Link]) -> Iterator[str]:
    """Yield a message for each bridge or vxlan device of a network that is missing, down or not plugged
    in."""
    driver = record.fact.driver
    if driver == "bridge" and not bridges:
        yield f"there is no bridge {to_safe_line(get_bridge_name(record))}"
    if record.space is not None and not bridges:
        yield f"there is no bridge in namespace {record.space.name}"
    vxlans = record.space.vxlans() if record.space else ()
    if record.space is not None and not vxlans:
        yield f"there is no vxlan device in namespace {record.space.name}"
    for link in (*bridges, *vxlans):
        if not link.up:
            yield f"{link.name} is down"
        if link.kind == "vxlan" and not link.master:
            yield f"{link.name} is in no bridge"


def _build_endpoint_node(
    host: HostNetworks,
    record: NetworkRecord,
    attached: LocalEndpoint,
    namespace: Namespace | None,
    bridges: Sequence[Link],
) -> TreeEndpoint:
    """Return a network endpoint with its interface in the container, its bridge port or parent interface, and
    their faults."""
    listed_endpoint, key = attached.plug, _find_sandbox_key(host, attached)
    endpoint = TreeEndpoint(
        listed_endpoint.id,
        listed_endpoint.name,
        attached.holder,
        listed_endpoint.address,
        listed_endpoint.mac,
        key,
    )
    if not attached.holder:
        return replace(endpoint, wrong=(describe_stale_endpoint(listed_endpoint),))
    if record.fact.driver in DRIVERS_WITHOUT_DEVICES:
        return endpoint
    sandbox = _get_sandbox_namespace(host, key)
    if sandbox is None:
        fault = f"the sandbox of {attached.holder} is missing" if key else f"{attached.holder} has no sandbox"
        return replace(endpoint, wrong=(fault,))
    link = sandbox.interface(listed_endpoint.mac, listed_endpoint.address.partition("/")[0])
    if link is None:
        missing = (
            f"no interface in the sandbox of {attached.holder} has "
            f"{listed_endpoint.address or listed_endpoint.mac}"
        )
        return replace(endpoint, wrong=(missing,))
    port = namespace.other_end(link) if namespace and link.kind == "veth" else None
    return replace(
        endpoint,
        interface=_link_to_device(link),
        port=_link_to_device(port) if port else None,
        parent=_find_parent_interface(host, link),
        wrong=tuple(_find_veth_faults(attached.holder, link, port, bridges)),
    )


def _find_veth_faults(holder: str, link: Link, port: Link | None, bridges: Sequence[Link]) -> Iterator[str]:
    """Yield a message if the interface ``link`` of the container ``holder`` is down, or its veth peer
    ``port`` is missing, down or in none of the ``bridges``."""
    if not link.up:
        yield f"{link.name} of {holder} is down"
    if link.kind != "veth" or not bridges:
        return
    names = [bridge.name for bridge in bridges]
    if port is None:
        yield f"{link.name} of {holder}: its other end is not where {' and '.join(names)} is"
        return
    if not port.up:
        yield f"{port.name}, the other end of {link.name} of {holder}, is down"
    if port.master not in names:
        placement = f"is in {port.master or 'no bridge'}, not in {' or '.join(names)}"
        yield f"{port.name}, the other end of {link.name} of {holder}, {placement}"


def _find_parent_interface(host: HostNetworks, link: Link) -> str:
    """Return the name of the host interface below a macvlan or ipvlan link, or "" for other links."""
    links = host.host_namespace.links if host.host_namespace and link.kind in PARENT_INTERFACE_DRIVERS else ()
    return next((other.name for other in links if other.index == link.peer), "")


def _iter_sandboxes(host: HostNetworks) -> Iterator[Sandbox]:
    """Yield a host's container network namespaces (sandboxes): first those with running containers, then
    those without."""
    by_key = group_by_key((container.key, container) for container in host.containers or () if container.pid)
    for key, members in sorted(by_key.items()):
        yield _build_sandbox(host, key, sorted(members, key=lambda container: bool(container.shares)))
    for key, namespace in sorted(host.namespaces.items()):
        if is_sandbox(namespace) and key not in by_key:
            is_container_key = len(key) == 12 and "_" not in key
            faults = (f"sandbox {key}: no container that runs has it",) if is_container_key else ()
            yield Sandbox(key, namespace.inode, False, (), (), _list_devices(namespace), wrong=faults)


def _build_sandbox(host: HostNetworks, key: str, members: Sequence[ContainerFact]) -> Sandbox:
    """Describe the network namespace ``key``, which the containers ``members`` share, with its devices, name
    servers and faults."""
    namespace, host_namespace = _get_sandbox_namespace(host, key), host.host_namespace
    inode = namespace.inode if namespace else 0
    faults = []
    for member in members:
        actual = host.inodes.get(member.pid, 0)
        if actual and inode and actual != inode:
            faults.append(f"{member.name} (pid {member.pid}) is not in its sandbox {key}")
    servers = dict.fromkeys(s for c in members for s in host.name_servers.get(c.resolv, ()))
    ids = {SHARED_NETWORK_PREFIX + member.id for member in members}
    return Sandbox(
        key=key,
        inode=inode,
        own=key == HOST_SANDBOX_KEY or (host_namespace is not None and inode == host_namespace.inode),
        members=tuple(SandboxMember(c.name, c.pid, bool(c.shares)) for c in members),
        name_servers=tuple(servers),
        # The host has too many devices to show, and they belong to no container.
        devices=_list_devices(namespace) if namespace and key != HOST_SANDBOX_KEY else (),
        waiting=tuple(sorted(c.name for c in host.containers or () if not c.running and c.mode in ids)),
        wrong=tuple(faults),
    )


def _list_devices(space: Namespace) -> tuple[Device, ...]:
    return tuple(_link_to_device(link) for link in space.links)


def _link_to_vxlan(space: Namespace, link: Link) -> VxlanDevice:
    peers = Counter(entry.vtep for entry in space.forwarding if entry.vtep and entry.device == link.name)
    return VxlanDevice(_link_to_device(link), link.vni, link.port, dict(sorted(peers.items())))


def _link_to_device(link: Link) -> Device:
    return Device(
        link.name, link.index, link.kind, link.up, link.mtu, link.mac, link.addresses, link.peer, link.master
    )
