"""The WireGuard tunnel between the hosts: what a host has of it, and what it could run it with."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import field
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network

from overweave.core.command import CommandResult, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.parsing import normalize_ipv4, parse_key_values, parse_uint
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.unit_state import build_unit_state_query, parse_unit_state
from overweave.remote.packages import OWN_PACKAGES_QUERY

from .boot_unit import build_file_queries, collect_existing_files
from .tunnel_detour import TunnelBypass, parse_tunnel_bypass
from .tunnel_files import (
    InterfaceConfig,
    PeerEntry,
    RoutesConfig,
    parse_interface_config,
    parse_peer_entries,
    parse_routes,
)

INTERFACE = "overweave0"
UNIT = "overweave-tunnel.service"
FOLDER = "/etc/overweave/tunnel"
PRIVATE_KEY = f"{FOLDER}/private.key"
"""The file with the private key, which is generated on the host, is readable only by root, and never leaves
the host."""
CONFIG = f"{FOLDER}/interface.conf"
PEERS = f"{FOLDER}/peers.conf"
SCRIPT = f"{FOLDER}/tunnel.sh"
GUARD = f"{FOLDER}/guard.sh"
ROUTES_SCRIPT = f"{FOLDER}/routes.sh"
ROUTES = f"{FOLDER}/routes.conf"
CLOSED_PORTS_FILE = f"{FOLDER}/closed"
"""Has the ports that only the tunnel lets in, as in ``udp/4789``, once the overlay is in the tunnel."""
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
GUARD_UNIT = "overweave-guard-first.service"
GUARD_UNIT_FILE = f"/etc/systemd/system/{GUARD_UNIT}"
FILES = (SCRIPT, GUARD, ROUTES_SCRIPT, CONFIG, UNIT_FILE, GUARD_UNIT_FILE)
"""The files whose content a deployment knows beforehand. Those with keys depend on the hosts."""
SESSION_SECONDS = 180
"""WireGuard drops a session of this age. Hosts that talk make a new one every two minutes."""

_FIND_TOOLS_SCRIPT = """\
PATH=$PATH:/usr/sbin:/sbin
command -v wg > /dev/null && echo wg
{ [ -d /sys/module/wireguard ] || modprobe -n -q wireguard; } 2> /dev/null && echo kernel
command -v wireguard-go > /dev/null && echo program
command -v nft > /dev/null && echo nft
{ [ -c /dev/net/tun ] || modprobe -n -q tun; } 2> /dev/null && echo device
read -r release < /proc/sys/kernel/osrelease && echo "release $release"
true
"""
# The first line begins with the private key, and each of the others has a preshared one in its second column.
_WG_DUMP_SCRIPT = """\
command -v wg > /dev/null || exit 0
wg show "$1" dump 2> /dev/null | {
  IFS= read -r own || exit 0
  printf '%s\\n' "$own" | cut -f 2-
  cut -f 1,3-
}
"""
_CHECK_GUARD_SCRIPT = """\
PATH=$PATH:/usr/sbin:/sbin
nft list table inet overweave > /dev/null 2>&1 || echo table
sh "$1" check 2> /dev/null
systemctl --quiet is-active overweave-guard || echo watcher
[ -e "/etc/systemd/system/docker.service.requires/$2" ] || echo boot
"""
_CHECK_ROUTES_SCRIPT = """\
PATH=$PATH:/usr/sbin:/sbin
way=$(sh "$1" check 2> /dev/null) || { echo "way $way"; ip -4 rule show; }
"""
_CHECK_RELAY_SCRIPT = """\
PATH=$PATH:/usr/sbin:/sbin
grep -qx relays=yes "$1/interface.conf" || exit 0
grep -qx 1 /proc/sys/net/ipv4/ip_forward || echo "net.ipv4.ip_forward is 0"
# iptables 1.8.7 prints the rule that it finds.
iptables -w 10 -C FORWARD -i "$2" -o "$2" -j ACCEPT > /dev/null 2>&1 ||
  echo "iptables lacks its rule in FORWARD"
"""


@frozen
class WireGuardSupport:
    """The tools and kernel features that a host has for running WireGuard.

    - ``wg``: whether the WireGuard tools are installed.
    - ``kernel``: whether the kernel supports WireGuard.
    - ``program``: whether the host has ``wireguard-go``, which runs WireGuard outside the kernel.
    - ``device``: whether the host has /dev/net/tun, which ``wireguard-go`` needs.
    - ``nft``: whether the host has nft, which is used to close ports.
    - ``release``: the kernel's version.
    """

    wg: bool = False
    kernel: bool = False
    program: bool = False
    device: bool = False
    nft: bool = False
    release: str = ""


def parse_public_key(text: str) -> str:
    """Validate and return a WireGuard public key, or raise `ValueError`. The key is written to the
    configuration of other hosts, so it must contain nothing else."""
    if not re.fullmatch(r"[A-Za-z0-9+/]{43}=", text.strip()):
        raise ValueError(f"{text!r:.80} is no public key")
    return text.strip()


@frozen
class TunnelPeer:
    """Another host, as this host's WireGuard reports it.

    - ``key``: the peer's public key.
    - ``endpoint``: the ADDRESS:PORT to which packets for the peer go; "" while that is unknown.
    - ``allowed``: the IPv4 ranges in its AllowedIPs.
    - ``handshake``: the time of the last handshake, in seconds since 1970; 0 for never.
    - ``keepalive``: the seconds between keepalives; 0 if none are sent.
    """

    key: str
    endpoint: str
    allowed: tuple[IPv4Network, ...]
    handshake: int = 0
    received: int = 0
    sent: int = 0
    keepalive: int = 0

    @property
    def at(self) -> str:
        """The IPv4 address of the peer's endpoint, or "" without one."""
        return normalize_ipv4(self.endpoint.rpartition(":")[0])


@frozen
class RunningTunnel:
    """The public key, listening port and peers of the running WireGuard interface. Its address and MTU are in
    `Interfaces`."""

    key: str
    port: int
    peers: tuple[TunnelPeer, ...] = ()


@frozen
class TunnelFacts:
    """The configuration and the current state of the WireGuard tunnel on one host.

    - ``running``: the state of the WireGuard interface; None if it does not exist.
    - ``files``: the text of each of `FILES` that exists, by path.
    - ``peers``: the text of peers.conf.
    - ``enabled``, ``active``: whether the tunnel's systemd unit starts at boot, and whether it has
      succeeded since the last boot.
    - ``packages``: the packages that Overweave installed for the tunnel.
    - ``closed``: the ports that accept traffic only through the tunnel.
    - ``routes``, ``routed``: the parsed routes.conf, and whether those routes are in effect in the kernel.
    - ``detour``: the route by which overlay packets bypass the tunnel; None if they don't.
    - ``unguarded``: the missing parts of the protection against unencrypted overlay traffic: ``table``
      (nftables rules), ``policies`` (xfrm policies), ``watcher`` (the service that restores the
      protection) and ``boot`` (the unit that sets it up before Docker starts).
    - ``stops_relaying``: the reasons why a host that should relay between peers forwards no packets.
    - ``now``: the host's time in seconds since 1970, for computing the age of handshakes.
    """

    tools: WireGuardSupport = field(default_factory=WireGuardSupport)
    running: RunningTunnel | None = None
    files: Mapping[str, str] = field(default_factory=dict)
    peers: str = ""
    enabled: bool = False
    active: bool = False
    packages: tuple[str, ...] = ()
    closed: tuple[str, ...] = ()
    routes: RoutesConfig = field(default_factory=RoutesConfig)
    routed: bool = False
    now: int = field(default=0, compare=False)
    detour: TunnelBypass | None = None
    unguarded: tuple[str, ...] = ()
    stops_relaying: tuple[str, ...] = ()

    @cached_property
    def settings(self) -> InterfaceConfig | None:
        """The parsed interface.conf, or None on a host without a tunnel."""
        return parse_interface_config(self.files.get(CONFIG, ""))

    def has_address(self, address: str) -> bool:
        """Return whether this is the host's address inside the tunnel, even while that is down."""
        return self.settings is not None and str(self.settings.address.ip) == address

    @cached_property
    def entries(self) -> tuple[PeerEntry, ...]:
        """The peers that peers.conf lists."""
        return parse_peer_entries(self.peers)

    @property
    def key(self) -> str:
        """The host's public key, "" while the tunnel is down."""
        return self.running.key if self.running else ""

    @cached_property
    def unapplied_peers(self) -> tuple[PeerEntry, ...]:
        """The configured peers that WireGuard does not have, or has with other addresses."""
        peers = self.running.peers if self.running else ()
        # Wider ones are the slices of a routed network.
        allowed_by_key = {
            p.key: {str(network.network_address) for network in p.allowed if network.prefixlen == 32}
            for p in peers
        }
        return tuple(
            entry for entry in self.entries if allowed_by_key.get(entry.key) != {*entry.allowed, *entry.kept}
        )

    @property
    def matches_peer_config(self) -> bool:
        """Whether WireGuard runs with exactly the configured peers."""
        return (
            self.running is not None
            and not self.unapplied_peers
            and len(self.running.peers) == len(self.entries)
        )

    @property
    def session_count(self) -> int:
        """The number of configured peers with which WireGuard has a session."""
        keys = {entry.key for entry in self.entries} - {entry.key for entry in self.unapplied_peers}
        return sum(p.key in keys and self.has_session(p) for p in self.running.peers) if self.running else 0

    def find_peer_for(self, address: str) -> TunnelPeer | None:
        """Return the WireGuard peer whose allowed IPs include ``address``, or None."""
        peers = self.running.peers if self.running and normalize_ipv4(address) else ()
        return next((p for p in peers if any(IPv4Address(address) in network for network in p.allowed)), None)

    def has_session(self, peer: TunnelPeer) -> bool:
        """Whether there is a session with a peer that WireGuard still accepts."""
        return bool(peer.handshake) and self.now - peer.handshake < SESSION_SECONDS


@define_question(
    query_script(_FIND_TOOLS_SCRIPT),
    query_script(_WG_DUMP_SCRIPT, INTERFACE),
    build_unit_state_query(UNIT_FILE),
    query_file(_CHECK_GUARD_SCRIPT, GUARD, GUARD_UNIT),
    query_file(_CHECK_ROUTES_SCRIPT, ROUTES_SCRIPT),
    query_file(_CHECK_RELAY_SCRIPT, FOLDER, INTERFACE),
    query_file("date +%s", UNIT_FILE),
    OWN_PACKAGES_QUERY,
    *build_file_queries((PEERS, ROUTES, CLOSED_PORTS_FILE, *FILES)),
)
def question(*results: CommandResult) -> TunnelFacts:
    """Read a host's WireGuard tunnel: its files, unit, routes and current peers, and the state of the rules
    that keep traffic inside it."""
    tools, running, unit, unguarded, detour, relay, now, packages, peers, routes, closed, *files = results
    state = parse_unit_state(unit.stdout)
    return TunnelFacts(
        _parse_tools(tools.stdout),
        _parse_wg_dump(running.stdout),
        collect_existing_files(FILES, files),
        peers.stdout,
        state.enabled,
        state.active,
        tuple(packages.stdout.split()),
        tuple(closed.stdout.split()),
        parse_routes(routes.stdout),
        bool(routes.stdout) and not detour.stdout,
        parse_uint(now.stdout.strip()) or 0,
        parse_tunnel_bypass(detour.stdout),
        tuple(dict.fromkeys(unguarded.stdout.split())),
        tuple(to_safe_line(line, 100) for line in relay.stdout.splitlines()),
    )


def _parse_tools(text: str) -> WireGuardSupport:
    """Parse which of wg, wireguard-go, nft, the kernel module and the tun device a host has, and its kernel
    release."""
    words = parse_key_values(text)
    return WireGuardSupport(
        "wg" in words,
        "kernel" in words,
        "program" in words,
        "device" in words,
        "nft" in words,
        to_safe_line(words.get("release", ""), 60),
    )


def _parse_wg_dump(text: str) -> RunningTunnel | None:
    """Parse the output of ``wg show INTERFACE dump``, from which the secrets were removed."""
    interface_row, *peer_rows = [line.split("\t") for line in text.splitlines()] or [[]]
    if len(interface_row) < 2:
        return None
    return RunningTunnel(
        parse_public_key(interface_row[0]),
        parse_uint(interface_row[1]) or 0,
        tuple(_parse_peer(columns) for columns in peer_rows),
    )


def _parse_peer(columns: Sequence[str]) -> TunnelPeer:
    """Parse one peer's row of ``wg show dump``, without the column of the preshared key."""
    key, endpoint, allowed, handshake, received, sent, keepalive = columns
    return TunnelPeer(
        key,
        "" if endpoint == "(none)" else endpoint,
        tuple(IPv4Network(cidr) for cidr in allowed.split(",") if cidr != "(none)" and ":" not in cidr),
        parse_uint(handshake) or 0,
        parse_uint(received) or 0,
        parse_uint(sent) or 0,
        parse_uint(keepalive) or 0,
    )
