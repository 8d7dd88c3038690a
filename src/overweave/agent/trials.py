"""Chooses the connections by which a host proves a policy.

Containers with the same terms have the same rights, and form a *group*. One pair of containers stands for two
groups, and each further container is probed at one allowed and one forbidden port.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from .measurements import DISCARD
from .pairing import pair_budget, pair_up
from .policy import EGRESS, ICMP, INGRESS, LAST_PORT, TCP, UDP, Denial
from .records import UNKNOWN_PORTS, Endpoint

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from .expectations import Expectations

    Group = Sequence[Endpoint]

OF_CHECK, OF_MONITOR = (1000, 256), (50, 25)
"""A round's most pairs of a sort that grows with the containers, and of one that grows with their square."""


class Trial(NamedTuple):
    """With a ``denial``, no probe to its one port may arrive. Without, one of the ``ports`` must answer."""

    client: Endpoint
    server: Endpoint
    ports: tuple[int, ...]
    denial: Denial | None = None
    protocol: str = TCP

    @property
    def direction(self) -> str:
        """That of the rules which forbid it; "" if it is allowed."""
        return self.denial.direction if self.denial else ""


def between(expected: Expectations, client: Endpoint, server: Endpoint) -> Iterator[Trial]:
    """At the ports where the server listens, at those that the rules name, and at one that they don't."""
    other = [port for port in (DISCARD, LAST_PORT) if expected.denial(client, server, port)][:1]
    if not server.container:
        # A host's own firewall may close what the policy allows.
        yield from (Trial(client, server, (port,), expected.denial(client, server, port)) for port in other)
        return
    offered = (*server.ports, *expected.named(INGRESS, server.terms, client.terms))
    ports = (*offered, *expected.named(EGRESS, client.terms, server.terms), *other)
    denials = {port: expected.denial(client, server, port) for port in ports}
    if not any(denials.values()):
        yield Trial(client, server, server.ports or (DISCARD,))
        return
    for port, denial in denials.items():
        # A container may have a firewall that admits only its own ports.
        if denial or port in offered or not server.ports:
            yield Trial(client, server, (port,), denial)


def choose_other_protocols(expected: Expectations, client: Endpoint, server: Endpoint) -> Iterator[Trial]:
    """Yield the trials of UDP and ICMP: what the rules name, and one more of each that they forbid."""
    for protocol in (UDP, ICMP) if server.container else ():
        named = expected.named(INGRESS, server.terms, client.terms, protocol)
        # A container may have a firewall that admits only its own ports.
        offered = [port or DISCARD for port in named]
        asked = [port or DISCARD for port in expected.named(EGRESS, client.terms, server.terms, protocol)]
        for port in dict.fromkeys((*offered, *asked, DISCARD)):
            denial = expected.denial(client, server, port, protocol)
            is_bound = protocol == UDP and not {port, UNKNOWN_PORTS}.isdisjoint(server.udp_ports)
            # From another host, only the kernel's refusal shows that a datagram has arrived. A program would
            # get that one, also a young container's that has bound the port since it was listed.
            if (is_bound or (server.young and protocol == UDP)) and client.host != server.host:
                continue
            if denial or port in offered or (port in asked and (is_bound or not server.ports)):
                yield Trial(client, server, (port if protocol == UDP else 0,), denial, protocol)


def trials(
    expected: Expectations,
    host: Endpoint,
    own: Iterable[Endpoint],
    others: Iterable[Endpoint],
    turn: int | None,
) -> Iterator[Trial]:
    """``turn`` counts a monitor's rounds, which get to all pairs in turn. It is None for `check`."""
    local, remote = _groups(expected, own), _groups(expected, others)
    (linear, square), turn = OF_CHECK if turn is None else OF_MONITOR, turn or 0
    sorts = (
        ([[host]], local, linear),
        (local, [[host]], linear),
        ([*local, [host]], remote, square),
        # Only these take entries of the neighbour table. They come last, when few members are left to cover.
        (local, local, min(square, pair_budget() // 2)),
    )
    covered: set[tuple[str, str, str]] = set()
    members: list[Trial] = []
    for of_clients, of_servers, most in sorts:
        for index in _window(len(of_clients) * len(of_servers), most, turn):
            # By diagonals, so that a window has as many different groups as it can.
            step, at = divmod(index, len(of_clients))
            clients, servers = of_clients[at], of_servers[(at + step) % len(of_servers)]
            if clients is servers:
                servers = [*servers[1:], servers[0]]
            if clients[0] is not servers[0]:
                first = list(between(expected, clients[0], servers[0]))
                yield from (*first, *choose_other_protocols(expected, clients[0], servers[0]))
                for trial in {one.direction: one for one in first}.values():
                    members += _uncovered(trial, clients, servers, covered)
    members.sort(key=lambda trial: trial.server.host != host.host)
    for index in _window(len(members), linear, turn):
        like = members[index]
        its = between(expected, like.client, like.server)
        yield from [trial for trial in its if trial.direction == like.direction][:1]


def _groups(expected: Expectations, endpoints: Iterable[Endpoint]) -> list[Group]:
    """A host with other rules lists other terms, so nothing is known of its containers."""
    groups: dict[tuple[str, ...], list[Endpoint]] = {}
    for endpoint in endpoints:
        if endpoint.policy == expected.digest:
            groups.setdefault(endpoint.terms, []).append(endpoint)
    # The one that stands for a group should listen, and should not be starting.
    return [sorted(groups[terms], key=lambda one: (one.young, not one.ports)) for terms in sorted(groups)]


def _window(count: int, most: int, turn: int) -> Iterable[int]:
    return range(count) if count <= most else ((turn * most + step) % count for step in range(most))


def _uncovered(
    trial: Trial, clients: Group, servers: Group, covered: set[tuple[str, str, str]]
) -> list[Trial]:
    """Like the ``trial``, for the members that have not yet had its verdict in their role."""
    # The other host would hide a hole.
    if trial.denial and trial.client.host != trial.server.host:
        return []

    def lacking(group: Group, role: str) -> list[Endpoint]:
        if trial.direction not in ("", role):
            return []
        found = [one for one in group[1:] if one.terms and (one.id, role, trial.direction) not in covered]
        covered.update((one.id, role, trial.direction) for one in group)
        return found

    sources, targets = lacking(clients, EGRESS), lacking(servers, INGRESS)
    pairs = pair_up(sources or clients[:1], targets or servers[:1]) if sources or targets else []
    return [trial._replace(client=client, server=server) for client, server in pairs if client is not server]
