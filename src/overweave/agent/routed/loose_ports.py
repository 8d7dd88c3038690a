"""Puts containers' veths back into our bridges.

A network manager may take them out, and Docker does not notice (moby/moby#26492). Only the engine knows to
which network such a *loose* port belongs.
"""

from __future__ import annotations

import contextlib
import socket
import time
from typing import TYPE_CHECKING

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.netlink import (
    drain_notifications,
    open_netlink_socket,
    pack_attribute,
    parse_attributes,
    send_netlink_request,
)

from .bridge_ports import (
    GET_LINK,
    LINK_BYTES,
    LINK_GROUP,
    MASTER,
    PEER_NAMESPACE,
    find_namespace_id,
    get_link_name,
    list_links,
    parse_port_event,
)
from .drift import IP_BATCH, Drift
from .run_files import read_run_file

if TYPE_CHECKING:
    from collections.abc import Iterator

    from overweave.agent.model.routed_config import RoutedConfig
    from overweave.agent.runtime.engine import EngineClient

MAC, PEER_INDEX, TARGET_NAMESPACE = 1, 5, 46
BRIDGE_NAME_OPTION = "com.docker.network.bridge.name"
MIN_PAUSE_SECONDS = 0.5
"""Between two repairs, in case the other program undoes each of them."""


class PortKeeper:
    """Watches for loose ports. ``events`` becomes readable when one of the host's links changes."""

    def __init__(self, config: RoutedConfig) -> None:
        self.events = open_netlink_socket(socket.NETLINK_ROUTE, LINK_GROUP)
        self._config, self._may_be_loose, self._next_repair = config, True, 0.0

    def read_events(self) -> bool:
        """Read the pending notifications, and return whether `restore` may have work."""
        self._may_be_loose |= drain_notifications(
            self.events, lambda *event: _is_loose(parse_port_event(*event))
        )
        return self._may_be_loose

    def restore(self, engine: EngineClient) -> bool:
        """Put the loose ports back, and return whether there were any. Raises `EngineError`."""
        has_restored = False
        if self._may_be_loose:
            for drift in find_port_drift(self._config, engine):
                time.sleep(max(self._next_repair - time.monotonic(), 0))
                # The container may have stopped, or the bridge may not be back yet.
                with contextlib.suppress(OSError):
                    run_command(*drift.command, text=drift.text)
                    print(f"corrected: {drift.what}", flush=True)
                    has_restored = True
            # The engine does not list a container that is still starting.
            self._may_be_loose = bool(_list_loose_ports())
        if has_restored:
            self._next_repair = time.monotonic() + MIN_PAUSE_SECONDS
        return has_restored


def find_port_drift(config: RoutedConfig, engine: EngineClient) -> Iterator[Drift]:
    """Yield a fix for each loose port of a container on one of the fleet's networks. Raises `EngineError`."""
    loose = _list_loose_ports()
    macs, bridges = {mac for _, mac in loose}, dict(zip(config.networks.values(), config.bridges))
    for container in engine.get("/containers/json") if loose else ():
        for network, endpoint in ((container.get("NetworkSettings") or {}).get("Networks") or {}).items():
            if network not in bridges or (mac := endpoint.get("MacAddress", "").lower()) not in macs:
                continue
            # A local bridge, or an outdated network, may have the name of one of the fleet's networks.
            options = (engine.get(f"/networks/{endpoint['NetworkID']}") or {}).get("Options") or {}
            port = loose.get((_find_container_namespace(engine, container["Id"]), mac))
            if port and options.get(BRIDGE_NAME_OPTION) == bridges[network]:
                subject = f"the interface {port} of {container['Names'][0].lstrip('/')}"
                what = f"{subject} is not in the bridge {bridges[network]} of network {network}"
                yield Drift(what, IP_BATCH, _format_attach_commands(port, bridges[network]))


def _format_attach_commands(port: str, bridge: str) -> str:
    """Return the lines of ``ip -batch`` that add a port to a bridge, as Docker does."""
    # An engine without docker-proxy sets this on its bridges, and hairpin mode on their ports.
    has_hairpin = read_run_file(f"/proc/sys/net/ipv4/conf/{bridge}/route_localnet").strip() == "1"
    hairpin = f"link set {port} type bridge_slave hairpin on\n" if has_hairpin else ""
    return f"link set {port} master {bridge}\n{hairpin}"


def _find_container_namespace(engine: EngineClient, container_id: str) -> bytes:
    """Return the id of a container's network namespace; empty if the container has stopped."""
    inspected = engine.get(f"/containers/{container_id}/json")
    try:
        return find_namespace_id(pid=inspected["State"]["Pid"]) if inspected else b""
    except OSError:
        return b""


def _is_loose(link: dict[int, bytes]) -> bool:
    return PEER_NAMESPACE in link and MASTER not in link and get_link_name(link).startswith("veth")


def _list_loose_ports() -> dict[tuple[bytes, str], str]:
    """Return the names of the loose ports, by the namespace and the MAC of their other end."""
    ports = {}
    for link in filter(_is_loose, list_links().values()):
        namespace = link[PEER_NAMESPACE]
        with contextlib.suppress(OSError, KeyError), open_netlink_socket(socket.NETLINK_ROUTE) as sock:
            request = bytes(4) + link[PEER_INDEX] + bytes(8) + pack_attribute(TARGET_NAMESPACE, namespace)
            (peer,) = send_netlink_request(sock, GET_LINK, request)
            ports[namespace, parse_attributes(peer[LINK_BYTES:])[MAC].hex(":")] = get_link_name(link)
    return ports
