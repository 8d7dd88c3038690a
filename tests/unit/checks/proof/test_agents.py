"""The protocol between a proof and its agents in the containers, over scripted streams."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.agent_jobs import (
    BYE_SECONDS,
    HEAVY_SECONDS,
    LIGHT_SECONDS,
    MAX_OUTPUT_BYTES,
    READY_SECONDS,
    CheckJob,
    compute_agent_lifetime,
    run_checks,
)
from overweave.checks.proof.agents import ProbeEndpoint
from overweave.core.errors import ConnectionProblem, Interrupted
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag

CHECKS = ("dns", "icmp", "udp", "connect", "tcp", "mtu")
PASSING_LINES = {
    "light": [
        "dns {n} {address}",
        "icmp {n} 5 5 0.250 -",
        "mtu {n} 1",
        "connect {n} 0.125",
    ],
    "heavy": ["tcp {n} ok"],
    "end": ["came {n} 3"],
}
STAGE_END_LINES = {"light": "light-done", "heavy": "heavy-done", "end": "bye"}
NO_OUTPUT = object()


class FakeAgentStream:
    """A stream to an agent whose checks all pass.

    ``fate`` maps a stage to what comes instead: lines, bytes, an exception to raise, or `NO_OUTPUT`.
    """

    def __init__(self, words, clock, fate):
        self.seconds_to_live, _, self.token, self.number, self.address, *self.rest = words
        self.clock, self.fate, self.open = clock, fate, True
        self.told, self.peers, self.out = [], {}, []
        self._say("ready", ["ready 40001 40002"])

    def _say(self, when, lines):
        said = self.fate.get(when, lines)
        if said is NO_OUTPUT:
            return
        if isinstance(said, list):
            said = "".join(f"{self.token} {line}\n" for line in said).encode()
        self.out.append(said)

    def sendall(self, data):
        assert self.open
        for line in data.decode().splitlines():
            self.told.append(line)
            what, *words = line.split()
            if what == "peer":
                self.peers[words[0]] = words
            elif what in STAGE_END_LINES:
                lines = [
                    form.format(n=n, address=peer[1])
                    for form in PASSING_LINES[what]
                    for n, peer in self.peers.items()
                    if what == "end" or form.split()[0] in peer[5:]
                ]
                self._say(what, [*lines, STAGE_END_LINES[what]])

    def settimeout(self, seconds):
        self.seconds = seconds

    def recv(self, size):
        if not self.out:
            self.clock.now += self.seconds
            raise TimeoutError
        said = self.out.pop(0)
        if callable(said):
            said = said()
        if isinstance(said, Exception):
            raise said
        return said

    def close(self):
        self.open = False


class FakeAgentHost:
    """A host whose agent deviates at the stages given in ``fate``."""

    def __init__(self, name, address, **fate):
        self.host = Host(name, Access(address))
        self.clock = FakeClock()
        self.fate = fate
        self.program = None

    def start(self, command):
        if "start" in self.fate:
            raise self.fate["start"]
        self.namespace, _, *words = command.words[4:]
        self.program = FakeAgentStream(words, self.clock, self.fate)
        return self.program


class SharedClock:
    """Time that passes whenever one of several hosts is waited for."""

    def __init__(self, containers):
        self.containers = containers

    def monotonic(self):
        return sum(c.clock.now for c in self.containers)


def make_agent_hosts(**fates):
    return {
        name: FakeAgentHost(name, f"10.211.0.{n}", **fates.get(name, {}))
        for n, name in enumerate("abc", start=1)
    }


def run_agent_checks(hosts, checks=CHECKS, cancel=None, avoid=None, timeout=3.0):
    endpoints = {
        name: ProbeEndpoint(name, f"probe-{name}", c.host.access.address, 100 + n)
        for n, (name, c) in enumerate(hosts.items())
    }
    wanted = {(a, b): checks for a in hosts for b in hosts if a != b}
    try:
        return run_checks(
            hosts,
            [CheckJob(endpoints, wanted, 1450, avoid or {})],
            timeout=timeout,
            clock=SharedClock(list(hosts.values())),
            cancel=cancel or CancelFlag(),
        )[0]
    finally:
        assert not any(c.program.open for c in hosts.values() if c.program)


def make_passing_verdicts(address):
    return {
        "dns": Verdict(True, address),
        "icmp": Verdict(True, "0.25 ms", 0.25, 0.0),
        "udp": Verdict(True, "3 of 3 datagrams arrived"),
        "connect": Verdict(True, "0.125 ms", 0.125),
        "tcp": Verdict(True, "1048576"),
        "mtu": Verdict(True, "1450"),
    }


def test_probe_programs_get_peer_list_then_run_quick_checks_then_bulk_transfer_then_exit():
    hosts = make_agent_hosts()
    answers = run_agent_checks(hosts, avoid={"x on green": "10.9.9.9", "the host a": "10.0.0.1"})
    assert (answers.lost, answers.no_python) == ({}, frozenset())
    assert answers.verdicts == {
        (a, b): make_passing_verdicts(hosts[b].host.access.address) for a in "abc" for b in "abc" if a != b
    }
    assert hosts["a"].program.told == [
        "peer 1 10.211.0.2 probe-b 40001 40002 dns icmp udp connect tcp mtu",
        "peer 2 10.211.0.3 probe-c 40001 40002 dns icmp udp connect tcp mtu",
        "avoid 0 10.9.9.9",
        "avoid 1 10.0.0.1",
        "light",
        "heavy",
        "end",
    ]
    program = hosts["b"].program
    assert (program.number, program.address) == ("1", "10.211.0.2")
    assert (program.rest, program.seconds_to_live) == (["1450", "3.0"], str(compute_agent_lifetime(3.0, 3)))
    assert len({c.program.token for c in hosts.values()}) == 1
    assert [c.namespace for c in hosts.values()] == [f"/proc/{n}/ns/net" for n in (100, 101, 102)]


def test_token_that_marks_probe_program_output_differs_between_runs():
    first, second = make_agent_hosts(), make_agent_hosts()
    run_agent_checks(first)
    run_agent_checks(second)
    assert first["a"].program.token != second["a"].program.token


def test_selecting_only_icmp_and_udp_skips_bulk_tcp_transfer_and_all_other_checks():
    there = make_agent_hosts()
    answers = run_agent_checks(there, checks=("icmp", "udp"))
    assert there["a"].program.told[-2:] == ["light", "end"]
    assert {tuple(v) for v in answers.verdicts.values()} == {("icmp", "udp")}


def test_probe_program_time_limit_exceeds_sum_of_timeouts_of_all_its_phases():
    for timeout in (0.1, 3.0, 60.0):
        longest = READY_SECONDS + LIGHT_SECONDS + HEAVY_SECONDS + BYE_SECONDS + 2 * timeout
        assert compute_agent_lifetime(timeout, 3) > longest


EARLY, LATE = "its checks ended early", "its checks did not end in time"


@pytest.mark.parametrize(
    ("fate", "why", "no_python"),
    [
        ({"ready": NO_OUTPUT}, LATE, False),
        ({"ready": b""}, EARLY, False),
        ({"ready": b"x" * (MAX_OUTPUT_BYTES + 1)}, EARLY, False),
        ({"ready": ["missing python"]}, "", True),
        ({"ready": ["failed EADDRNOTAVAIL"]}, "the checks can't be made: EADDRNOTAVAIL", False),
        ({"ready": OSError("Socket is closed")}, "the measurement broke off: Socket is closed", False),
        ({"start": ConnectionProblem("the ssh connection is gone")}, "the ssh connection is gone", False),
    ],
    ids=["silent", "ended", "endless", "no python", "failed", "broken off", "not started"],
)
def test_probe_program_failing_to_start_on_one_host_does_not_block_other_host_pairs(fate, why, no_python):
    hosts = make_agent_hosts(b=fate)
    answers = run_agent_checks(hosts)
    assert answers.lost == ({} if no_python else {"b": why})
    assert answers.no_python == (frozenset("b") if no_python else frozenset())
    found = answers.verdicts
    assert {pair: pair_verdicts for pair, pair_verdicts in found.items() if pair_verdicts} == {
        ("a", "c"): make_passing_verdicts("10.211.0.3"),
        ("c", "a"): make_passing_verdicts("10.211.0.1"),
    }
    assert [line for line in hosts["a"].program.told if "10.211.0.2" in line] == []


@pytest.mark.parametrize(
    ("fate", "why"),
    [
        ({"light": b""}, EARLY),
        ({"light": NO_OUTPUT}, LATE),
        ({"light": OSError("timed out")}, "the measurement broke off: timed out"),
        ({"heavy": b""}, EARLY),
        ({"end": NO_OUTPUT}, LATE),
    ],
    ids=["ends in light", "hangs in light", "broken off", "ends in heavy", "hangs at the end"],
)
def test_udp_towards_host_has_no_result_when_its_probe_program_dies_mid_run(fate, why):
    answers = run_agent_checks(make_agent_hosts(b=fate))
    assert answers.lost == {"b": why}
    found = answers.verdicts
    assert found["a", "c"] == make_passing_verdicts("10.211.0.3")
    assert "udp" not in found["a", "b"], "nobody counted them"
    assert ("udp" in found["b", "a"]) is ("light" not in fate)
    assert found["a", "b"]["tcp"].ok, "what the other end told is told"


def test_udp_verdict_comes_from_receivers_datagram_count():
    there = make_agent_hosts(c={"end": ["came 0 1", "came 7 3", "came 999999 3", "bye"]})
    found = run_agent_checks(there).verdicts
    assert found["a", "c"]["udp"] == Verdict(True, "1 of 3 datagrams arrived")
    assert found["b", "c"]["udp"] == Verdict(False, "none of 3 datagrams arrived")
    assert found["c", "a"]["udp"].ok


def test_agent_lines_with_unknown_peer_or_wrong_token_are_ignored():
    fate = {"light": ["dns 7 10.0.0.1", "reached 7", "reached 0", "light-done"]}
    answers = run_agent_checks(
        make_agent_hosts(a=fate, b={"ready": b"0123456789abcdef ready 1 1\n"}), avoid={"x": "10.9.9.9"}
    )
    assert answers.reached == {"a": ("x",), "b": (), "c": ()}
    assert "dns" not in answers.verdicts["a", "c"]
    assert answers.lost == {"b": LATE}


def test_ctrl_c_aborts_checks_and_closes_all_agent_streams():
    cancel = CancelFlag()
    there = make_agent_hosts(c={"light": lambda: cancel.set() or b"noise\n"})
    with pytest.raises(Interrupted):
        run_agent_checks(there, cancel=cancel)
    assert all(c.program for c in there.values())


def test_unexpected_exception_closes_all_agent_streams():
    def broken():
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        run_agent_checks(make_agent_hosts(c={"heavy": broken}))
