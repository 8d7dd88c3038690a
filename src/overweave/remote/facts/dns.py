"""The name servers of a host, and whether the host can resolve its own name."""

from __future__ import annotations

from ipaddress import IPv4Address

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen

from .parsing import ipv4
from .question import asks

# The file of systemd-resolved has the servers behind 127.0.0.53.
FILES = query_script("cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null; true")


@frozen
class Names:
    """``knows_itself`` is None if that is unknown."""

    resolvers: tuple[IPv4Address, ...]
    knows_itself: bool | None


@asks(
    FILES,
    # `getent hosts` asks for an IPv6 address first, and so the name servers, though /etc/hosts has the name.
    query_script('timeout 2 getent ahostsv4 "$(uname -n)"'),
)
def question(files: Result, own: Result) -> Names:
    # getent ends with 2 if nobody knows the name, and timeout with 124 if nobody answers.
    known = {0: True, 2: False, 124: False}.get(own.status)
    return Names(resolvers(files.stdout), known)


def resolvers(files: str) -> tuple[IPv4Address, ...]:
    """The name servers in the text of `FILES`."""
    lines = (line.split() for line in files.splitlines())
    servers = (words[1] for words in lines if len(words) > 1 and words[0] == "nameserver")
    return tuple(dict.fromkeys(IPv4Address(server) for server in servers if ipv4(server)))
