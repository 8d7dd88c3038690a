"""What the kernel knows of the sockets of running containers."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

from overweave.core.command import query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader

ESTABLISHED, LISTEN, UNCONNECTED = "01", "0A", "07"
"""States in /proc/net/tcp. The last is that of a UDP socket which only waits."""
MAX_SOCKETS = 20_000
"""Nothing is concluded about a container that has more."""
_READ_TABLES = f"""\
cd "/proc/$1/net" && grep '^Udp:' snmp || exit
cat tcp tcp6 udp udp6 2> /dev/null | grep -E ' ({ESTABLISHED}|{LISTEN}|{UNCONNECTED}) [0-9A-F]{{8}}:' |
  head -n {MAX_SOCKETS + 1}
"""


@frozen
class SocketUse:
    """How the programs in a network namespace use addresses.

    - ``has_sent_datagrams``: since the container's start. A look-up of a name is one.
    - ``listens``: others can call it.
    - ``calls``: it has a connection to others that it has opened itself.
    - ``needed``: its own addresses from which it calls, or at which alone it listens.
    - ``is_bound``: it listens at such an address.
    """

    has_sent_datagrams: bool = False
    listens: bool = False
    calls: bool = False
    needed: frozenset[str] = frozenset()
    is_bound: bool = False


class _Socket(NamedTuple):
    address: IPv4Address | IPv6Address
    port: str
    is_connected: bool


def read_socket_uses(reader: Reader, pids: Mapping[str, int]) -> dict[str, SocketUse | None]:
    """Return the use of sockets by each of these containers; None if it is unknown."""
    answers = reader.ask(*(query_script(_READ_TABLES, str(pid)) for pid in pids.values())) if pids else ()
    return {name: parse_socket_use(answer.stdout) for name, answer in zip(pids, answers, strict=True)}


def parse_socket_use(text: str) -> SocketUse | None:
    """Read the two lines on UDP of /proc/net/snmp, followed by the rows of the tables of sockets."""
    with contextlib.suppress(ValueError, LookupError, struct.error):
        names, numbers, *rows = (line.split() for line in text.splitlines())
        if len(rows) > MAX_SOCKETS:
            return None
        sockets = [*_parse_outward_sockets(rows)]
        listeners = [socket for socket in sockets if not socket.is_connected]
        ports = {socket.port for socket in listeners}
        callers = [socket for socket in sockets if socket.is_connected and socket.port not in ports]
        return SocketUse(
            has_sent_datagrams=int(numbers[names.index("OutDatagrams")]) > 0,
            listens=bool(listeners),
            calls=bool(callers),
            needed=frozenset(str(s.address) for s in (*listeners, *callers) if not s.address.is_unspecified),
            is_bound=any(not socket.address.is_unspecified for socket in listeners),
        )
    return None


def _parse_outward_sockets(rows: list[list[str]]) -> Iterator[_Socket]:
    for row in rows:
        digits, _, port = row[1].partition(":")
        # The kernel prints each four bytes as a number, and the hosts are little-endian.
        words = (int(digits[start : start + 8], 16) for start in range(0, len(digits), 8))
        address = ip_address(b"".join(struct.pack("<I", word) for word in words))
        if isinstance(address, IPv6Address) and address.ipv4_mapped:
            address = address.ipv4_mapped
        if not address.is_loopback:
            yield _Socket(address, port, row[3] == ESTABLISHED)
