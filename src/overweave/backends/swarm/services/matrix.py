"""The results of proofs of services, temporary ones and the users': every path, from every host. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field

from overweave.checks.probing.service_tasks import PlacedService
from overweave.checks.probing.syn_verdicts import UNRESOLVED_NAME_TEXT, NotChecked, is_failed_verdict
from overweave.checks.probing.verdict import Verdict
from overweave.core.frozen import frozen

from .causes import CHECK_OVERLAY_HINT, MESH_MTU_HINT, NO_INGRESS_HINT, format_no_ipvs_hint
from .large_response import STALLED_DETAIL

ROUND_ROBIN, VIRTUAL_ADDRESS, HOST_PORT, MESH_PORT = (
    "round robin",
    "virtual address",
    "host port",
    "mesh port",
)
PATH_KINDS = (ROUND_ROBIN, VIRTUAL_ADDRESS, HOST_PORT, MESH_PORT)
"""The paths to a replica: a name with the address of each one (``--endpoint-mode dnsrr``); a name with a
single address, which the kernel balances over all (``vip``); a port of each host that has one
(``mode=host``); a port of all hosts, which the routing mesh forwards to any one (``mode=ingress``)."""
NEEDS_IPVS = (VIRTUAL_ADDRESS, MESH_PORT)
"""The paths that the kernel's IPVS balances."""
LARGE_ANSWER = "large answer"


@frozen
class ServiceProof:
    """The result of calling the temporary swarm test services from every host.

    - ``checks``: the verdicts, by calling host and then by way of reaching the service.
    - ``without_ipvs``: the hosts whose kernel lacks IPVS.
    - ``without_ingress``: whether the swarm lacks the ingress network, which carries the routing mesh.
    - ``large``: the verdict on receiving a large answer through the routing mesh, by calling host.
    - ``left_out``: for each host that took no part, the reason.
    - ``dropped``: descriptions of the firewall rules that block the calls.
    """

    network: str
    hosts: tuple[str, ...]
    checks: Mapping[str, Mapping[str, Verdict]]
    without_ipvs: tuple[str, ...] = ()
    seconds: float = 0.0
    without_ingress: bool = False
    large: Mapping[str, Verdict] = field(default_factory=dict)
    left_out: Mapping[str, str] = field(default_factory=dict)
    dropped: tuple[str, ...] = ()

    @property
    def kinds(self) -> tuple[str, ...]:
        """The tested ways of reaching a service, such as its virtual address or a routing mesh port."""
        return (*PATH_KINDS, LARGE_ANSWER) if self.large else PATH_KINDS

    def verdict(self, host: str, kind: str) -> Verdict | None:
        """Return the result of reaching the test service from ``host`` in one way (``kind``), such as by
        virtual address; None if there is no result."""
        if host in self.left_out:
            return NotChecked(detail=self.left_out[host])
        return self.large.get(host) if kind == LARGE_ANSWER else self.checks.get(host, {}).get(kind)

    @property
    def verdicts(self) -> dict[tuple[str, str], Verdict | None]:
        """The result of every check, by calling host and way of reaching the service."""
        return {(host, kind): self.verdict(host, kind) for host in self.hosts for kind in self.kinds}

    @property
    def red(self) -> tuple[tuple[str, str], ...]:
        """The failed checks, each as the calling host and the way of reaching the service."""
        return tuple(cell for cell, verdict in self.verdicts.items() if is_failed_verdict(verdict))

    @property
    def passed(self) -> int:
        """The number of checks that passed."""
        return sum(verdict.ok for verdict in self.verdicts.values() if verdict)

    @property
    def green(self) -> bool:
        """Whether every check passed."""
        return self.passed == len(self.verdicts)

    @property
    def causes(self) -> tuple[str, ...]:
        """The likely causes of the failed service checks, each with advice; empty if none failed."""
        if not self.red:
            return ()
        causes = [NO_INGRESS_HINT] if self.without_ingress else []
        if self.without_ipvs and any(kind in NEEDS_IPVS for _, kind in self.red):
            causes.append(format_no_ipvs_hint(self.without_ipvs))
        if any(STALLED_DETAIL in verdict.detail for verdict in self.large.values()):
            causes.append(MESH_MTU_HINT)
        unexplained = not causes or any(kind in (ROUND_ROBIN, HOST_PORT) for _, kind in self.red)
        return (*causes, *(self.dropped or ([CHECK_OVERLAY_HINT] if unexplained else [])))


def judge_round_robin(answers: Mapping[str, tuple[str, ...]], nodes: Mapping[str, str]) -> Verdict:
    """Judge a DNS round-robin service: its name must resolve, and every replica must reply.

    ``answers`` has the replies, which are node ids, by resolved address. ``nodes`` maps node ids to hosts.
    """
    if not answers:
        return Verdict(False, UNRESOLVED_NAME_TEXT)
    silent = sorted(set(nodes.values()) - {host for _, host in _find_answering_hosts(answers, nodes)})
    if silent:
        return Verdict(False, f"no answer from the replica on {', '.join(silent)}")
    return Verdict(True, f"{len(nodes)} replicas answer")


def judge_virtual_address(
    answers: Mapping[str, tuple[str, ...]], nodes: Mapping[str, str], *, min_replicas: int
) -> Verdict:
    """Judge a VIP service: its name must resolve to one address, at which at least ``min_replicas`` replicas
    reply.

    ``answers`` has the replies, which are node ids, by resolved address. ``nodes`` maps node ids to hosts.
    """
    if not answers:
        return Verdict(False, UNRESOLVED_NAME_TEXT)
    if len(answers) > 1:
        return Verdict(False, f"{len(answers)} addresses instead of one: {', '.join(sorted(answers))}")
    (address,) = answers
    answering = {host for _, host in _find_answering_hosts(answers, nodes)}
    if not answering:
        return Verdict(False, f"no answer at {address}")
    if len(answering) < min_replicas:
        return Verdict(False, f"only the replica on {', '.join(sorted(answering))} answers at {address}")
    return Verdict(True, f"{len(answering)} replicas answer at {address}")


def _find_answering_hosts(
    answers: Mapping[str, tuple[str, ...]], nodes: Mapping[str, str]
) -> set[tuple[str, str]]:
    """The hosts whose replicas answered, each with the address that answered."""
    return {(address, nodes[w]) for address, words in answers.items() for w in words if w in nodes}


def judge_ports(
    answers: Mapping[str, str], nodes: Mapping[str, str], *, needs_local_replica: bool
) -> Verdict:
    """Judge whether a replica replied at the published port of each host.

    ``answers`` has each host's reply, a node id or "" for none; ``nodes`` maps node ids to hosts. With
    ``needs_local_replica``, only the host's own replica counts.
    """
    silent = sorted(host for host, answer in answers.items() if not answer)
    if silent:
        return Verdict(False, f"no answer at {', '.join(silent)}")
    misdirected = sorted(
        h
        for h, answer in answers.items()
        if (nodes.get(answer) != h if needs_local_replica else answer not in nodes)
    )
    if misdirected:
        return Verdict(False, f"the wrong program answers at {', '.join(misdirected)}")
    return Verdict(True, f"{len(answers)} hosts answer")


NAME, TASKS_NAME, EACH_TASK = "name", "tasks name", "each task"
"""More paths to a user's service: ``NAME`` and ``tasks.NAME`` resolve; each task answers at its address."""


@frozen
class PathResult:
    """The result of testing one way to reach a user's swarm service, from every host.

    - ``kind``: the way of reaching the service, such as its virtual address or a routing mesh port.
    - ``at``: the network or port that was tested.
    - ``checks``: the verdicts, by calling host.
    - ``seen_as``: for each calling host, the source addresses with which its calls arrived.
    - ``keeps_address``: whether calls arrive with the caller's own address; None if unknown.
    """

    kind: str
    at: str
    checks: Mapping[str, Verdict]
    seen_as: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    keeps_address: bool | None = None

    @property
    def red(self) -> bool:
        """Whether the path failed from any host."""
        return any(map(is_failed_verdict, self.checks.values()))


@frozen
class UserServiceResult:
    """The result of testing whether one of the user's swarm services can be reached.

    - ``placed``: the service, with the locations of its tasks.
    - ``ways``: a result for each way of reaching the service.
    - ``problems``: the verdicts on the service as a whole. Each is either failed or not checked.
    """

    placed: PlacedService
    ways: tuple[PathResult, ...]
    problems: tuple[Verdict, ...] = ()

    @property
    def verdicts(self) -> Iterator[Verdict]:
        """All check results of this service: its general problems, then each test from each host."""
        yield from self.problems
        for path in self.ways:
            yield from path.checks.values()

    @property
    def green(self) -> bool:
        """Whether every check of this service passed."""
        return all(verdict.ok for verdict in self.verdicts)


@frozen
class UserServicesProof:
    """The result of calling the users' services from every host."""

    hosts: tuple[str, ...]
    services: tuple[UserServiceResult, ...]
    causes: tuple[str, ...] = ()
    without_ipvs: tuple[str, ...] = ()
    seconds: float = 0.0

    @property
    def verdicts(self) -> list[Verdict]:
        """The results of all checks of all services."""
        return [verdict for service in self.services for verdict in service.verdicts]

    @property
    def passed(self) -> int:
        """The number of checks that passed."""
        return sum(verdict.ok for verdict in self.verdicts)

    @property
    def red(self) -> int:
        """The number of checks that failed."""
        return sum(map(is_failed_verdict, self.verdicts))

    @property
    def not_checked(self) -> int:
        """The number of checks that could not be made."""
        return sum(isinstance(verdict, NotChecked) for verdict in self.verdicts)

    @property
    def green(self) -> bool:
        """Whether every check of every service passed."""
        return all(service.green for service in self.services)
