"""Sets up the kernel state of a routed network, or removes it. Packets then need no program of ours.

Each part compares what the kernel has with what is wanted, and yields the commands that fix the drift. So
correct entries are never touched. Everything of ours has a name or a number of its own, so a removal needs no
settings.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.commands import run_command
from overweave.agent.model.routed_config import (
    BRIDGE,
    DEVICE,
    DIRECT,
    FLANNEL,
    PREFIX6,
    ROUTE_PROTOCOL,
    TUNNEL,
    TUNNEL_DEVICE,
    VXLAN,
    RoutedConfig,
    RoutedMember,
)
from overweave.agent.model.segments import VNI

from .drift import BRIDGE_BATCH, IP_BATCH, Drift, read_command_output, read_json_objects
from .filter_drift import FILTER_FINDERS, finish_filter_fix
from .forwarding import find_forwarding_drift
from .run_files import read_run_file
from .segment_path import find_segment_drift, find_unwanted_interfaces

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

TUNNEL_SCRIPT = "/etc/overweave/tunnel/tunnel.sh"
ADDRESS_LABEL = "lo:ow"
CORRECTED_PREFIX = "corrected: "


def find_kernel_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield each difference between the kernel and the configuration, where None stands for no network.

    Each part is inspected only after the caller has handled the earlier parts. Packet filters are set up
    first and removed last.
    """
    finders = [
        *FILTER_FINDERS,
        _find_gateway_address_drift,
        _find_vxlan_device_drift,
        _find_fdb_neighbour_drift,
        _find_allowed_ips_drift,
        _find_route_drift,
        find_segment_drift,
        _find_bridge_address_drift,
        _find_advertisement_drift,
    ]
    yield from find_unwanted_interfaces(config)
    for find_drift in finders if config else reversed(finders):
        yield from find_drift(config)


def converge_data_path(config: RoutedConfig | None) -> list[str]:
    """Make the kernel's routes, devices and firewall rules match ``config``, or remove them for None. Return
    a message for each difference. Raises `OSError` if an essential command fails."""
    messages = []
    # `doctor` reads the settings for forwarding itself, so they are not among the gaps that the agent lists.
    for drift in chain(find_kernel_drift(config), find_forwarding_drift(config)):
        try:
            run_command(*drift.command, text=drift.text)
            messages += [] if drift.routine else [CORRECTED_PREFIX + drift.what]
        except OSError as e:
            if drift.vital:
                raise OSError(f"{drift.what}, and {drift.command[0]} fails: {e}") from e
            messages.append(f"{drift.what}, and {drift.command[0]} fails: {e}")
        finish_filter_fix(config, drift)
    return messages


def _diff_entries(
    entry_kind: str,
    tool: tuple[str, ...],
    found: Collection[str],
    wanted: Collection[str],
    add_template: str,
    delete_template: str,
) -> Iterator[Drift]:
    """Yield one fix that turns the ``found`` kernel entries, such as routes, into the ``wanted`` ones, if
    they differ.

    The fix runs the batch command ``tool`` with a line per entry, formatted by one of the templates.
    ``entry_kind`` names the entries in its description. An old entry with the same address as a new one is
    not deleted, because adding the new one replaces it.
    """

    def find_address(entry: str) -> str:
        """Return the address that identifies a route, address, neighbour or FDB entry."""
        return entry.replace("unreachable ", "").split()[0]

    missing = [entry for entry in wanted if entry not in found]
    replaced = set(map(find_address, missing))
    extra = [entry for entry in found if entry not in wanted and find_address(entry) not in replaced]
    if missing or extra:
        lines = [*map(delete_template.format, extra), *map(add_template.format, missing)]
        first = f"{missing[0]} is missing" if missing else f"{extra[0]} is not wanted"
        more = f", and {len(lines) - 1} more differ" if lines[1:] else ""
        yield Drift(f"the {entry_kind} {first}{more}", tool, "\n".join(lines) + "\n")


def _find_advertisement_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield a fix for each bridge on which the host takes routes from router advertisements, which any
    container may send. Docker turns that off only on the bridges that it creates itself."""
    for bridge in config.bridges if config else ():
        setting = f"/proc/sys/net/ipv6/conf/{bridge}/accept_ra"
        if read_run_file(setting).strip() not in ("", "0"):
            script = f"echo 0 > {setting} && ip -6 route flush dev {bridge} proto ra"
            yield Drift(f"the interface {bridge} accepts router advertisements", ("sh", "-c", script))


def _find_bridge_address_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield a fix for each bridge that has containers, and has lost an address that Docker gave it
    (moby#31477). Docker itself restores that only when it starts."""
    if not config:
        return
    wanted = {BRIDGE: list(zip(config.gateways(config.number), map(str, config.slices(config.number))))}
    for segment in config.segments:
        origins = (origin for origin in config.ledger.origins if origin.number == segment.number)
        if not any(origin.lacks_address for origin in origins):
            wanted[segment.bridge] = list(zip(segment.list_gateways(config.number), segment.ranges))
    links = {link.get("ifname"): link for link in read_json_objects("ip", "address", "show")}
    in_use = {link.get("master") for name, link in links.items() if str(name).startswith("veth")}
    for bridge in sorted(wanted.keys() & in_use & links.keys()):
        found = {info.get("local") for info in links[bridge].get("addr_info", ())}
        for gateway, subnet in (pair for pair in wanted[bridge] if pair[0] not in found):
            options = " nodad" if ":" in gateway else " broadcast +"
            command = f"address replace {gateway}/{subnet.partition('/')[2]}{options} dev {bridge}\n"
            yield Drift(f"the interface {bridge} has lost its address {gateway}", IP_BATCH, command)


def _find_gateway_address_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix that keeps the gateway addresses of this host's container subnets on the loopback
    interface.

    The host uses them as source addresses to reach containers. The bridge has the same addresses, but only
    while Docker runs. The segments' shared gateways are here, too.
    """

    def format_address_entry(address: str) -> str:
        return (
            f"{address}/128 dev lo"
            if ":" in address
            else f"{address}/32 dev lo scope host label {ADDRESS_LABEL}"
        )

    assigned = (
        info for link in read_json_objects("ip", "address", "show", "dev", "lo") for info in link["addr_info"]
    )
    found = [
        format_address_entry(a["local"])
        for a in assigned
        if a.get("label") == ADDRESS_LABEL or a["local"].startswith(PREFIX6)
    ]
    gateways = (*config.gateways(config.number), *config.find_shared_gateways().values()) if config else ()
    wanted = list(map(format_address_entry, gateways))
    yield from _diff_entries("address", IP_BATCH, found, wanted, "address add {}", "address delete {}")


def _find_vxlan_device_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    link: dict[str, Any] = next(iter(read_json_objects("ip", "-details", "link", "show", "dev", DEVICE)), {})
    delete = f"link delete {DEVICE}\n" if link else ""
    if not config or config.mode != VXLAN:
        if link:
            yield Drift(f"the interface {DEVICE} is not wanted", IP_BATCH, delete)
        return
    local, data = config.local_member, link.get("linkinfo", {}).get("info_data", {})
    found = (link.get("address"), data.get("id"), data.get("port"), data.get("local") or data.get("local6"))
    up = f"link set {DEVICE} mtu {config.mtu} up\n"
    if found != (local.mac, VNI, config.port, local.address):
        vxlan = f"type vxlan id {VNI} dstport {config.port} local {local.address} nolearning"
        add = f"link add {DEVICE} address {local.mac} {vxlan}\n"
        yield Drift(f"the interface {DEVICE} is missing or changed", IP_BATCH, delete + add + up, vital=True)
    elif link["mtu"] != config.mtu or "UP" not in link["flags"]:
        yield Drift(f"the interface {DEVICE} is down or has another MTU", IP_BATCH, up)


def _list_next_hops(config: RoutedConfig, peer: RoutedMember) -> tuple[str, ...]:
    """Return the IPv4 and the IPv6 next hop towards another host's container subnet."""
    if config.mode == DIRECT:
        return peer.address, peer.address6
    return config.gateways(peer.number)[0], f"fe80::{peer.number + 1:x}"


def _find_fdb_neighbour_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    if not config or config.mode != VXLAN:
        return
    found = {
        f"{entry['mac']} dst {entry['dst']}"
        for entry in read_json_objects("bridge", "fdb", "show", "dev", DEVICE)
        if "dst" in entry
    }
    wanted = {f"{peer.mac} dst {peer.address}" for peer in config.peers}
    yield from _diff_entries(
        "FDB entry",
        BRIDGE_BATCH,
        found,
        wanted,
        *(f"fdb {verb} {{}} dev {DEVICE}" for verb in ("replace", "del")),
    )
    listed = read_json_objects("ip", "neigh", "show", "dev", DEVICE, "nud", "permanent")
    found = {f"{entry['dst']} lladdr {entry.get('lladdr')}" for entry in listed}
    hops = (
        (hop, peer) for peer in config.peers for hop in _list_next_hops(config, peer)[: len(config.ranges)]
    )
    wanted = {f"{hop} lladdr {peer.mac}" for hop, peer in hops}
    add = f"neigh replace {{}} dev {DEVICE} nud permanent"
    yield from _diff_entries(
        "neighbour entry", IP_BATCH, found, wanted, add, f"neigh delete {{}} dev {DEVICE}"
    )


def _find_allowed_ips_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield a fix if a remote host's container subnet is missing from WireGuard's allowed IPs. The fix
    reloads the tunnel's peers, which adds the subnets."""
    if (
        config
        and config.mode == TUNNEL
        and (words := read_command_output("wg", "show", TUNNEL_DEVICE, "allowed-ips").split())
    ):
        known = set(words)
        peers = (peer for peer in config.peers if f"{peer.address}/32" in known)
        if missing := [
            subnet for peer in peers for subnet in config.slices(peer.number) if str(subnet) not in known
        ]:
            yield Drift(f"the tunnel does not carry {missing[0]}", ("sh", TUNNEL_SCRIPT, "load"))


def _find_route_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    found = set()
    for route in read_json_objects("ip", "route", "show", "table", "all", "proto", ROUTE_PROTOCOL):
        via = f" via {route['gateway']}" if "gateway" in route else ""
        source = f" src {route['prefsrc']}" if "prefsrc" in route else ""
        onlink = " onlink" if "onlink" in route.get("flags", ()) else ""
        unicast = f"{route['dst']}{via} dev {route.get('dev')}{source}{onlink}"
        scope = " scope link" if route.get("scope") == "link" else ""
        found.add(f"unreachable {route['dst']}{scope}" if route.get("type") == "unreachable" else unicast)
    commands = (f"route {verb} {{}} proto {ROUTE_PROTOCOL}" for verb in ("replace", "delete"))
    yield from _diff_entries(
        "route", IP_BATCH, found, dict.fromkeys(_list_wanted_routes(config) if config else ()), *commands
    )


def _list_wanted_routes(config: RoutedConfig) -> Iterator[str]:
    """Yield, in `ip route` syntax, an unreachable route for each whole range and a route to each peer's
    container subnet. With flannel, yield none."""
    if config.mode == FLANNEL:
        return
    # Without these, packets for a slice that has no route would leave by the default route. When it picks a
    # subnet for a new bridge, an engine from 23 on avoids only the IPv4 routes that have the scope `link`.
    yield from (f"unreachable {subnet}{'' if ':' in subnet else ' scope link'}" for subnet in config.ranges)
    sources = config.gateways(config.number)
    for peer in config.peers:
        for destination, hop, source in zip(
            config.slices(peer.number), _list_next_hops(config, peer), sources
        ):
            via = "" if config.mode == TUNNEL else f" via {hop}"
            onlink = " onlink" if config.mode == VXLAN and destination.version == 4 else ""
            yield f"{destination}{via} dev {config.device} src {source}{onlink}"
