"""The network namespaces on a probe's path, as the hosts' agents report them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Interface
from typing import Any

from overweave.core.findings import Finding, error
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.fleet.layers import Layer
from overweave.remote.firewall import nft
from overweave.remote.firewall.evaluate import GUARD_TABLE
from overweave.remote.firewall.iptables import TABLE_PRIORITIES, parse_iptables
from overweave.remote.firewall.rules import Address, Table, Tool

LINK, ROUTE, RULE, SETTING, RESOLVER = "path.link", "path.route", "path.rule", "path.setting", "path.resolver"
LAYER_BY_CAUSE = {
    LINK: Layer.DATA,
    ROUTE: Layer.ROUTE,
    RULE: Layer.FIREWALL,
    SETTING: Layer.HOST,
    RESOLVER: Layer.NAMES,
}
"""The checks under which causes are reported, each with the layer in which doctor would find it."""


@frozen
class Link:
    """A network interface.

    - ``peer_index``: for a veth, the index of its other end.
    - ``master``, ``port_state``, ``isolated``: its bridge, and its settings as a port of that.
    - ``vni``, ``udp_port``, ``local``: the settings of a VXLAN device.
    """

    name: str
    kind: str
    index: int
    peer_index: int
    flags: tuple[str, ...]
    mtu: int
    mac: str
    addresses: tuple[IPv4Interface, ...]
    master: str
    port_state: str
    isolated: bool
    vni: int
    udp_port: int
    local: str

    def find_subnet(self, address: Address) -> str:
        """Return the interface's subnet that contains an address, or ""."""
        return next((str(own.network) for own in self.addresses if address in own.network), "")


@frozen
class FdbEntry:
    """Where a ``bridge`` sends frames for a MAC address or, with a ``remote``, where a VXLAN device does."""

    mac: str
    link: str
    bridge: str
    state: str
    remote: str
    vni: int


@dataclass(frozen=True, eq=False)
class Place:
    """The network namespace of a host, a container or an overlay.

    - ``path``: its file; "" for the host's own.
    - ``title``: its name in reports, as in "in web (host1)".
    - ``neighbours``: the MAC address by interface and IP address; "" while ARP gets no answer.
    - ``dropping_queues``: by interface, the qdisc that dropped packets while the probes were repeated.
    - ``tables``: the packet filters, except Overweave's. Those of iptables have only the rules that were hit.
    """

    host: str
    path: str
    title: str
    links: Mapping[str, Link]
    neighbours: Mapping[tuple[str, str], str]
    fdb: tuple[FdbEntry, ...]
    sysctls: Mapping[str, str]
    has_free_port: bool
    dropping_queues: Mapping[str, str]
    tables: tuple[Table, ...]

    def find_holder(self, address: Address) -> Link | None:
        """Return the interface that has an address; loopback only if no other has it."""
        holders = (x for x in self.links.values() if any(own.ip == address for own in x.addresses))
        return min(holders, key=lambda link: link.name == "lo", default=None)

    def format_sysctl(self, name: str) -> str:
        return f"net.ipv4.{name} = {self.sysctls.get(name)}"

    def blame(self, check: str, seen: str, fix: str = "") -> Finding:
        """Return a cause that lies in this namespace."""
        text = f"{self.title.removesuffix(f' ({self.host})').removesuffix(f' on {self.host}')}, {seen}"
        return error(check, to_safe_line(text if self.path else seen, 600), fix=fix, host=self.host)


def decode_place(host: str, path: str, title: str, state: Any) -> Place | None:
    """Build a place from an agent's untrusted answer, or return None if that makes no sense."""
    with suppress(LookupError, TypeError, AttributeError, ValueError, OverflowError):
        return Place(
            host,
            path,
            title,
            {link.name: link for link in map(_decode_link, state["links"])},
            {(str(n["dev"]), str(n["dst"])): str(n.get("lladdr", "")) for n in state["neighbours"]},
            tuple(map(_decode_fdb_entry, state["fdb"])),
            {name: str(value) for name, value in state["sysctls"].items()},
            bool(state["has_free_port"]),
            {str(link): str(kind) for link, kind in state["queues"]},
            _decode_tables(state),
        )
    return None


def _decode_link(raw: Any) -> Link:
    info = raw.get("linkinfo", {})
    kind, is_port = str(info.get("info_kind", "")), info.get("info_slave_kind") == "bridge"
    port = info.get("info_slave_data", {}) if is_port else {}
    vxlan = info.get("info_data", {}) if kind == "vxlan" else {}
    addresses = (a for a in raw.get("addr_info", ()) if a.get("family") == "inet")
    return Link(
        str(raw["ifname"]),
        kind,
        int(raw["ifindex"]),
        int(raw.get("link_index", 0)) if kind == "veth" else 0,
        tuple(map(str, raw["flags"])),
        int(raw["mtu"]),
        str(raw.get("address", "")),
        tuple(IPv4Interface(f"{a['local']}/{a['prefixlen']}") for a in addresses),
        str(raw["master"]) if is_port else "",
        str(port.get("state", "")),
        bool(port.get("isolated")),
        int(vxlan.get("id", 0)),
        int(vxlan.get("port", 0)),
        str(vxlan.get("local", "")),
    )


def _decode_fdb_entry(raw: Any) -> FdbEntry:
    mac, link, bridge, state, remote = (
        str(raw.get(k, "")) for k in ("mac", "ifname", "master", "state", "dst")
    )
    return FdbEntry(mac, link, bridge, state, remote, int(raw.get("vni", 0)))


def _decode_tables(state: Any) -> tuple[Table, ...]:
    tables = [
        table
        for tool, text in state["iptables"].items()
        for table in parse_iptables(text, Tool(tool), with_nat=True)
    ]
    with suppress(nft.Unreadable):
        tables += (
            table
            for table in nft.parse_nft(*state["nft"], families=(*nft.FAMILIES, "bridge"))
            if not table.name.startswith(GUARD_TABLE)
            and not (table.family == "ip" and table.name in TABLE_PRIORITIES)
        )
    return tuple(tables)
