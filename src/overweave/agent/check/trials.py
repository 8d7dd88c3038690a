"""Chooses the connections by which a host proves a policy.

Containers with the same terms have the same rights, and form a *group*. One pair of containers stands for two
groups, and each further container is probed at one allowed and one forbidden port.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.policy import EGRESS, ICMP, INGRESS, LAST_PORT, TCP, UDP, Denial
from overweave.agent.model.records import UNKNOWN_PORTS, Endpoint

from .measurements import DISCARD_PORT
from .pairing import build_covering_pairs, compute_pair_budget

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from .expectations import PolicyExpectations

    Group = Sequence[Endpoint]

CHECK_PAIR_LIMITS, MONITOR_PAIR_LIMITS = (1000, 256), (50, 25)
"""A round's most pairs of a sort that grows with the containers, and of one that grows with their square."""


class PolicyTrial(NamedTuple):
    """A test connection between two containers, with the verdict that the network policy should give.

    - ``ports``: the server's ports to probe. If the connection is allowed, one of them must answer. If it is
      forbidden, there is only one port, and no probe may arrive there.
    - ``denial``: why the policy forbids the connection; None if it is allowed.
    """

    client: Endpoint
    server: Endpoint
    ports: tuple[int, ...]
    denial: Denial | None = None
    protocol: str = TCP

    @property
    def direction(self) -> str:
        """The direction of the rules that forbid this connection, or "" if it is allowed."""
        return self.denial.direction if self.denial else ""


def choose_tcp_trials(
    expected: PolicyExpectations, client: Endpoint, server: Endpoint
) -> Iterator[PolicyTrial]:
    """Yield the TCP connections that test the policy from a client to a server: to the ports where the server
    listens, to those that the rules name, and to one more that they forbid."""
    forbidden_ports = [
        port for port in (DISCARD_PORT, LAST_PORT) if expected.find_denial(client, server, port)
    ][:1]
    if not server.container:
        # A host's own firewall may close what the policy allows.
        yield from (
            PolicyTrial(client, server, (port,), expected.find_denial(client, server, port))
            for port in forbidden_ports
        )
        return
    offered = (*server.ports, *expected.named(INGRESS, server.terms, client.terms))
    ports = (*offered, *expected.named(EGRESS, client.terms, server.terms), *forbidden_ports)
    denials = {port: expected.find_denial(client, server, port) for port in ports}
    if not any(denials.values()):
        yield PolicyTrial(client, server, server.ports or (DISCARD_PORT,))
        return
    for port, denial in denials.items():
        # A container may have a firewall that admits only its own ports.
        if denial or port in offered or not server.ports:
            yield PolicyTrial(client, server, (port,), denial)


def choose_udp_icmp_trials(
    expected: PolicyExpectations, client: Endpoint, server: Endpoint
) -> Iterator[PolicyTrial]:
    """Yield the UDP probes and pings that test the policy from a client to a server: those that the rules
    name, and one more of each protocol that they forbid."""
    for protocol in (UDP, ICMP) if server.container else ():
        named = expected.named(INGRESS, server.terms, client.terms, protocol)
        # A container may have a firewall that admits only its own ports.
        ingress_ports = [port or DISCARD_PORT for port in named]
        egress_ports = [
            port or DISCARD_PORT for port in expected.named(EGRESS, client.terms, server.terms, protocol)
        ]
        for port in dict.fromkeys((*ingress_ports, *egress_ports, DISCARD_PORT)):
            denial = expected.find_denial(client, server, port, protocol)
            is_bound = protocol == UDP and not {port, UNKNOWN_PORTS}.isdisjoint(server.udp_ports)
            # From another host, only the kernel's refusal shows that a datagram has arrived. A program would
            # get that one, also a young container's that has bound the port since it was listed.
            if (is_bound or (server.young and protocol == UDP)) and client.host != server.host:
                continue
            if denial or port in ingress_ports or (port in egress_ports and (is_bound or not server.ports)):
                yield PolicyTrial(client, server, (port if protocol == UDP else 0,), denial, protocol)


def choose_round_trials(
    expected: PolicyExpectations,
    host: Endpoint,
    local_endpoints: Iterable[Endpoint],
    remote_endpoints: Iterable[Endpoint],
    turn: int | None,
) -> Iterator[PolicyTrial]:
    """Yield the connections with which this host tests the policy in one round, for a limited number of
    container pairs.

    ``turn`` is the monitor's round number, by which it rotates through all pairs. It is None for `check`.
    """
    local, remote = _group_by_terms(expected, local_endpoints), _group_by_terms(expected, remote_endpoints)
    (linear_limit, quadratic_limit), turn = (
        CHECK_PAIR_LIMITS if turn is None else MONITOR_PAIR_LIMITS,
        turn or 0,
    )
    categories = (
        ([[host]], local, linear_limit),
        (local, [[host]], linear_limit),
        ([*local, [host]], remote, quadratic_limit),
        # Only these take entries of the neighbour table. They come last, when few members are left to cover.
        (local, local, min(quadratic_limit, compute_pair_budget() // 2)),
    )
    covered: set[tuple[str, str, str]] = set()
    members: list[PolicyTrial] = []
    for client_groups, server_groups, max_pairs in categories:
        for index in _select_rotating_window(len(client_groups) * len(server_groups), max_pairs, turn):
            # By diagonals, so that a window has as many different groups as it can.
            step, client_index = divmod(index, len(client_groups))
            clients, servers = (
                client_groups[client_index],
                server_groups[(client_index + step) % len(server_groups)],
            )
            if clients is servers:
                servers = [*servers[1:], servers[0]]
            if clients[0] is not servers[0]:
                tcp_trials = list(choose_tcp_trials(expected, clients[0], servers[0]))
                yield from (*tcp_trials, *choose_udp_icmp_trials(expected, clients[0], servers[0]))
                for trial in {tcp_trial.direction: tcp_trial for tcp_trial in tcp_trials}.values():
                    members += _extend_trial_to_members(trial, clients, servers, covered)
    members.sort(key=lambda trial: trial.server.host != host.host)
    for index in _select_rotating_window(len(members), linear_limit, turn):
        template = members[index]
        candidates = choose_tcp_trials(expected, template.client, template.server)
        yield from [trial for trial in candidates if trial.direction == template.direction][:1]


def _group_by_terms(expected: PolicyExpectations, endpoints: Iterable[Endpoint]) -> list[Group]:
    """Group the containers that the policy treats alike, because they match the same names and labels.

    Containers on a host with a different policy are left out. A host reports only the names and labels
    that its own rules use, so their group is unknown.
    """
    groups: dict[tuple[str, ...], list[Endpoint]] = {}
    for endpoint in endpoints:
        if endpoint.policy == expected.digest:
            groups.setdefault(endpoint.terms, []).append(endpoint)
    # The one that stands for a group should listen, and should not be starting.
    return [
        sorted(groups[terms], key=lambda member: (member.young, not member.ports)) for terms in sorted(groups)
    ]


def _select_rotating_window(count: int, limit: int, turn: int) -> Iterable[int]:
    """Return up to ``limit`` indexes below ``count``, as a window that advances with the round number
    ``turn``."""
    return range(count) if count <= limit else ((turn * limit + step) % count for step in range(limit))


def _extend_trial_to_members(
    trial: PolicyTrial, clients: Group, servers: Group, covered: set[tuple[str, str, str]]
) -> list[PolicyTrial]:
    """Return copies of the test connection ``trial`` for the remaining containers in ``clients`` and
    ``servers``, two groups whose members the policy treats alike.

    ``covered`` records which container was tested in which role and with which expected verdict.
    Combinations in it are skipped, and new ones are added to it.
    """
    # The other host would hide a hole.
    if trial.denial and trial.client.host != trial.server.host:
        return []

    def take_uncovered_members(group: Group, role: str) -> list[Endpoint]:
        """Return the group's containers that still need this test in ``role`` (as client or server), and mark
        the group as tested."""
        if trial.direction not in ("", role):
            return []
        found = [
            member
            for member in group[1:]
            if member.terms and (member.id, role, trial.direction) not in covered
        ]
        covered.update((member.id, role, trial.direction) for member in group)
        return found

    sources, targets = take_uncovered_members(clients, EGRESS), take_uncovered_members(servers, INGRESS)
    pairs = build_covering_pairs(sources or clients[:1], targets or servers[:1]) if sources or targets else []
    return [trial._replace(client=client, server=server) for client, server in pairs if client is not server]
