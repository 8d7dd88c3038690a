"""The host's note of the subnets that its networks had before they were replaced. Pure.

It lasts until the next boot, as do the programs that may remember an address in them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

FORMER_SUBNETS_FILE = "/run/overweave/cache/former-subnets"


def format_former_subnets(network: str, subnets: Iterable[str]) -> str:
    return "".join(f"{subnet} {network}\n" for subnet in subnets)


def parse_former_subnets(text: str) -> dict[str, list[str]]:
    """Return the subnets by the name of their network."""
    subnets: dict[str, list[str]] = {}
    for subnet, _, network in (line.partition(" ") for line in dict.fromkeys(text.splitlines())):
        subnets.setdefault(network, []).append(subnet)
    return subnets
