"""Checks between containers, made by our own program in the network namespace of each.

It uses nothing of the container's image and starts nothing in the container. One process on each host talks
to all its peers at once, so 600 pairs take seconds.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from overweave.core.errors import OverweaveError
from overweave.core.parallel import Cancel, each, turns_among, width_among
from overweave.core.protocols import Clock, Reader
from overweave.remote.perl_program import Program

from .agent_report import BYE, HEAVY, LIGHT, LIMIT, READY, ROLE, AgentReport
from .matrix import Verdict

PAYLOAD = 1 << 20
"""Bytes that each TCP check carries."""
AT_ONCE = 3
"""Streams that a host sends at the same time. With more, they lose packets to each other."""
READY_SECONDS, LIGHT_SECONDS, HEAVY_SECONDS, BYE_SECONDS = 15.0, 10.0, 90.0, 5.0
"""How long the stages may take; the patience is added for light and heavy checks."""
Directed = tuple[str, str]
"""The hosts that a check goes from and to."""


@dataclass(frozen=True)
class ProbeEndpoint:
    """A running container from which a host makes its checks: its name in DNS, its address on the network, a
    process on the host that is in its network namespace, and its MAC there, "" if unknown."""

    host: str
    name: str
    address: str
    pid: int
    mac: str = ""


@dataclass(frozen=True)
class Answers:
    """``lost`` says why hosts could not take part. ``no_perl`` are hosts without Perl. ``reached`` names what
    answered a host and must not."""

    verdicts: Mapping[Directed, dict[str, Verdict]]
    lost: Mapping[str, str] = field(default_factory=dict)
    no_perl: frozenset[str] = frozenset()
    reached: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


def run_checks(
    readers: Mapping[str, Reader],
    endpoints: Mapping[str, ProbeEndpoint],
    wanted: Mapping[Directed, tuple[str, ...]],
    *,
    mtu: int,
    patience: float,
    avoid: Mapping[str, str],
    clock: Clock,
    cancel: Cancel,
) -> Answers:
    """Make the ``wanted`` checks of each directed pair. ``avoid``: addresses that must not answer, by name.

    ``mtu`` in bytes is the containers'; ``patience`` is how many seconds a check waits. A host
    that can't take part is in ``lost`` and raises nothing. Raises `Interrupted`.
    """
    agents = _Agents(endpoints, clock, cancel)
    targets = tuple(avoid)
    try:
        agents.start(readers, mtu=mtu, patience=patience)
        agents.introduce(wanted, [avoid[target] for target in targets])
        agents.order("light", until=LIGHT, seconds=LIGHT_SECONDS + patience)
        if any("tcp" in checks for checks in wanted.values()):
            agents.order("heavy", until=HEAVY, seconds=HEAVY_SECONDS + patience)
        # Until all are done, each one has to answer the others.
        agents.order("end", until=BYE, seconds=BYE_SECONDS)
    finally:
        agents.close()
    reports = agents.reports
    return Answers(
        {pair: agents.verdicts(pair, checks, mtu) for pair, checks in wanted.items()},
        agents.lost,
        frozenset(name for name, report in reports.items() if report.no_perl),
        {
            name: tuple(target for number, target in enumerate(targets) if number in report.reached)
            for name, report in reports.items()
        },
    )


def lifetime(patience: float, hosts: int) -> int:
    """Seconds after which a program ends by itself, should the connection be lost: more than all stages
    take."""
    turn = math.ceil(READY_SECONDS + LIGHT_SECONDS + HEAVY_SECONDS + BYE_SECONDS + 2 * patience)
    return turns_among(hosts) * turn + 30


class _Agents:
    """A program on each host, which knows the others by number. ``lost`` says why a host takes no part any
    more."""

    def __init__(self, endpoints: Mapping[str, ProbeEndpoint], clock: Clock, cancel: Cancel) -> None:
        self._endpoints, self._clock, self._cancel = endpoints, clock, cancel
        self._token = secrets.token_hex(8)
        self._numbers = {name: number for number, name in enumerate(endpoints)}
        self._programs: dict[str, Program[AgentReport]] = {}
        self.reports = {name: AgentReport(self._token) for name in endpoints}
        self.lost: dict[str, str] = {}

    def start(self, readers: Mapping[str, Reader], *, mtu: int, patience: float) -> None:
        limits = (
            str(mtu),
            str(PAYLOAD),
            f"{patience:g}",
            str(lifetime(patience, len(self._endpoints))),
            str(AT_ONCE),
        )

        def start_one(name: str) -> None:
            endpoint = self._endpoints[name]
            self._programs[name] = Program(
                readers[name],
                "proof-agent.pl",
                (ROLE, self._token, str(self._numbers[name]), endpoint.address, *limits),
                self.reports[name],
                limit=LIMIT,
                namespace=f"/proc/{endpoint.pid}/ns/net",
            )
            self._wait(name, READY, READY_SECONDS)

        self._on_each(start_one)

    def introduce(self, wanted: Mapping[Directed, tuple[str, ...]], avoid: Sequence[str]) -> None:
        """Send each ready agent its peers, and the checks that it is to make. None of ``avoid``
        may answer them."""
        ready = tuple(name for name in self._endpoints if name not in self.lost)
        unwanted = [f"avoid {number} {address}" for number, address in enumerate(avoid)]
        for name in ready:
            peers = [
                self._peer(other, checks) for other in ready if (checks := wanted.get((name, other), ()))
            ]
            self._programs[name].tell([*peers, *unwanted])

    def _peer(self, name: str, checks: Iterable[str]) -> str:
        endpoint, (tcp, udp) = self._endpoints[name], self.reports[name].ports
        return f"peer {self._numbers[name]} {endpoint.address} {endpoint.name} {tcp} {udp} {' '.join(checks)}"

    def order(self, what: str, *, until: str, seconds: float) -> None:
        """Give the same order to all agents, and wait until each has said ``until``."""

        def order_one(name: str) -> None:
            self._programs[name].tell([what])
            self._wait(name, until, seconds)

        self._on_each(order_one)

    def _on_each(self, work: Callable[[str], None]) -> None:
        names = [name for name in self._endpoints if name not in self.lost]
        outcome = each(names, work, cancel=self._cancel, width=width_among(len(names)))
        self.lost.update({name: error.message for name, error in outcome.errors.items()})

    def _wait(self, name: str, until: str, seconds: float) -> None:
        program, report = self._programs[name], self.reports[name]

        def ended() -> bool:
            return until in report.said or bool(report.failed) or report.no_perl

        program.listen(lambda _: ended(), seconds, self._clock, self._cancel)
        if until not in report.said:
            raise OverweaveError(_silence(report, ended=program.ended))

    def verdicts(self, pair: Directed, checks: Iterable[str], mtu: int) -> dict[str, Verdict]:
        """What the two ends of a pair say about its checks. A check that they say nothing about is
        missing."""
        verdicts = {check: self._verdict(pair, check, mtu) for check in checks}
        return {check: verdict for check, verdict in verdicts.items() if verdict is not None}

    def _verdict(self, pair: Directed, check: str, mtu: int) -> Verdict | None:
        source, target = pair
        if check == "udp":
            return _datagrams(self.reports[source], self.reports[target], self._numbers[source])
        number, address = self._numbers[target], self._endpoints[target].address
        return self.reports[source].verdict(check, number, address=address, mtu=mtu, payload=PAYLOAD)

    def close(self) -> None:
        for program in self._programs.values():
            program.close()


def _datagrams(sender: AgentReport, receiver: AgentReport, number: int) -> Verdict | None:
    if LIGHT not in sender.said or BYE not in receiver.said:
        return None
    count = receiver.came.get(number, 0)
    return Verdict(count > 0, f"{count} of 3 datagrams arrived" if count else "none of 3 datagrams arrived")


def _silence(report: AgentReport, *, ended: bool) -> str:
    if report.no_perl:
        return "there is no Perl"
    if report.failed:
        return f"the checks can't be made: {report.failed}"
    return "its checks ended early" if ended else "its checks did not end in time"
