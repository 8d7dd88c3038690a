"""A few hosts that represent all. Routes and firewall rules treat addresses alike between the edges of their
ranges, so a host that is fine with these peers is fine with a thousand. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from ipaddress import ip_address

from overweave.overlay.addresses import Advertise


class Samples:
    def __init__(self, advertise: Mapping[str, Advertise]) -> None:
        self._hosts = sorted((int(ip_address(one.address)), name) for name, one in advertise.items())

    def peers(self, host: str, ranges: Iterable[tuple[int, int]]) -> set[str]:
        """At least one other host of each part into which ``ranges`` cut the addresses."""
        edges = {0, *(edge for first, last in ranges for edge in (first, last + 1))}
        starts = {bisect_left(self._hosts, (edge, "")) for edge in edges}
        # Two, because one may be the host itself.
        return {name for at in starts for _, name in self._hosts[at : at + 2]} - {host}
