"""The files in which a host keeps the settings of its tunnel, its peers and its routes."""

from __future__ import annotations

from dataclasses import field
from ipaddress import IPv4Interface

from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import normalize_ipv4, parse_properties, parse_uint


@frozen
class InterfaceConfig:
    """The settings of a host's WireGuard interface in interface.conf, which scripts read as shell variables.

    - ``address``: the host's address inside the tunnel.
    - ``relays``: whether the host also forwards packets between other hosts.
    - ``keeps``: the host's own address outside the tunnel, if the overlay knows the host by that address;
      otherwise "".
    """

    port: int
    address: IPv4Interface
    mtu: int
    relays: bool = False
    keeps: str = ""

    def text(self) -> str:
        """Render the text of interface.conf."""
        relays = "yes" if self.relays else ""
        keeps = f"keeps={self.keeps}\n" if self.keeps else ""
        return f"port={self.port}\naddress={self.address}\nmtu={self.mtu}\nrelays={relays}\n{keeps}"


def parse_interface_config(text: str) -> InterfaceConfig | None:
    """Parse interface.conf. Return None if it is malformed, in which case it is written anew."""
    values = parse_properties(text)
    port, mtu = parse_uint(values.get("port", "")), parse_uint(values.get("mtu", ""))
    try:
        address = IPv4Interface(values.get("address", ""))
    except ValueError:
        return None
    keeps = normalize_ipv4(values.get("keeps", ""))
    return InterfaceConfig(port, address, mtu, bool(values.get("relays")), keeps) if port and mtu else None


KEEPALIVE_SECONDS = 25
"""The interval of keepalives, which is shorter than any router keeps a NAT mapping."""


@frozen
class PeerEntry:
    """The section of WireGuard's peers.conf that describes another host.

    - ``host``: the peer's name, which only people read.
    - ``endpoint``: the HOST:PORT to which packets go; "" if the peer initiates the connection.
    - ``allowed``: the tunnel addresses that are reached through the peer.
    - ``begins``: whether this host initiates the connection, and sends keepalives.
    - ``key``: the peer's public key; "" while that is unknown.
    - ``kept``: for each tunnel address in ``allowed``, the address by which the overlay knows that host;
      empty if none of them differs.
    """

    host: str = field(compare=False)
    endpoint: str
    allowed: tuple[str, ...]
    begins: bool
    key: str = ""
    kept: tuple[str, ...] = ()

    @property
    def advertised(self) -> tuple[str, ...]:
        """The addresses that the overlay uses for the hosts reached through this WireGuard peer: ``kept`` if
        set, else their tunnel addresses."""
        return self.kept or self.allowed

    def text(self) -> str:
        """Render the peer's section of peers.conf."""
        lines = [
            f"# {self.host}",
            "[Peer]",
            f"PublicKey = {self.key}",
            *(
                f"AllowedIPs = {'/32, '.join(addresses)}/32"
                for addresses in (self.allowed, self.kept)
                if addresses
            ),
            *([f"Endpoint = {self.endpoint}"] if self.endpoint else []),
            *([f"PersistentKeepalive = {KEEPALIVE_SECONDS}"] if self.begins else []),
        ]
        return "".join(f"{line}\n" for line in lines)


def parse_peer_entries(text: str) -> tuple[PeerEntry, ...]:
    """Parse the [Peer] sections of WireGuard's peers.conf."""
    entries = []
    for section in text.split("# ")[1:]:
        host, *lines = section.splitlines() or [""]
        pairs = [(key.strip(), value.strip()) for key, _, value in (line.partition("=") for line in lines)]
        values = dict(pairs)
        allowed, *kept = [_parse_allowed_ips(value) for key, value in pairs if key == "AllowedIPs"] or [("",)]
        initiates, key = "PersistentKeepalive" in values, values.get("PublicKey", "")
        entries.append(
            PeerEntry(host, values.get("Endpoint", ""), allowed, initiates, key, kept[0] if kept else ())
        )
    return tuple(entries)


def _parse_allowed_ips(text: str) -> tuple[str, ...]:
    return tuple(cidr.strip().removesuffix("/32") for cidr in text.split(","))


@frozen
class RoutesConfig:
    """The contents of routes.conf, which selects packets to send through the WireGuard tunnel although they
    are not addressed to a tunnel address.

    - ``ports``: the ports to select, as in ``udp/4789``; if empty, no packet is selected.
    - ``only``: the destination addresses to which the selection is limited; if empty, it applies to all other
      hosts.
    """

    ports: tuple[str, ...] = ()
    only: tuple[str, ...] = ()

    @property
    def covers_all_hosts(self) -> bool:
        """Whether the ports are routed through the tunnel to all other hosts."""
        return bool(self.ports) and not self.only

    def text(self) -> str:
        """Render the text of routes.conf, which is empty without ports."""
        return f"ports='{' '.join(self.ports)}'\nonly='{' '.join(self.only)}'\n" if self.ports else ""


def parse_routes(text: str) -> RoutesConfig:
    """Parse routes.conf, which lists the ports and destinations that are routed into the tunnel."""
    values = {key: tuple(value.replace("'", "").split()) for key, value in parse_properties(text).items()}
    return RoutesConfig(values.get("ports", ()), values.get("only", ()))
