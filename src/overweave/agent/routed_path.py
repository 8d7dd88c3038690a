"""Makes the kernel's state that of a routed network, or removes it. Packets then need no program of ours.

Each part compares what the kernel has with what is wanted, and yields the commands that close the gap. So
entries that are right are never touched. Everything of ours has a name or a number of its own, so a
removal needs no settings.
"""

from __future__ import annotations

import contextlib
import os
import re
from typing import TYPE_CHECKING, Any, NamedTuple

from .commands import run
from .conntrack import forget_unanswered
from .records import parse
from .routed_config import (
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
    Config,
    Member,
)
from .routed_errors import RUN_FOLDER
from .routed_guard import ALLOW, BLOCK, OWN_CHAIN, openings, policies, removing, removing_policy, table, zones
from .routed_run_files import save, saved

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

WRITTEN, ZONED = f"{RUN_FOLDER}/guard", f"{RUN_FOLDER}/firewalld"
TUNNEL_SCRIPT = "/etc/overweave/tunnel/tunnel.sh"
LABEL = "lo:ow"
CORRECTED = "corrected: "
USER_JUMP, OWN_JUMP = "FORWARD -j DOCKER-USER", f"FORWARD -j {OWN_CHAIN}"
OLD_COMMENT = "--comment overweave-routed"
"""Earlier versions had rules with this comment in INPUT and FORWARD."""
IP, BRIDGE_TOOL, NFT = (
    ("ip", "-force", "-batch", "-"),
    ("bridge", "-force", "-batch", "-"),
    ("nft", "-f", "-"),
)
FIREWALLD = "org.fedoraproject.FirewallD1"
ZONES = ("busctl", "--auto-start=no", "call", FIREWALLD, "/org/fedoraproject/FirewallD1", f"{FIREWALLD}.zone")


class Gap(NamedTuple):
    """``what`` differs, in words. The ``command`` gets ``text`` as its input. A ``vital`` one must work."""

    what: str
    command: tuple[str, ...]
    text: str = ""
    vital: bool = False


def gaps(config: Config | None) -> Iterator[Gap]:
    """None stands for no network. Each part looks when the earlier ones are done. The filters are the first
    to come, and the last to go."""
    parts = [_guard, _policies, _openings, _zone, _addresses, _device, _entries, _allowed, _routes]
    for part in parts if config else reversed(parts):
        yield from part(config)


def converge(config: Config | None) -> list[str]:
    """Close all gaps, and return a sentence for each. Raises `OSError` if a vital command fails."""
    said = []
    for gap in gaps(config):
        try:
            run(*gap.command, text=gap.text)
            said.append(CORRECTED + gap.what)
        except OSError as e:
            if gap.vital:
                raise OSError(f"{gap.what}, and {gap.command[0]} fails: {e}") from e
            said.append(f"{gap.what}, and {gap.command[0]} fails: {e}")
        if config and gap.command == NFT:
            save(WRITTEN, gap.text + _listed_guard())
            # A flow that began without the table has no NAT, and its entry lasts as long as it keeps sending.
            with contextlib.suppress(OSError):
                forget_unanswered(config.slices(config.number), config.ranges)
        if gap.command[: len(ZONES)] == ZONES:
            save(ZONED, " ".join(source for its in zones(config).values() for source in its))
    return said


def _ask(*command: str) -> str:
    """Nothing for a program or an object that does not exist."""
    try:
        return run(*command)
    except OSError:
        return ""


def _objects(*command: str) -> list[Any]:
    printed = _ask(command[0], "-json", *command[1:])
    return [one for one in parse(printed[printed.find("[") :]) if one] if "[" in printed else []


def _batch(
    what: str, tool: tuple[str, ...], found: Collection[str], wanted: Collection[str], add: str, delete: str
) -> Iterator[Gap]:
    """``add`` and ``delete`` are the tool's commands for an entry. An entry that `add` replaces has the same
    address as its successor."""

    def find_address(entry: str) -> str:
        return entry.replace("unreachable ", "").split()[0]

    missing = [entry for entry in wanted if entry not in found]
    replaced = set(map(find_address, missing))
    extra = [entry for entry in found if entry not in wanted and find_address(entry) not in replaced]
    if missing or extra:
        lines = [*map(delete.format, extra), *map(add.format, missing)]
        first = f"{missing[0]} is missing" if missing else f"{extra[0]} is not wanted"
        more = f", and {len(lines) - 1} more differ" if lines[1:] else ""
        yield Gap(f"the {what} {first}{more}", tool, "\n".join(lines) + "\n")


def _listed_guard() -> str:
    return _ask("nft", "-s", "-nn", "list", "table", "inet", GUARD_TABLE)


def _guard(config: Config | None) -> Iterator[Gap]:
    if not config:
        if tables := _ask("nft", "list", "tables"):
            # A kernel may lack the family bridge.
            of_policy = removing_policy() if POLICY_TABLE in tables else ""
            yield Gap(
                "its tables of nftables remain",
                NFT,
                removing(NAMES_TABLE) + removing(GUARD_TABLE) + of_policy,
            )
    elif saved(WRITTEN) != table(config) + _listed_guard():
        yield Gap(
            f"the table {GUARD_TABLE} of nftables is missing or changed", NFT, table(config), vital=True
        )


def _policies(config: Config | None) -> Iterator[Gap]:
    found = {}
    for line in _ask("ip", "-o", "xfrm", "policy", "list", "dir", "fwd").splitlines():
        if priority := re.search(rf" priority ({ALLOW}|{BLOCK})\b", line):
            selector = " ".join(line.split()[:4]) + " dir fwd"
            if mark := re.search(r"mark (\w+)/(\w+)", line):
                selector += mark.expand(r" mark \1 mask \2")
            found[selector] = f"action {'block' if 'action block' in line else 'allow'}{priority[0]}"
    wanted = policies(config) if config else {}
    lines = [
        f"xfrm policy update {it} {action}\n" for it, action in wanted.items() if found.get(it) != action
    ]
    lines += [f"xfrm policy delete {it}\n" for it in sorted(found.keys() - wanted.keys())]
    # A kernel without them still has the first layer.
    if lines and (found or not _lacks_xfrm()):
        # It stops at the first error, so nothing is blocked unless the rest is allowed.
        yield Gap("its IPsec policies are missing or changed", ("ip", "-batch", "-"), "".join(lines))


def _lacks_xfrm() -> bool:
    return not _ask("ip", "xfrm", "policy", "count")


def _list_rules(tool: str, chain: str) -> list[str] | None:
    """List the rules of a chain of iptables in their order. None without the tool or the chain."""
    lines = _ask(tool, "-w", "10", "-S", chain).splitlines()
    return [line[3:].replace('"', "") for line in lines if line.startswith("-A ")] if lines else None


def _split_at_user_jump(forward: list[str]) -> tuple[list[str], list[str]]:
    """Return the rules of FORWARD up to its jump to DOCKER-USER, and those after it. Without that jump, all
    count as after it: an engine that starts puts it first."""
    end = forward.index(USER_JUMP) + 1 if USER_JUMP in forward else 0
    return forward[:end], forward[end:]


def _openings(config: Config | None) -> Iterator[Gap]:
    for at, tool in enumerate(("iptables", "ip6tables")):
        yield from _openings_of(tool, openings(config, at) if config and config.ranges[at:] else [])


def _openings_of(tool: str, wanted: list[str]) -> Iterator[Gap]:
    """FORWARD jumps to our chain after DOCKER-USER, so that the user's rules come first. What is in the wrong
    place goes only when its successor is there, so no packet is lost."""

    def gap(what: str, words: str) -> Gap:
        return Gap(f"{tool} {what}", (tool, "-w", "10", *words.split()))

    if (forward := _list_rules(tool, "FORWARD")) is None:
        return
    found = _list_rules(tool, OWN_CHAIN)
    if wanted and found is None:
        yield gap(f"lacks the chain {OWN_CHAIN}", f"-N {OWN_CHAIN}")
    for rule in (rule for rule in wanted if rule not in (found or ())):
        yield gap(f"lacks a rule in {OWN_CHAIN}", f"-A {rule}")
    before, after = _split_at_user_jump(forward)
    if wanted and OWN_JUMP not in after:
        what = "has our rule before DOCKER-USER" if OWN_JUMP in before else "lacks a rule in FORWARD"
        yield gap(what, f"-I FORWARD {len(before) + 1} -j {OWN_CHAIN}")
        before, after = _split_at_user_jump(_list_rules(tool, "FORWARD") or [])
        if OWN_JUMP not in after:
            return
    # Of two equal rules, iptables deletes the first.
    old = [rule for rule in (before if wanted else forward) if rule == OWN_JUMP]
    old += [rule for rule in (*before, *after, *(_list_rules(tool, "INPUT") or ())) if OLD_COMMENT in rule]
    for rule in (*old, *(rule for rule in found or () if rule not in wanted)):
        yield gap(f"has an old rule in {rule.split()[0]}", f"-D {rule}")
    if found is not None and not wanted:
        yield gap(f"still has the chain {OWN_CHAIN}", f"-X {OWN_CHAIN}")


def _zone(config: Config | None) -> Iterator[Gap]:
    """firewalld rejects what is forwarded from one zone to another. Only its running state changes."""
    ours = saved(ZONED).split()
    for zone, wanted in zones(config).items() if os.path.isdir("/etc/firewalld") else ():
        if listed := _ask(*ZONES, "getSources", "s", zone):
            found = re.findall(r'"([^"]+)"', listed)
            for old in (one for one in ours if one in found and one not in wanted):
                yield Gap(f"firewalld still trusts {old}", (*ZONES, "removeSource", "ss", zone, old))
            for new in (one for one in wanted if one not in found):
                yield Gap(f"firewalld does not trust {new}", (*ZONES, "addSource", "ss", zone, new))


def _addresses(config: Config | None) -> Iterator[Gap]:
    """The host's source towards containers. The bridge has it, too, but only while the engine runs."""

    def entry(address: str) -> str:
        return f"{address}/128 dev lo" if ":" in address else f"{address}/32 dev lo scope host label {LABEL}"

    owned = (one for link in _objects("ip", "address", "show", "dev", "lo") for one in link["addr_info"])
    found = [entry(a["local"]) for a in owned if a.get("label") == LABEL or a["local"].startswith(PREFIX6)]
    wanted = [entry(gateway) for gateway in config.gateways(config.number)] if config else []
    yield from _batch("address", IP, found, wanted, "address add {}", "address delete {}")


def _device(config: Config | None) -> Iterator[Gap]:
    link: dict[str, Any] = next(iter(_objects("ip", "-details", "link", "show", "dev", DEVICE)), {})
    delete = f"link delete {DEVICE}\n" if link else ""
    if not config or config.mode != VXLAN:
        if link:
            yield Gap(f"the interface {DEVICE} is not wanted", IP, delete)
        return
    own, data = config.own, link.get("linkinfo", {}).get("info_data", {})
    found = (link.get("address"), data.get("id"), data.get("port"), data.get("local") or data.get("local6"))
    up = f"link set {DEVICE} mtu {config.mtu} up\n"
    if found != (own.mac, VNI, config.port, own.address):
        vxlan = f"type vxlan id {VNI} dstport {config.port} local {own.address} nolearning"
        add = f"link add {DEVICE} address {own.mac} {vxlan}\n"
        yield Gap(f"the interface {DEVICE} is missing or changed", IP, delete + add + up, vital=True)
    elif link["mtu"] != config.mtu or "UP" not in link["flags"]:
        yield Gap(f"the interface {DEVICE} is down or has another MTU", IP, up)


def _next_hops(config: Config, peer: Member) -> tuple[str, ...]:
    if config.mode == DIRECT:
        return peer.address, peer.address6
    return config.gateways(peer.number)[0], f"fe80::{peer.number + 1:x}"


def _entries(config: Config | None) -> Iterator[Gap]:
    if not config or config.mode != VXLAN:
        return
    found = {
        f"{one['mac']} dst {one['dst']}"
        for one in _objects("bridge", "fdb", "show", "dev", DEVICE)
        if "dst" in one
    }
    wanted = {f"{peer.mac} dst {peer.address}" for peer in config.peers}
    yield from _batch(
        "FDB entry",
        BRIDGE_TOOL,
        found,
        wanted,
        *(f"fdb {verb} {{}} dev {DEVICE}" for verb in ("replace", "del")),
    )
    listed = _objects("ip", "neigh", "show", "dev", DEVICE, "nud", "permanent")
    found = {f"{one['dst']} lladdr {one.get('lladdr')}" for one in listed}
    hops = ((hop, peer) for peer in config.peers for hop in _next_hops(config, peer)[: len(config.ranges)])
    wanted = {f"{hop} lladdr {peer.mac}" for hop, peer in hops}
    add = f"neigh replace {{}} dev {DEVICE} nud permanent"
    yield from _batch("neighbour entry", IP, found, wanted, add, f"neigh delete {{}} dev {DEVICE}")


def _allowed(config: Config | None) -> Iterator[Gap]:
    """The tunnel adds the slices to its peers whenever it loads them."""
    if (
        config
        and config.mode == TUNNEL
        and (words := _ask("wg", "show", TUNNEL_DEVICE, "allowed-ips").split())
    ):
        known = set(words)
        peers = (peer for peer in config.peers if f"{peer.address}/32" in known)
        if missing := [one for peer in peers for one in config.slices(peer.number) if str(one) not in known]:
            yield Gap(f"the tunnel does not carry {missing[0]}", ("sh", TUNNEL_SCRIPT, "load"))


def _routes(config: Config | None) -> Iterator[Gap]:
    found = set()
    for route in _objects("ip", "route", "show", "table", "all", "proto", ROUTE_PROTOCOL):
        via = f" via {route['gateway']}" if "gateway" in route else ""
        source = f" src {route['prefsrc']}" if "prefsrc" in route else ""
        onlink = " onlink" if "onlink" in route.get("flags", ()) else ""
        unicast = f"{route['dst']}{via} dev {route.get('dev')}{source}{onlink}"
        scope = " scope link" if route.get("scope") == "link" else ""
        found.add(f"unreachable {route['dst']}{scope}" if route.get("type") == "unreachable" else unicast)
    commands = (f"route {verb} {{}} proto {ROUTE_PROTOCOL}" for verb in ("replace", "delete"))
    yield from _batch("route", IP, found, dict.fromkeys(_wanted_routes(config) if config else ()), *commands)


def _wanted_routes(config: Config) -> Iterator[str]:
    if config.mode == FLANNEL:
        return
    # Without these, packets for a slice that has no route would leave by the default route. When it picks a
    # subnet for a new bridge, an engine from 23 on avoids only the IPv4 routes that have the scope `link`.
    yield from (f"unreachable {whole}{'' if ':' in whole else ' scope link'}" for whole in config.ranges)
    sources = config.gateways(config.number)
    for peer in config.peers:
        for to, hop, source in zip(config.slices(peer.number), _next_hops(config, peer), sources):
            via = "" if config.mode == TUNNEL else f" via {hop}"
            onlink = " onlink" if config.mode == VXLAN and to.version == 4 else ""
            yield f"{to}{via} dev {config.device} src {source}{onlink}"
