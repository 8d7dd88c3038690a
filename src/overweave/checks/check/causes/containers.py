"""Finds the causes that lie inside a container: in its address, its ports and its resolver. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address

from overweave.agent.model.records import Endpoint, LookupTrace
from overweave.agent.probe import dns
from overweave.core.findings import Finding
from overweave.core.printable import to_safe_line
from overweave.remote.firewall.rules import Packet

from . import filters, links
from .places import LINK, RESOLVER, RULE, SETTING, Place

ENGINE, DNS_PORT = dns.RESOLVER


def check_address(place: Place, endpoint: Endpoint) -> Iterator[Finding]:
    if not place.find_holder(IPv4Address(endpoint.address)):
        yield place.blame(LINK, f"no interface has {endpoint.address}, its address on {endpoint.network}")


def check_local_ports(place: Place) -> Iterator[Finding]:
    if not place.has_free_port:
        settings = map(place.format_sysctl, ("ip_local_port_range", "ip_local_reserved_ports"))
        yield place.blame(SETTING, f"no local port is free, with {' and '.join(settings)}")


def check_lookup(place: Place, trace: LookupTrace, target: Endpoint | None) -> Iterator[Finding]:
    """Yield what keeps a lookup of ``target``, or else of an outside name, from the engine's resolver."""
    if target and trace.hosts_file_address not in ("", target.address):
        yield place.blame(RESOLVER, f"/etc/hosts gives {trace.hosts_file_address} for {target.container}")
    if ENGINE not in trace.resolvers:
        servers = ", ".join(trace.resolvers)
        yield place.blame(RESOLVER, f"/etc/resolv.conf leads to {servers}, not to Docker's resolver {ENGINE}")
    yield from links.check_ports([links.Port(place, x) for x in place.links.values() if x.name == "lo"])
    query = Packet("udp", IPv4Address("127.0.0.1"), IPv4Address(ENGINE), DNS_PORT, "lo", outgoing=True)
    if ENGINE in trace.asked:
        yield from filters.find_untracking(place, query)
        yield place.blame(RULE, f"queries are missing the NAT rule that leads {ENGINE}:53 to the resolver")
    yield from (cause for cause, is_certain in filters.find_drops(place, query) if is_certain)


def check_upstream(place: Place, trace: LookupTrace, failing: Sequence[Endpoint]) -> Iterator[Finding]:
    """Yield the name server that the engine asks in vain for a container, and where it has that from.
    ``failing`` are the containers of the host that resolve no outside names."""
    # No query is captured if the server's address does not even answer ARP.
    for server in (*trace.asked, *trace.recorded):
        seen = f"the engine forwards outside names to {server}"
        if server in trace.own_servers:
            yield place.blame(RESOLVER, f"{seen}, which `--dns` names, and gets no useful answer")
        elif server not in trace.host_servers:
            current = f"the host now uses {', '.join(trace.host_servers)} (moby/moby#25452)"
            yield place.blame(RESOLVER, f"{seen}, but {current}", _format_restarts(failing))


def _format_restarts(endpoints: Sequence[Endpoint]) -> str:
    names = sorted({to_safe_line(end.container) for end in endpoints if not end.service})
    services = sorted({to_safe_line(end.service) for end in endpoints if end.service})
    commands = [f"`docker restart {shlex.join(names)}` there"] if names else []
    commands += (f"`docker service update --force {shlex.quote(name)}` on a manager" for name in services)
    return f"a container gets its name servers when it starts: {', '.join(commands)}"
