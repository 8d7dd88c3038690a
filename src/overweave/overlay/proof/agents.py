"""Checks between containers, made by `agent.probe.proof` in the network namespace of each.

It uses nothing of the container's image and starts nothing in the container. One process on each host talks
to all its peers at once, so 600 pairs take seconds.
"""

from __future__ import annotations

import math
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from overweave.agent.probe.transfer import STREAM_BYTES
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, compute_probe_concurrency, count_probe_rounds, run_parallel
from overweave.core.protocols import Clock, Reader
from overweave.overlay.probing.agent_stages import BYE, READY, StagedReport, wait_for_stage
from overweave.overlay.probing.verdict import Verdict
from overweave.remote.agent import AgentProgram

EXPLANATIONS = {
    "ECONNREFUSED": "refused",
    "EHOSTUNREACH": "no route to it, or no neighbour entry",
    "ENETUNREACH": "no route to it",
    "ETIMEDOUT": "no answer",
    "ECONNRESET": "reset",
    "EPERM": "an egress firewall rule forbids it",
    "rcode 2": "the resolver failed",
    "rcode 3": "no such name",
    "rcode 5": "refused",
}
# \d would also match the digits of other scripts.
_PEER, _MILLISECONDS, _ERRNO = r"[0-9]{1,6}", r"[0-9]{1,6}\.[0-9]{1,6}", r"E[A-Z0-9]{1,20}"
PING_SERIES_PATTERN = rf"[0-9]{{1,4}} [0-9]{{1,4}} (-|{_MILLISECONDS}) (-|{_ERRNO})"
"""The pattern for an `agent.probe.ping.PingSeries` in an agent's output."""
_RESULT_PATTERNS = {
    "dns": re.compile(
        rf"[0-9.]{{7,15}}|[0-9a-f]{{1,4}}:[0-9a-f:]{{1,34}}|rcode [0-9]{{1,2}}|no address|no answer|{_ERRNO}"
    ),
    "icmp": re.compile(PING_SERIES_PATTERN),
    "mtu": re.compile("[01]"),
    "connect": re.compile(f"{_MILLISECONDS}|{_ERRNO}"),
    "tcp": re.compile(
        rf"ok|no connection|closed|other bytes came|stalled after [0-9]{{1,10}} bytes|{_ERRNO}"
    ),
    "came": re.compile("[0-9]{1,3}"),
    "reached": re.compile(""),
}


@dataclass
class AgentReport(StagedReport):
    """The parsed output of the program that runs the connectivity checks on one host.

    - ``ports``: the TCP and the UDP port on which the program listens; both 0 until it is ready.
    - ``results``: the text of each result, keyed by the first word of its output line (the check) and the
      peer's number.
    """

    ports: tuple[int, ...] = (0, 0)
    results: dict[tuple[str, int], str] = field(default_factory=dict)

    def read_result(self, words: list[str]) -> None:
        """Record one output line: the program's listening ports, or one check's result against a peer.
        Malformed lines are ignored."""
        kind, peer, result = words[0], words[1], " ".join(words[2:])
        if not re.fullmatch(_PEER, peer):
            return
        if kind == READY and re.fullmatch(_PEER, result):
            if all(0 < int(port) < 1 << 16 for port in (peer, result)):
                self.stages.add(READY)
                self.ports = int(peer), int(result)
        elif kind in _RESULT_PATTERNS and _RESULT_PATTERNS[kind].fullmatch(result):
            self.results[kind, int(peer)] = result

    def get_verdict(self, check: str, peer: int, *, address: str, mtu: int) -> Verdict | None:
        """Return the verdict of one check against a peer, or None if this host reported nothing. ``address``
        is the peer's."""
        result = self.results.get((check, peer))
        if result is None:
            return None
        match check, result:
            case "icmp", _:
                return _judge_pings(*result.split())
            case "mtu", "1":
                return Verdict(True, str(mtu))
            case "mtu", _:
                return Verdict(False, f"no reply to a packet of {mtu} bytes")
            case "tcp", "ok":
                return Verdict(True, str(STREAM_BYTES))
            case "connect", _ if not result.startswith("E"):
                return Verdict(True, f"{float(result):g} ms", float(result))
        return Verdict(result == address, EXPLANATIONS.get(result, result))


def _judge_pings(sent: str, answered: str, round_trip: str, error: str) -> Verdict:
    """Turn the text fields of a ping series into a verdict, which passes if any ping was answered."""
    if round_trip == "-" or not int(answered) or not int(sent):
        why = f"no reply to {int(sent)} pings" if error == "-" else EXPLANATIONS.get(error, error)
        return Verdict(False, why, None, 1.0)
    lost = max(0.0, 1 - int(answered) / int(sent))
    return Verdict(
        True, f"{float(round_trip):.3g} ms" + (f", {lost:.0%} lost" if lost else ""), float(round_trip), lost
    )


LIGHT_STAGE, HEAVY_STAGE = "light-done", "heavy-done"
MAX_OUTPUT_BYTES = 4 << 20
"""Bytes that are read from one host: 1000 peers need a tenth of it."""
READY_SECONDS, LIGHT_SECONDS, HEAVY_SECONDS, BYE_SECONDS = 15.0, 10.0, 90.0, 5.0
"""How long the stages may take; the timeout is added for light and heavy checks."""
DirectedPair = tuple[str, str]
"""The hosts that a check goes from and to."""


@frozen
class ProbeEndpoint:
    """The running container from which a host runs its connectivity checks.

    - ``name``: the container's DNS name.
    - ``address``, ``address6``: its IPv4 and any IPv6 address on the tested network.
    - ``pid``: the host's ID of a process in the container's network namespace.
    - ``mac``: its MAC address on the tested network; empty if unknown.
    """

    host: str
    name: str
    address: str
    pid: int
    mac: str = ""
    address6: str = ""


@frozen
class AgentResults:
    """The results of the connectivity checks from all hosts.

    - ``verdicts``: for each (source, target) pair of hosts, the verdict of each check.
    - ``lost``: by host, why it could not take part although it has Python.
    - ``no_python``: the hosts without Python.
    - ``reached``: by host, the targets that answered although they must be unreachable.
    """

    verdicts: Mapping[DirectedPair, dict[str, Verdict]]
    lost: Mapping[str, str]
    no_python: frozenset[str]
    reached: Mapping[str, tuple[str, ...]]


def run_checks(
    readers: Mapping[str, Reader],
    endpoints: Mapping[str, ProbeEndpoint],
    wanted: Mapping[DirectedPair, tuple[str, ...]],
    *,
    mtu: int,
    timeout: float,
    avoid: Mapping[str, str],
    clock: Clock,
    cancel: CancelFlag,
) -> AgentResults:
    """Run the ``wanted`` connectivity checks of each (source, target) host pair, using a helper program on
    each host.

    ``avoid`` has the addresses that must be unreachable, by name. ``mtu`` is the containers' MTU in bytes,
    and ``timeout`` is how many seconds a check waits. Hosts that can't take part are listed in the result.
    Raises `Interrupted` if cancelled.
    """
    token = secrets.token_hex(8)
    numbers = {name: number for number, name in enumerate(endpoints)}
    reports = {name: AgentReport() for name in endpoints}
    programs: dict[str, AgentProgram[AgentReport]] = {}
    lost: dict[str, str] = {}

    def start_agent(name: str) -> None:
        """Start the checking program on one host, inside its test container's network namespace."""
        programs[name] = AgentProgram(
            readers[name],
            "proof",
            token,
            (numbers[name], endpoints[name].address, mtu, timeout),
            reports[name],
            seconds=compute_agent_lifetime(timeout, len(endpoints)),
            limit=MAX_OUTPUT_BYTES,
            namespace=f"/proc/{endpoints[name].pid}/ns/net",
        )

    def start_light_checks(name: str) -> None:
        """Send one host's agent its peers and the addresses that must be unreachable, and start all checks
        except the bulk TCP transfer."""
        peers = [
            (numbers[other], endpoint.address, endpoint.name, *reports[other].ports, *checks)
            for other, endpoint in endpoints.items()
            if other not in lost and (checks := wanted.get((name, other)))
        ]
        lines = [f"peer {' '.join(map(str, peer))}" for peer in peers]
        lines += [f"avoid {number} {address}" for number, address in enumerate(avoid.values())]
        programs[name].send_lines([*lines, "light"])

    def run_stage(begin: Callable[[str], None], stage: str, seconds: float) -> None:
        """Call ``begin`` for each remaining host in parallel, and wait up to ``seconds`` for its agent to
        report the progress marker ``stage``. Hosts that fail drop out of the test."""

        def run_stage_on_host(name: str) -> None:
            """Start the next part of the checks on one host, and raise if its agent does not finish it in
            time."""
            begin(name)
            if not wait_for_stage(programs[name], stage, seconds, clock, cancel):
                raise OverweaveError(_describe_agent_failure(programs[name]))

        names = [name for name in endpoints if name not in lost]
        outcome = run_parallel(
            names, run_stage_on_host, cancel=cancel, width=compute_probe_concurrency(len(names))
        )
        lost.update({name: error.message for name, error in outcome.errors.items()})

    def get_pair_verdict(source: str, target: str, check: str) -> Verdict | None:
        """Return one check's verdict from ``source`` to ``target``, or None if it was not measured."""
        if check == "udp":
            return _judge_udp_delivery(reports[source], reports[target], numbers[source])
        return reports[source].get_verdict(check, numbers[target], address=endpoints[target].address, mtu=mtu)

    try:
        run_stage(start_agent, READY, READY_SECONDS)
        run_stage(start_light_checks, LIGHT_STAGE, LIGHT_SECONDS + timeout)
        if any("tcp" in checks for checks in wanted.values()):
            run_stage(lambda name: programs[name].send_lines(["heavy"]), HEAVY_STAGE, HEAVY_SECONDS + timeout)
        # Until all are done, each one has to answer the others.
        run_stage(lambda name: programs[name].send_lines(["end"]), BYE, BYE_SECONDS)
    finally:
        for program in programs.values():
            program.close()
    no_python = frozenset(name for name, program in programs.items() if program.no_python)
    return AgentResults(
        {
            pair: {c: v for c in checks if (v := get_pair_verdict(*pair, c))}
            for pair, checks in wanted.items()
        },
        {name: why for name, why in lost.items() if name not in no_python},
        no_python,
        {
            name: tuple(target for n, target in enumerate(avoid) if ("reached", n) in report.results)
            for name, report in reports.items()
        },
    )


def compute_agent_lifetime(timeout: float, host_count: int) -> int:
    """Return the seconds after which an agent exits by itself, in case the connection is lost."""
    seconds_per_turn = math.ceil(READY_SECONDS + LIGHT_SECONDS + HEAVY_SECONDS + BYE_SECONDS + 2 * timeout)
    return count_probe_rounds(host_count) * seconds_per_turn + 30


def _judge_udp_delivery(sender: AgentReport, receiver: AgentReport, sender_number: int) -> Verdict | None:
    """Judge whether the receiver saw any of the sender's UDP datagrams. Return None if either agent stopped
    too early."""
    if LIGHT_STAGE not in sender.stages or BYE not in receiver.stages:
        return None
    count = int(receiver.results.get(("came", sender_number), 0))
    return Verdict(count > 0, f"{count or 'none'} of 3 datagrams arrived")


def _describe_agent_failure(program: AgentProgram[AgentReport]) -> str:
    if program.report.failed:
        return f"the checks can't be made: {program.report.failed}"
    return "its checks ended early" if program.ended else "its checks did not end in time"
