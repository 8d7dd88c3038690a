"""The addresses that a host talks to: the administrator's, its name servers, and those of its connections."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address

from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.dns import RESOLV_CONF_QUERY, parse_resolvers

# ss shows only connections of the host, and the kernel's table also those of containers. A peer is what sends
# to an address that the host has now: the other addresses are containers', and outlast their networks here.
# Only addresses that may be in a private network matter. A busy web server has many thousands of others.
_CONNECTED_SCRIPT = r"""
own=$(ip -o -4 address | sed 's|.* inet \([0-9.]*\).*|dst=\1|')
{
  ss -Hntu state connected | sed -E 's/\[::ffff://g; s/.* ([0-9.]+)[^ ]* +([0-9.]+)[^ ]* *$/src=\2 dst=\1/'
  grep -v -m 50000 UNREPLIED /proc/net/nf_conntrack
} 2> /dev/null | grep -oE 'src=(10|100|172|192|198[.]1[89])[.][0-9.]+ dst=[0-9.]+' | grep -wF "$own" |
  sed 's/src=//; s/ .*//' | sort -u | sed 1000q
"""


@frozen
class Peers:
    """The IPv4 addresses that a host communicates with.

    ``came_from`` is the address from which this run's ssh connection reaches the host, such as that of a
    jump host. None if it is unknown, or no IPv4 address.
    """

    came_from: IPv4Address | None = None
    resolvers: tuple[IPv4Address, ...] = ()
    connected: tuple[IPv4Address, ...] = ()


@define_question(
    query_script(read_bundled_script("remote/came-from.sh") + "came_from"),
    RESOLV_CONF_QUERY,
    query_script(_CONNECTED_SCRIPT),
)
def question(came_from: CommandResult, resolver_files: CommandResult, connected: CommandResult) -> Peers:
    """Read a host's ssh client address, its name servers, and the peers of its connections."""
    return Peers(
        next(iter(_parse_remote_ipv4_addresses([came_from.stdout])), None),
        parse_resolvers(resolver_files.stdout),
        tuple(_parse_remote_ipv4_addresses(connected.stdout.splitlines())),
    )


def _parse_remote_ipv4_addresses(texts: Iterable[str]) -> Iterable[IPv4Address]:
    """Yield the valid IPv4 addresses in ``texts``, except loopback, multicast and unspecified ones."""
    for text in texts:
        try:
            parsed = ip_address(text.strip().partition("%")[0])
        except ValueError:
            continue
        address = parsed.ipv4_mapped if isinstance(parsed, IPv6Address) else parsed
        if address and not (address.is_loopback or address.is_multicast or address.is_unspecified):
            yield address
