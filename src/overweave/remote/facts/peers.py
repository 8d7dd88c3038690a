"""The addresses that a host talks to: the administrator's, its name servers, and those of its connections."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.core.render import script

from .dns import FILES, resolvers
from .question import asks


@frozen
class Peers:
    """``came_from`` is the address from which this run's ssh connection reaches the host, such as that of a
    jump host. None if it is unknown, or no IPv4 address."""

    came_from: IPv4Address | None = None
    resolvers: tuple[IPv4Address, ...] = ()
    connected: tuple[IPv4Address, ...] = ()


@asks(
    query_script(script("came-from.sh") + "came_from"),
    FILES,
    # ss shows only connections of the host, and the kernel's table also those of containers. Only addresses
    # that may be in a private network matter here. A busy web server has many thousands of others.
    query_script(
        "{\n"
        "  ss -Hntu state connected | sed 's/[[:space:]]*$//; s/.*[[:space:]]/=/; s/\\[::ffff://'\n"
        "  grep -v -m 50000 UNREPLIED /proc/net/nf_conntrack\n"
        "} 2> /dev/null | grep -oE '=(10|100|172|192)[.][0-9.]+' | sort -u | sed 's/=//; 1000q'"
    ),
)
def question(came_from: Result, files: Result, connected: Result) -> Peers:
    return Peers(
        next(iter(_addresses([came_from.stdout])), None),
        resolvers(files.stdout),
        tuple(_addresses(connected.stdout.splitlines())),
    )


def _addresses(texts: Iterable[str]) -> Iterable[IPv4Address]:
    for text in texts:
        try:
            found = ip_address(text.strip().partition("%")[0])
        except ValueError:
            continue
        address = found.ipv4_mapped if isinstance(found, IPv6Address) else found
        if address and not (address.is_loopback or address.is_multicast or address.is_unspecified):
            yield address
