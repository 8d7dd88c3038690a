"""The files in which a host keeps the settings of its tunnel, its peers and its routes."""

from __future__ import annotations

from dataclasses import field
from ipaddress import IPv4Interface

from overweave.core.frozen import frozen

from .parsing import ipv4, number, properties


@frozen
class Settings:
    """The text of interface.conf, which scripts read as shell variables. ``relays``: the host also passes
    on packets between others. ``keeps``: its own address, if the overlay knows it by that."""

    port: int
    address: IPv4Interface
    mtu: int
    relays: bool = False
    keeps: str = ""

    def text(self) -> str:
        relays = "yes" if self.relays else ""
        keeps = f"keeps={self.keeps}\n" if self.keeps else ""
        return f"port={self.port}\naddress={self.address}\nmtu={self.mtu}\nrelays={relays}\n{keeps}"


def parse_settings(text: str) -> Settings | None:
    """None for a text that makes no sense: it is written anew then."""
    values = properties(text)
    port, mtu = number(values.get("port", "")), number(values.get("mtu", ""))
    try:
        address = IPv4Interface(values.get("address", ""))
    except ValueError:
        return None
    keeps = ipv4(values.get("keeps", ""))
    return Settings(port, address, mtu, bool(values.get("relays")), keeps) if port and mtu else None


KEEPALIVE = 25
"""Seconds. Shorter than any router remembers where a packet came from."""


@frozen
class Entry:
    """What peers.conf says of another host.

    ``host`` is its name, which only people read. ``key`` is its public key, "" while nobody knows it.
    ``endpoint`` is the HOST:PORT to which packets go, "" if the other host begins. ``allowed`` has the
    addresses in the tunnel that are reached through it. ``begins``: this host begins, with keepalives.
    ``kept`` has the address by which the overlay knows each of ``allowed``, if any of them differs.
    """

    host: str = field(compare=False)
    endpoint: str
    allowed: tuple[str, ...]
    begins: bool
    key: str = ""
    kept: tuple[str, ...] = ()

    @property
    def advertised(self) -> tuple[str, ...]:
        """The address by which the overlay knows each of ``allowed``."""
        return self.kept or self.allowed

    def text(self) -> str:
        lines = [
            f"# {self.host}",
            "[Peer]",
            f"PublicKey = {self.key}",
            *(f"AllowedIPs = {'/32, '.join(some)}/32" for some in (self.allowed, self.kept) if some),
            *([f"Endpoint = {self.endpoint}"] if self.endpoint else []),
            *([f"PersistentKeepalive = {KEEPALIVE}"] if self.begins else []),
        ]
        return "".join(f"{line}\n" for line in lines)


def parse_entries(text: str) -> tuple[Entry, ...]:
    entries = []
    for part in text.split("# ")[1:]:
        host, *lines = part.splitlines() or [""]
        pairs = [(key.strip(), value.strip()) for key, _, value in (line.partition("=") for line in lines)]
        values = dict(pairs)
        allowed, *kept = [_addresses(value) for key, value in pairs if key == "AllowedIPs"] or [("",)]
        begins, key = "PersistentKeepalive" in values, values.get("PublicKey", "")
        entries.append(Entry(host, values.get("Endpoint", ""), allowed, begins, key, kept[0] if kept else ()))
    return tuple(entries)


def _addresses(text: str) -> tuple[str, ...]:
    return tuple(one.strip().removesuffix("/32") for one in text.split(","))


@frozen
class Routes:
    """The text of routes.conf: which packets go through the tunnel although their addresses are not in it.

    ``ports`` are as in ``udp/4789``; without any, no packet does. ``only`` has the addresses to which they go
    that way, if not to all other hosts.
    """

    ports: tuple[str, ...] = ()
    only: tuple[str, ...] = ()

    @property
    def whole(self) -> bool:
        return bool(self.ports) and not self.only

    def text(self) -> str:
        return f"ports='{' '.join(self.ports)}'\nonly='{' '.join(self.only)}'\n" if self.ports else ""


def parse_routes(text: str) -> Routes:
    values = {key: tuple(value.replace("'", "").split()) for key, value in properties(text).items()}
    return Routes(values.get("ports", ()), values.get("only", ()))
