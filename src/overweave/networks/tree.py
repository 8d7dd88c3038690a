"""Networks, endpoints and sandboxes of one host, as its kernel has them. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.core.declared_networks import ON_PARENT
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.remote.facts.containers import SHARES, ContainerFact
from overweave.remote.facts.namespaces import HOST, Link, Namespace
from overweave.remote.facts.networks import HostNetworks

from .model import Device, Endpoint, HostTree, NetworkTree, Sandbox, SandboxMember, Vxlan
from .records import Attached, Record, describe_stale

BRIDGE_NAME = "com.docker.network.bridge.name"
WITHOUT_DEVICES = ("host", "null")
"""Drivers whose endpoints have no interface."""
DEFAULT = "default"
"""Name of the host's own namespace in Docker's folder, once a container has used it."""


def tree(host: HostNetworks, records: Sequence[Record], *, whole: bool = True) -> HostTree:
    """``host`` must include devices. Unless ``whole``, only sandboxes on these networks are shown."""
    networks = tuple(_network_tree(host, record) for record in records)
    keys = {endpoint.sandbox for network in networks for endpoint in network.endpoints}
    return HostTree(host.host, networks, tuple(s for s in _sandboxes(host) if whole or s.key in keys))


def _sandbox_key(host: HostNetworks, attached: Attached) -> str:
    """The sandbox of an endpoint: its container's, else the one with its MAC."""
    if attached.container is not None:
        return attached.container.key
    sandboxes = ((name, space) for name, space in host.namespaces.items() if is_sandbox(name))
    return next((name for name, space in sandboxes if space.interface(attached.plug.mac, "")), "")


def _namespace(host: HostNetworks, key: str) -> Namespace | None:
    return host.namespaces.get(HOST if key == DEFAULT else key)


def is_sandbox(name: str) -> bool:
    """Whether a namespace belongs to a container, or to the engine itself, and not to an overlay."""
    return name != HOST and "-" not in name


def _network_tree(host: HostNetworks, record: Record) -> NetworkTree:
    fact = record.fact
    space = record.space if fact.driver == "overlay" else host.own
    bridges = _bridges(record, space)
    attached = [_endpoint_tree(host, record, one, space, bridges) for one in record.attached]
    wrong = list(record.without)
    if space is not None:
        wrong += _about_devices(record, bridges)
        used = {e.port.index for e in attached if e.port}
        wrong += [
            f"{link.name} is in {bridge.name}, and no sandbox has its other end"
            for bridge in bridges
            for link in space.links
            if link.kind == "veth" and link.master == bridge.name and link.index not in used
            if not any(other.other_end(link) for other in host.namespaces.values())
        ]
    elif record.attached and fact.driver == "overlay":
        wrong.append(f"there is no network namespace of {fact.name} here")
    return NetworkTree(
        id=fact.id,
        name=fact.name,
        driver=fact.driver,
        scope=fact.scope,
        subnets=fact.subnets,
        vnis=record.vnis,
        flags=record.flags,
        namespace=record.space.name if record.space else "",
        bridges=tuple(_device(b) for b in bridges),
        vxlans=tuple(_vxlan(record.space, v) for v in record.space.vxlans()) if record.space else (),
        endpoints=tuple(attached),
        waiting=record.waiting,
        wrong=tuple(wrong),
    )


def _bridges(record: Record, space: Namespace | None) -> tuple[Link, ...]:
    """An overlay has a bridge for each subnet."""
    if space is None:
        return ()
    if record.fact.driver == "overlay":
        return tuple(link for link in space.links if link.kind == "bridge")
    link = space.link(bridge_name(record)) if record.fact.driver == "bridge" else None
    return (link,) if link else ()


def bridge_name(record: Record) -> str:
    """The host's device for a network with the driver ``bridge``."""
    return record.fact.options.get(BRIDGE_NAME) or f"br-{record.fact.id[:12]}"


def _about_devices(record: Record, bridges: Sequence[Link]) -> Iterator[str]:
    driver = record.fact.driver
    if driver == "bridge" and not bridges:
        yield f"there is no bridge {one_line(bridge_name(record))}"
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


def _endpoint_tree(
    host: HostNetworks, record: Record, attached: Attached, space: Namespace | None, bridges: Sequence[Link]
) -> Endpoint:
    plug, key = attached.plug, _sandbox_key(host, attached)
    endpoint = Endpoint(plug.id, plug.name, attached.holder, plug.address, plug.mac, key)
    if not attached.holder:
        return replace(endpoint, wrong=(describe_stale(plug),))
    if record.fact.driver in WITHOUT_DEVICES:
        return endpoint
    sandbox = _namespace(host, key)
    if sandbox is None:
        where = f"the sandbox of {attached.holder} is missing" if key else f"{attached.holder} has no sandbox"
        return replace(endpoint, wrong=(where,))
    link = sandbox.interface(plug.mac, plug.address.partition("/")[0])
    if link is None:
        missing = f"no interface in the sandbox of {attached.holder} has {plug.address or plug.mac}"
        return replace(endpoint, wrong=(missing,))
    port = space.other_end(link) if space and link.kind == "veth" else None
    return replace(
        endpoint,
        interface=_device(link),
        port=_device(port) if port else None,
        parent=_parent(host, link),
        wrong=tuple(_about_pair(attached.holder, link, port, bridges)),
    )


def _about_pair(holder: str, link: Link, port: Link | None, bridges: Sequence[Link]) -> Iterator[str]:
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
        where = f"is in {port.master or 'no bridge'}, not in {' or '.join(names)}"
        yield f"{port.name}, the other end of {link.name} of {holder}, {where}"


def _parent(host: HostNetworks, link: Link) -> str:
    links = host.own.links if host.own and link.kind in ON_PARENT else ()
    return next((other.name for other in links if other.index == link.peer), "")


def _sandboxes(host: HostNetworks) -> Iterator[Sandbox]:
    """Sandboxes with running containers, then those without."""
    by_key = grouped((container.key, container) for container in host.containers or () if container.pid)
    for key, members in sorted(by_key.items()):
        yield _sandbox(host, key, sorted(members, key=lambda container: bool(container.shares)))
    for key, space in sorted(host.namespaces.items()):
        if is_sandbox(key) and key not in by_key:
            of_container = len(key) == 12 and "_" not in key
            wrong = (f"sandbox {key}: no container that runs has it",) if of_container else ()
            yield Sandbox(key, space.inode, False, (), (), _devices(space), wrong=wrong)


def _sandbox(host: HostNetworks, key: str, members: Sequence[ContainerFact]) -> Sandbox:
    space, own = _namespace(host, key), host.own
    inode = space.inode if space else 0
    wrong = []
    for member in members:
        actual = host.inodes.get(member.pid, 0)
        if actual and inode and actual != inode:
            wrong.append(f"{member.name} (pid {member.pid}) is not in its sandbox {key}")
    servers = dict.fromkeys(s for c in members for s in host.name_servers.get(c.resolv, ()))
    ids = {SHARES + member.id for member in members}
    return Sandbox(
        key=key,
        inode=inode,
        own=key == DEFAULT or (own is not None and inode == own.inode),
        members=tuple(SandboxMember(c.name, c.pid, bool(c.shares)) for c in members),
        name_servers=tuple(servers),
        # The host has too many devices to show, and they belong to no container.
        devices=_devices(space) if space and key != DEFAULT else (),
        waiting=tuple(sorted(c.name for c in host.containers or () if not c.running and c.mode in ids)),
        wrong=tuple(wrong),
    )


def _devices(space: Namespace) -> tuple[Device, ...]:
    return tuple(_device(link) for link in space.links)


def _vxlan(space: Namespace, link: Link) -> Vxlan:
    peers = Counter(entry.vtep for entry in space.forwarding if entry.vtep and entry.device == link.name)
    return Vxlan(_device(link), link.vni, link.port, dict(sorted(peers.items())))


def _device(link: Link) -> Device:
    return Device(
        link.name, link.index, link.kind, link.up, link.mtu, link.mac, link.addresses, link.peer, link.master
    )
