"""Gives each container of a routed network its route to the other slices, and its DNS sockets.

This runs in the agent's privileged process. It follows the kernel and not the engine, which reports a
container only when that has started. The kernel reports the route to the slice as soon as the container's
interface is up, some milliseconds before its program starts.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import re
import socket
import struct
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.netlink import (
    ACK,
    CREATE,
    DUMP,
    open_netlink_socket,
    pack_attribute,
    parse_attributes,
    send_netlink_request,
    split_messages,
)
from overweave.agent.model.routed_config import ROUTE_PROTOCOL, RoutedConfig
from overweave.agent.probe.dns import RESOLVER
from overweave.agent.runtime.service import notify_systemd, take_inherited_sockets

from .bridge_ports import (
    LINK_GROUP,
    MASTER,
    PEER_NAMESPACE,
    find_namespace_id,
    get_link_name,
    list_oldest_ports,
    parse_port_event,
)
from .dns_redirect import (
    has_redirect,
    install_redirect,
    open_bypass_socket,
    open_redirect_listener,
    remove_redirect,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from overweave.agent.runtime.loop import EventLoop

FD_STORE_NAME = "container-resolvers"
"""Under this name, systemd keeps the sockets open while the agent restarts."""
NEW_ROUTE, GET_ROUTE, DELETE_ADDRESS = 24, 26, 21
ROUTE_HEADER = struct.Struct("=BBxxBBBB4x")
"""Family, length of the prefix, table, protocol, scope and type."""
DESTINATION, INTERFACE, GATEWAY = 1, 4, 5
MAIN_TABLE, UNICAST, EXCLUSIVE = 254, 1, 0x200
NETLINK_GROUPS = LINK_GROUP | 0x10 | 0x40 | 0x400
"""Changes of links, of IPv4 addresses, and of the routes of both families."""
SOL_NETLINK, LISTEN_TO_ALL_NAMESPACES, SIOCGSKNS = 270, 8, 0x894C
SWEEP_SECONDS, RETRY_SECONDS = 30.0, 1.0


class Attachment(NamedTuple):
    """The file descriptor of a container's network namespace, and the agent's DNS sockets in it."""

    namespace: int
    udp: socket.socket
    tcp: socket.socket

    @property
    def path(self) -> str:
        """The path in /proc by which the container's network namespace can be entered."""
        return f"/proc/self/fd/{self.namespace}"


class NamespaceFollower:
    """A watcher of containers' network namespaces, which sets up routes and DNS sockets in each.

    ``attachments`` is keyed by the container's oldest veth on our bridges. A namespace counts only if it has
    one, so a container can't get the network's DNS names just by giving itself an address of the subnet.
    """

    def __init__(
        self, loop: EventLoop, config: RoutedConfig, send: Callable[[str, Sequence[int]], None]
    ) -> None:
        """Subscribe to address and route changes in all namespaces. ``send`` passes a message with file
        descriptors to the agent's main process."""
        self.attachments: dict[str, Attachment] = {}
        self._loop, self._send = loop, send
        self._routes = _build_container_routes(config)
        self._error, self._is_retrying = "", False
        self._events = open_netlink_socket(socket.NETLINK_ROUTE, NETLINK_GROUPS)
        self._events.setsockopt(SOL_NETLINK, LISTEN_TO_ALL_NAMESPACES, 1)

    def start(self) -> None:
        """Take over the DNS sockets from before the agent's restart, set up routes and DNS in the running
        containers, and start watching for changes."""
        self._adopt_sockets()
        self._loop.on_readable(self._events, self._read_events)
        self._resync_periodically()

    def _adopt_sockets(self) -> None:
        """Pass the containers' DNS sockets that systemd kept across a restart to the agent's main process,
        and release those of containers that are gone.

        Call this before anything slow, because queries are waiting in the sockets.
        """
        by_id: dict[bytes, dict[int, socket.socket]] = {}
        for sock in take_inherited_sockets(lambda sock: sock.getsockname()[0] == RESOLVER[0]):
            namespace = fcntl.ioctl(sock, SIOCGSKNS)
            by_id.setdefault(find_namespace_id(descriptor=namespace), {})[sock.type] = sock
            os.close(namespace)
        names = list_oldest_ports()
        for namespace_id, sockets in by_id.items():
            if namespace_id in names and len(sockets) == 2:
                udp, tcp = sockets[socket.SOCK_DGRAM], sockets[socket.SOCK_STREAM]
                self._pass_sockets_to_main(
                    names[namespace_id], Attachment(fcntl.ioctl(udp, SIOCGSKNS), udp, tcp)
                )
            else:
                for sock in sockets.values():
                    release_socket(sock)

    def _resync_periodically(self) -> None:
        """Check all containers now and at intervals, in case an event was missed or a container has removed
        our rules."""
        self._sync_namespaces(None)
        self._loop.call_later(SWEEP_SECONDS, self._resync_periodically)

    def _retry_sync(self) -> None:
        """Set up all containers' namespaces again after a failure."""
        self._is_retrying = False
        self._sync_namespaces(None)

    def _read_events(self) -> None:
        """Read the netlink notifications, and set up or release the namespaces that joined or left the
        network."""
        changed: set[bytes] = set()
        has_left = False
        while True:
            try:
                data, control, _, _ = self._events.recvmsg(1 << 16, 64)
            except OSError as e:
                if e.errno == errno.ENOBUFS:
                    self._sync_namespaces(None)
                    continue
                break
            for kind, message in split_messages(data):
                if MASTER in (port := parse_port_event(kind, message)):
                    # A port that is put back into its bridge brings no new route.
                    if get_link_name(port) not in self.attachments:
                        changed.add(port[PEER_NAMESPACE])
                # The host's own events come without the id of a namespace.
                elif control:
                    if kind == NEW_ROUTE and _parse_destination(message) in self._routes:
                        changed.add(control[0][2])
                    has_left |= kind == DELETE_ADDRESS
        if changed or has_left:
            self._sync_namespaces(changed)
        if has_left:
            # The port outlives the address for a moment.
            self._loop.call_later(RETRY_SECONDS, lambda: self._sync_namespaces(set()))

    def _sync_namespaces(self, changed: set[bytes] | None) -> None:
        """Set up routes and DNS in the container namespaces with the ids in ``changed`` (None for all), and
        release those that have left the bridge."""
        names, error = list_oldest_ports(), ""
        gone = self.attachments.keys() - names.values()
        # A container that has left one of its networks goes on with another port.
        moved = {find_namespace_id(descriptor=self.attachments[port].namespace) for port in gone}
        wanted = {
            key: port for key, port in names.items() if changed is None or key in changed or key in moved
        }
        unknown = {key for key, port in wanted.items() if port not in self.attachments}
        paths = dict(_find_namespace_files(unknown))
        # A container that is connected again has a new port, and the same namespace.
        for port in gone:
            self._detach(port)
        for key, port in wanted.items():
            try:
                if port in self.attachments:
                    self._restore_routes_and_redirect(self.attachments[port])
                elif key in paths:
                    self._attach(port, paths[key])
            except OSError as e:
                # A container that has just stopped is no fault.
                if port in list_oldest_ports().values():
                    error = f"can't give the container at {port} its route and its names: {e.strerror or e}"
        if error and not self._is_retrying:
            self._is_retrying = True
            self._loop.call_later(RETRY_SECONDS, self._retry_sync)
        if error != self._error and (error or changed is None):
            self._error = error
            self._send(f"error {error}", ())

    def _attach(self, port: str, path: str) -> None:
        """Set up a new container's network namespace at ``path``: add routes, open DNS sockets, and
        redirect its DNS queries to them. ``port`` names the container's veth on the bridge."""
        with enter_namespace(path):
            self._add_routes()
            udp, tcp = open_redirect_listener(socket.SOCK_DGRAM), open_redirect_listener(socket.SOCK_STREAM)
            install_redirect(udp.getsockname()[1], tcp.getsockname()[1])
        self._pass_sockets_to_main(port, Attachment(fcntl.ioctl(udp, SIOCGSKNS), udp, tcp))
        notify_systemd(f"FDSTORE=1\nFDNAME={FD_STORE_NAME}", udp.fileno(), tcp.fileno())

    def _restore_routes_and_redirect(self, attachment: Attachment) -> None:
        """Add a container's routes to other hosts and its DNS redirect again, if they are missing."""
        with enter_namespace(attachment.path):
            self._add_routes()
            if not has_redirect():
                install_redirect(attachment.udp.getsockname()[1], attachment.tcp.getsockname()[1])

    def _pass_sockets_to_main(self, port: str, attachment: Attachment) -> None:
        """Send a container's DNS sockets, and a raw socket for replies, to the agent's unprivileged main
        process."""
        with enter_namespace(attachment.path), open_bypass_socket(socket.SOCK_RAW) as raw:
            self._send(f"attach {port}", (attachment.udp.fileno(), attachment.tcp.fileno(), raw.fileno()))
        self.attachments[port] = attachment

    def _detach(self, port: str) -> None:
        """Stop redirecting the DNS queries of the container at this bridge ``port``, and release its DNS
        sockets and its network namespace."""
        attachment = self.attachments.pop(port)
        self._send(f"detach {port}", ())
        with contextlib.suppress(OSError), enter_namespace(attachment.path):
            remove_redirect()
        release_socket(attachment.udp)
        release_socket(attachment.tcp)
        os.close(attachment.namespace)

    def _add_routes(self) -> None:
        """In the current container namespace, add the routes of its networks. They vanish with the
        interface."""
        with open_netlink_socket(socket.NETLINK_ROUTE) as sock:
            for route in list(send_netlink_request(sock, GET_ROUTE, bytes(ROUTE_HEADER.size), DUMP)):
                interface = parse_attributes(route[ROUTE_HEADER.size :]).get(INTERFACE)
                if interface and (added := self._routes.get(_parse_destination(route))):
                    with contextlib.suppress(FileExistsError):
                        request = added + pack_attribute(INTERFACE, interface)
                        list(send_netlink_request(sock, NEW_ROUTE, request, ACK | CREATE | EXCLUSIVE))


def _build_container_routes(config: RoutedConfig) -> dict[tuple[bytes, int], bytes]:
    """Return the encoded route that a container needs beside its route to each local subnet; empty for none.

    The main network's range needs one, because Docker gives the default route to only one of a container's
    networks. A segment's shared gateway needs one, because all hosts would answer an ARP request for it.
    """
    number, shared = config.number, config.find_shared_gateways()
    routes = dict(zip(config.slices(number), map(_encode_route, config.ranges, config.gateways(number))))
    for segment in config.segments:
        route = _encode_route(shared[segment], segment.list_gateways(number)[0]) if segment in shared else b""
        routes[ip_network(segment.subnet)] = route
    return {(subnet.network_address.packed, subnet.prefixlen): route for subnet, route in routes.items()}


def _encode_route(destination: str, gateway: str) -> bytes:
    """Encode a netlink route, without its interface."""
    subnet = ip_network(destination)
    family = socket.AF_INET6 if subnet.version == 6 else socket.AF_INET
    return (
        ROUTE_HEADER.pack(family, subnet.prefixlen, MAIN_TABLE, int(ROUTE_PROTOCOL), 0, UNICAST)
        + pack_attribute(DESTINATION, subnet.network_address.packed)
        + pack_attribute(GATEWAY, ip_address(gateway).packed)
    )


def _parse_destination(route: bytes) -> tuple[bytes, int]:
    """Return the packed address and the prefix length to which a netlink route leads."""
    return parse_attributes(route[ROUTE_HEADER.size :]).get(DESTINATION, b""), route[1]


def release_socket(sock: socket.socket) -> None:
    """Close a socket, and make systemd drop its copy: it does that when a socket hangs up."""
    with contextlib.suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)
    sock.close()


def _find_namespace_files(wanted: set[bytes]) -> Iterator[tuple[bytes, str]]:
    """Yield the id and mount path of each network namespace whose id is in ``wanted``.

    Docker's folder for them is configurable, so all mounts are searched, newest first, since the newest is
    usually wanted.
    """
    if not wanted:
        return
    with open("/proc/self/mountinfo", errors="replace") as file:
        paths = re.findall(r" net:\[\d+\] (\S+)", file.read())
    missing = set(wanted)
    for path in reversed(paths):
        try:
            with open(path, "rb", 0) as namespace:
                namespace_id = find_namespace_id(descriptor=namespace.fileno())
        except OSError:
            continue
        if namespace_id in missing:
            missing.remove(namespace_id)
            yield namespace_id, path
            if not missing:
                return
