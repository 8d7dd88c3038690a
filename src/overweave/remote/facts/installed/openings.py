"""The record of what Overweave has opened in a host's firewall."""

from __future__ import annotations

import json
import re
from ipaddress import ip_address

from overweave.core.command import CommandResult, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.between.report import Port
from overweave.remote.firewall.rules import Address, Tool

FOLDER = "/etc/overweave/firewall"
RECORD, SCRIPT = f"{FOLDER}/record.json", f"{FOLDER}/rules.sh"

UFW, FIREWALLD = "ufw", "firewalld"
ESP = Port("esp", 0)
IN, OUT, TUNNEL_IN, TUNNEL_OUT, RELAY = TRAFFIC = ("in", "out", "tunnel in", "tunnel out", "relay")
"""What passes: the ports from the peers or to them, or all that comes out of the tunnel, goes into it, or is
forwarded inside of it."""


@frozen
class RuleLocation:
    """The location in a host's firewall where rules are added.

    - ``kind``: the firewall program: `UFW`, `FIREWALLD` or a `Tool`.
    - ``family``: the address family. For ufw, no further field is set.
    - ``table``: the iptables or nft table. For firewalld it is the zone, or "" for the WireGuard tunnel's
      interface.
    - ``file``: the file that restores the iptables or nft chain at boot; "" if none is known.
    """

    kind: str
    family: str = ""
    table: str = ""
    chain: str = ""
    file: str = ""

    @property
    def words(self) -> tuple[str, ...]:
        """The location as the tuple (kind, family, table, chain, file)."""
        return (self.kind, self.family, self.table, self.chain, self.file)

    @property
    def is_valid(self) -> bool:
        """Whether the kind is known and the names are safe to use. They come from the host, and go into
        rules."""
        plain = all(re.fullmatch(r"[\w./-]{0,100}", word, re.ASCII) for word in self.words)
        return plain and self.kind in (UFW, FIREWALLD, *Tool) and "/" not in self.table + self.chain


@frozen
class Openings:
    """The traffic that Overweave has allowed in a host's firewall.

    - ``places``: pairs of a rule location and the kind of `TRAFFIC` that it lets through; empty if nothing is
      opened on the host.
    - ``peers``: the addresses of the other hosts.
    - ``ports``: this host's ports that accept traffic from the peers.
    - ``peer_ports``: the peers' ports to which this host may send.
    """

    places: frozenset[tuple[RuleLocation, str]] = frozenset()
    peers: frozenset[Address] = frozenset()
    ports: frozenset[Port] = frozenset()
    peer_ports: frozenset[Port] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.places)

    def __or__(self, other: Openings) -> Openings:
        return Openings(
            self.places | other.places,
            self.peers | other.peers,
            self.ports | other.ports,
            self.peer_ports | other.peer_ports,
        )

    def __repr__(self) -> str:
        """The same in every run, for a plan's digest. The order of a set is not."""
        return self.text()

    def text(self) -> str:
        """Serialize the allowed ports, peers and rule locations as JSON, in a stable order."""
        return json.dumps(
            {
                "places": sorted((*place.words, traffic) for place, traffic in self.places),
                "peers": sorted(map(str, self.peers)),
                "ports": sorted((port.protocol, port.number) for port in self.ports),
                "peer_ports": sorted((port.protocol, port.number) for port in self.peer_ports),
            }
        )


@define_question(query_file('head -c 1048576 "$1"', RECORD))
def question(result: CommandResult) -> Openings:
    """Read the file that lists the traffic that Overweave has allowed in a host's firewall. The result is
    empty if the file is missing or invalid."""
    try:
        raw = json.loads(result.stdout)
        recorded = Openings(
            frozenset((RuleLocation(*words), traffic) for *words, traffic in raw["places"]),
            # Through its number: the text of an IPv6 address may have any scope.
            frozenset(ip_address(ip_address(peer).packed) for peer in raw["peers"]),
            frozenset(Port(*port) for port in raw["ports"]),
            frozenset(Port(*port) for port in raw["peer_ports"]),
        )
        valid = all(place.is_valid and traffic in TRAFFIC for place, traffic in recorded.places) and all(
            port == ESP or (port.protocol in ("tcp", "udp") and port.number in range(1, 65536))
            for port in recorded.ports | recorded.peer_ports
        )
    except (ValueError, TypeError, LookupError, RecursionError):
        return Openings()
    return recorded if valid else Openings()


@define_question(query_script('sh "$1" check 2> /dev/null || echo "$1"', SCRIPT))
def missing_rules_question(result: CommandResult) -> tuple[str, ...]:
    """List the parts of a host's firewall that have lost rules which Overweave added."""
    return tuple(dict.fromkeys(to_safe_line(line, 100) for line in result.stdout.splitlines()[:8]))
