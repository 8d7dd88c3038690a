"""Sets up the kernel state of a routed network, or removes it. Packets then need no program of ours.

Each part compares what the kernel has with what is wanted, and yields the commands that fix the drift. So
correct entries are never touched. Everything of ours has a name or a number of its own, so a removal needs no
settings.
"""

from __future__ import annotations

import contextlib
import os
import re
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.conntrack import delete_unanswered_connections
from overweave.agent.model.routed_config import (
    DEVICE,
    DIRECT,
    FLANNEL,
    GUARD_TABLE,
    NAMES_TABLE,
    POLICY_TABLE,
    PREFIX6,
    ROUTE_PROTOCOL,
    TUNNEL,
    TUNNEL_DEVICE,
    VNI,
    VXLAN,
    RoutedConfig,
    RoutedMember,
)

from .drift import BRIDGE_BATCH, IP_BATCH, Drift, read_command_output, read_json_objects
from .errors import RUN_FOLDER
from .guard import (
    ALLOW_PRIORITY,
    BLOCK_PRIORITY,
    IPTABLES_CHAIN,
    PUBLISHED_PORT_RULES,
    build_firewalld_sources,
    build_iptables_accepts,
    build_xfrm_policies,
    list_local_subnets,
    render_delete_policy_tables,
    render_delete_table,
    render_guard_table,
)
from .run_files import read_run_file, save_run_file
from .segment_path import find_segment_drift, find_unwanted_interfaces

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

GUARD_RECORD_FILE, FIREWALLD_RECORD_FILE = f"{RUN_FOLDER}/guard", f"{RUN_FOLDER}/firewalld"
TUNNEL_SCRIPT = "/etc/overweave/tunnel/tunnel.sh"
ADDRESS_LABEL = "lo:ow"
CORRECTED_PREFIX = "corrected: "
USER_JUMP, OWN_JUMP = "FORWARD -j DOCKER-USER", f"FORWARD -j {IPTABLES_CHAIN}"
ISOLATION_CHAIN = "DOCKER-ISOLATION-STAGE-1"
OLD_COMMENT = "--comment overweave-routed"
"""Earlier versions had rules with this comment in INPUT and FORWARD."""
NFT_BATCH = ("nft", "-f", "-")
FIREWALLD = "org.fedoraproject.FirewallD1"
FIREWALLD_ZONE_CALL = (
    "busctl",
    "--auto-start=no",
    "call",
    FIREWALLD,
    "/org/fedoraproject/FirewallD1",
    f"{FIREWALLD}.zone",
)


def find_kernel_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield each difference between the kernel and the configuration, where None stands for no network.

    Each part is inspected only after the caller has handled the earlier parts. Packet filters are set up
    first and removed last.
    """
    finders = [
        _find_guard_table_drift,
        _find_xfrm_policy_drift,
        _find_iptables_drift,
        _find_published_port_drift,
        _find_firewalld_drift,
        _find_gateway_address_drift,
        _find_vxlan_device_drift,
        _find_fdb_neighbour_drift,
        _find_allowed_ips_drift,
        _find_route_drift,
        find_segment_drift,
        _find_advertisement_drift,
    ]
    yield from find_unwanted_interfaces(config)
    for find_drift in finders if config else reversed(finders):
        yield from find_drift(config)


def converge_data_path(config: RoutedConfig | None) -> list[str]:
    """Make the kernel's routes, devices and firewall rules match ``config``, or remove them for None. Return
    a message for each difference. Raises `OSError` if an essential command fails."""
    messages = []
    for drift in find_kernel_drift(config):
        try:
            run_command(*drift.command, text=drift.text)
            messages += [] if drift.routine else [CORRECTED_PREFIX + drift.what]
        except OSError as e:
            if drift.vital:
                raise OSError(f"{drift.what}, and {drift.command[0]} fails: {e}") from e
            messages.append(f"{drift.what}, and {drift.command[0]} fails: {e}")
        if config and drift.command == NFT_BATCH:
            save_run_file(GUARD_RECORD_FILE, drift.text + _list_guard_table())
            # A flow that began without the table has no NAT, and its entry lasts as long as it keeps sending.
            senders = [ip_network(subnet.cidr) for subnet in list_local_subnets(config) if subnet.masqueraded]
            with contextlib.suppress(OSError):
                delete_unanswered_connections(senders, config.all_ranges)
        if drift.command[: len(FIREWALLD_ZONE_CALL)] == FIREWALLD_ZONE_CALL:
            save_run_file(
                FIREWALLD_RECORD_FILE,
                " ".join(
                    source for sources in build_firewalld_sources(config).values() for source in sources
                ),
            )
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


def _list_guard_table() -> str:
    """Return nft's listing of the table that isolates the routed network, or "" if it is missing."""
    return read_command_output("nft", "-s", "-nn", "list", "table", "inet", GUARD_TABLE)


def _find_guard_table_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix if the nftables table that isolates the network is missing or changed. Without
    ``config``, yield the removal of all the network's tables."""
    if not config:
        if tables := read_command_output("nft", "list", "tables"):
            # A kernel may lack the family bridge.
            policy_removal = render_delete_policy_tables() if POLICY_TABLE in tables else ""
            yield Drift(
                "its tables of nftables remain",
                NFT_BATCH,
                render_delete_table(NAMES_TABLE) + render_delete_table(GUARD_TABLE) + policy_removal,
            )
    elif read_run_file(GUARD_RECORD_FILE) != render_guard_table(config) + _list_guard_table():
        yield Drift(
            f"the table {GUARD_TABLE} of nftables is missing or changed",
            NFT_BATCH,
            render_guard_table(config),
            vital=True,
        )


def _find_xfrm_policy_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix for the IPsec policies that keep outsiders from containers even if nftables is
    flushed."""
    found = {}
    for line in read_command_output("ip", "-o", "xfrm", "policy", "list", "dir", "fwd").splitlines():
        if priority := re.search(rf" priority ({ALLOW_PRIORITY}|{BLOCK_PRIORITY})\b", line):
            selector = " ".join(line.split()[:4]) + " dir fwd"
            if mark := re.search(r"mark (\w+)/(\w+)", line):
                selector += mark.expand(r" mark \1 mask \2")
            found[selector] = f"action {'block' if 'action block' in line else 'allow'}{priority[0]}"
    wanted = build_xfrm_policies(config) if config else {}
    lines = [
        f"xfrm policy update {policy_selector} {action}\n"
        for policy_selector, action in wanted.items()
        if found.get(policy_selector) != action
    ]
    lines += [
        f"xfrm policy delete {policy_selector}\n" for policy_selector in sorted(found.keys() - wanted.keys())
    ]
    # A kernel without them still has the first layer.
    if lines and (found or not _lacks_xfrm()):
        # It stops at the first error, so nothing is blocked unless the rest is allowed.
        yield Drift("its IPsec policies are missing or changed", ("ip", "-batch", "-"), "".join(lines))


def _lacks_xfrm() -> bool:
    """Return whether IPsec policies (``ip xfrm``) are unavailable on this host."""
    return not read_command_output("ip", "xfrm", "policy", "count")


def _list_iptables_rules(tool: str, chain: str) -> list[str] | None:
    """List the rules of a chain of iptables in their order. None without the tool or the chain."""
    lines = read_command_output(tool, "-w", "10", "-S", chain).splitlines()
    return [line[3:].replace('"', "") for line in lines if line.startswith("-A ")] if lines else None


def _split_at_user_jump(forward: list[str]) -> tuple[list[str], list[str]]:
    """Split the rules of the FORWARD chain just after the jump to DOCKER-USER.

    If that jump is missing, the first part is empty, because Docker inserts the jump at the top when it
    starts.
    """
    end = forward.index(USER_JUMP) + 1 if USER_JUMP in forward else 0
    return forward[:end], forward[end:]


def _find_iptables_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fixes for the iptables and ip6tables rules that let the network's traffic be forwarded."""
    for family_index, tool in enumerate(("iptables", "ip6tables")):
        yield from _find_forward_chain_drift(
            tool, build_iptables_accepts(config, family_index) if config else []
        )


def _find_forward_chain_drift(tool: str, wanted: list[str]) -> Iterator[Drift]:
    """Yield the fixes that give `IPTABLES_CHAIN` the ``wanted`` rules and make FORWARD jump to it, or that
    remove the chain if no rules are wanted. ``tool`` is iptables or ip6tables.

    The jump comes after DOCKER-USER, so that the user's rules apply first. A misplaced rule is deleted
    only once its replacement exists, so no packet is lost.
    """

    def make_drift(description: str, words: str) -> Drift:
        """Pair the description of a difference with the iptables arguments, ``words``, that fix it."""
        return Drift(f"{tool} {description}", (tool, "-w", "10", *words.split()))

    if (forward := _list_iptables_rules(tool, "FORWARD")) is None:
        return
    found = _list_iptables_rules(tool, IPTABLES_CHAIN)
    if wanted and found is None:
        yield make_drift(f"lacks the chain {IPTABLES_CHAIN}", f"-N {IPTABLES_CHAIN}")
    for rule in (rule for rule in wanted if rule not in (found or ())):
        yield make_drift(f"lacks a rule in {IPTABLES_CHAIN}", f"-A {rule}")
    before, after = _split_at_user_jump(forward)
    if wanted and OWN_JUMP not in after:
        description = "has our rule before DOCKER-USER" if OWN_JUMP in before else "lacks a rule in FORWARD"
        yield make_drift(description, f"-I FORWARD {len(before) + 1} -j {IPTABLES_CHAIN}")
        before, after = _split_at_user_jump(_list_iptables_rules(tool, "FORWARD") or [])
        if OWN_JUMP not in after:
            return
    # Of two equal rules, iptables deletes the first.
    old = [rule for rule in (before if wanted else forward) if rule == OWN_JUMP]
    old += [
        rule
        for rule in (*before, *after, *(_list_iptables_rules(tool, "INPUT") or ()))
        if OLD_COMMENT in rule
    ]
    for rule in (*old, *(rule for rule in found or () if rule not in wanted)):
        yield make_drift(f"has an old rule in {rule.split()[0]}", f"-D {rule}")
    if found is not None and not wanted:
        yield make_drift(f"still has the chain {IPTABLES_CHAIN}", f"-X {IPTABLES_CHAIN}")


def _find_published_port_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix that keeps `PUBLISHED_PORT_RULES` between DOCKER-USER and Docker's isolation of bridges,
    or removes them where there is none. Up to version 27, each new network moves Docker's jumps up."""
    forward = _list_iptables_rules("iptables", "FORWARD") or []
    found = [rule for rule in forward if rule in PUBLISHED_PORT_RULES]
    lines = [f"-D {rule}" for rule in found]
    before, after = _split_at_user_jump(forward)
    end = next((index for index, rule in enumerate(after) if rule.startswith("FORWARD -j DOCKER-")), None)
    if config and end is not None and _list_iptables_rules("iptables", ISOLATION_CHAIN):
        if sorted(found) == sorted(PUBLISHED_PORT_RULES) and set(found) <= set(after[:end]):
            return
        position = 1 + sum(rule not in found for rule in (*before, *after[:end]))
        lines += (rule.replace("FORWARD", f"-I FORWARD {position}") for rule in PUBLISHED_PORT_RULES)
    if lines:
        command, text = ("iptables-restore", "-w", "10", "-n"), "\n".join(("*filter", *lines, "COMMIT\n"))
        yield Drift("the rules for published ports are out of place", command, text, routine=True)


def _find_advertisement_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield a fix for each bridge on which the host takes routes from router advertisements, which any
    container may send. Docker turns that off only on the bridges that it creates itself."""
    for bridge in config.bridges if config else ():
        setting = f"/proc/sys/net/ipv6/conf/{bridge}/accept_ra"
        if read_run_file(setting).strip() not in ("", "0"):
            script = f"echo 0 > {setting} && ip -6 route flush dev {bridge} proto ra"
            yield Drift(f"the interface {bridge} accepts router advertisements", ("sh", "-c", script))


def _is_in_firewalld_zone(source: str) -> bool:
    """Return whether a zone has this source. firewalld refuses it for a second one."""
    return bool(
        re.search(r'"\S+"', read_command_output(*FIREWALLD_ZONE_CALL, "getZoneOfSource", "s", source))
    )


def _find_firewalld_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fixes for the source ranges of firewalld's zones.

    Without these ranges, firewalld would reject container traffic as forwarded between zones. The fixes
    change only its runtime configuration, not the permanent one.
    """
    recorded = read_run_file(FIREWALLD_RECORD_FILE).split()
    segment_ranges = config.all_ranges[len(config.ranges) :] if config else ()
    for zone, wanted in build_firewalld_sources(config).items() if os.path.isdir("/etc/firewalld") else ():
        if listed := read_command_output(*FIREWALLD_ZONE_CALL, "getSources", "s", zone):
            found = re.findall(r'"([^"]+)"', listed)
            for old in (source for source in recorded if source in found and source not in wanted):
                yield Drift(
                    f"firewalld still trusts {old}", (*FIREWALLD_ZONE_CALL, "removeSource", "ss", zone, old)
                )
            for new in (source for source in wanted if source not in found):
                # A project may have had its subnet, and a zone for it, before it joined the fleet.
                if new in segment_ranges and _is_in_firewalld_zone(new):
                    continue
                yield Drift(
                    f"firewalld does not trust {new}", (*FIREWALLD_ZONE_CALL, "addSource", "ss", zone, new)
                )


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
