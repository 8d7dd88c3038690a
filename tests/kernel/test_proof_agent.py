"""The proof agent, run in network namespaces that stand for containers."""

from __future__ import annotations

import contextlib
import os
from dataclasses import replace

import pytest
from tests.kernel.spaces import NETWORK, ONE, THREE, TWO, run_checked

from overweave.checks.probing.agent_stages import READY, wait_for_stage
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.agent_jobs import MAX_PARALLEL_JOBS, CheckJob, run_checks
from overweave.checks.proof.agents import LIGHT_STAGE, AgentReport, ProbeEndpoint
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.lab.waiting import wait_for
from overweave.remote.agent import AgentProgram

pytestmark = pytest.mark.kernel

PACKET_CHECKS = ("icmp", "udp", "connect", "tcp", "mtu")
BOTH_DIRECTIONS = [(ONE, TWO), (TWO, ONE)]


@contextlib.contextmanager
def run_in_background(space, *words):
    """Run a program in a namespace, yield once it reports that it is up, and kill it afterwards."""
    with space.run(*words) as process:
        try:
            assert process.stdout.readline() == "up\n"
            yield process
        finally:
            process.kill()


@pytest.fixture
def pids(spaces):
    """A process in each namespace, as a container has one."""
    with contextlib.ExitStack() as stack:
        idle = ("sh", "-c", "echo up; exec sleep 300")
        yield {
            name: stack.enter_context(run_in_background(space, *idle)).pid for name, space in spaces.items()
        }


@pytest.fixture
def check(spaces, pids):
    """Return a function that runs checks between namespaces and returns the answers and elapsed seconds. No
    listener may remain."""

    def run(*names, checks=PACKET_CHECKS, timeout=1.0, mtu=1500, avoid=None):
        names = names or tuple(spaces)
        endpoints = {n: ProbeEndpoint(n, "", spaces[n].address, pids[n]) for n in names}
        wanted = {(a, b): checks for a in names for b in names if a != b}
        return run_timed_checks({n: spaces[n] for n in names}, endpoints, wanted, timeout, mtu, avoid)

    return run


def run_timed_checks(readers, endpoints, wanted, timeout=1.0, mtu=1500, avoid=None):
    cancel = CancelFlag()
    clock = SystemClock(cancel)
    began = clock.monotonic()
    endpoints = {name: replace(its, name=its.name or "x") for name, its in endpoints.items()}
    (found,) = run_checks(
        readers, [CheckJob(endpoints, wanted, mtu, avoid or {})], timeout=timeout, clock=clock, cancel=cancel
    )
    took = clock.monotonic() - began
    for reader in readers.values():
        reader.process.wait(10)
    assert not any(its.address in line for its in readers.values() for line in its.listening())
    return found, took


def find_failed_checks(answers):
    """Return the details of the failed checks, by pair."""
    wrong = {
        pair: {check: its.detail for check, its in verdicts.items() if not its.ok}
        for pair, verdicts in answers.verdicts.items()
    }
    return {pair: its for pair, its in wrong.items() if its}


def add_drop_rule(space, *rule, chain="INPUT"):
    space.do("iptables", "-A", chain, *rule, "-j", "DROP")


def test_all_checks_pass_on_healthy_network(check):
    answers, _ = check(avoid={"nobody": f"{NETWORK}.77"})
    assert find_failed_checks(answers) == {}
    assert answers.lost == {}
    assert answers.reached == {ONE: (), TWO: (), THREE: ()}
    assert len(answers.verdicts) == 6
    for verdicts in answers.verdicts.values():
        assert tuple(verdicts) == PACKET_CHECKS
        assert verdicts["udp"].detail == "3 of 3 datagrams arrived"
        assert (verdicts["tcp"].detail, verdicts["mtu"].detail) == ("1048576", "1500")
        assert verdicts["icmp"].loss == 0
        assert 0 < verdicts["icmp"].milliseconds < 1000
        assert 0 < verdicts["connect"].milliseconds < 1000


DEAD_PATH_DETAILS = {
    "icmp": "no reply to 11 pings",
    "udp": "none of 3 datagrams arrived",
    "connect": "no answer",
    "tcp": "no connection",
    "mtu": "no reply to a packet of 1500 bytes",
}


def test_one_way_packet_drop_fails_udp_check_one_way_and_other_checks_both_ways(spaces, check):
    add_drop_rule(spaces[TWO], "-s", spaces[ONE].address)
    answers, _ = check()
    silent = {check: why for check, why in DEAD_PATH_DETAILS.items() if check != "udp"}
    assert find_failed_checks(answers) == {(ONE, TWO): DEAD_PATH_DETAILS, (TWO, ONE): silent}
    assert answers.verdicts[TWO, ONE]["udp"] == Verdict(True, "3 of 3 datagrams arrived")


@pytest.mark.parametrize(
    ("rule", "wrong"),
    [
        (("-p", "icmp"), ("icmp", "mtu")),
        (("-p", "tcp"), ("connect", "tcp")),
        # A way that swallows large packets and tells nobody: the stream stalls.
        (("-m", "length", "--length", "1401:65535"), ("tcp", "mtu")),
    ],
    ids=["icmp", "tcp", "large packets"],
)
def test_dropped_traffic_fails_only_matching_checks(spaces, check, rule, wrong):
    for chain in ("INPUT", "OUTPUT"):
        end = "-s" if chain == "INPUT" else "-d"
        add_drop_rule(spaces[TWO], end, spaces[ONE].address, *rule, chain=chain)
    found = find_failed_checks(check()[0])
    assert {pair: tuple(failures) for pair, failures in found.items()} == dict.fromkeys(
        BOTH_DIRECTIONS, wrong
    )
    if "mtu" in wrong and "tcp" in wrong:
        assert found[ONE, TWO]["tcp"].startswith("stalled after ")


def test_rejected_packets_are_reported_with_reason(spaces, check):
    rule = ("INPUT", "-s", spaces[ONE].address, "-p", "tcp", "-j", "REJECT", "--reject-with")
    spaces[TWO].do("iptables", "-A", *rule, "tcp-reset")
    spaces[THREE].do("iptables", "-A", *rule, "icmp-host-unreachable")
    spaces[THREE].do("iptables", "-A", "OUTPUT", "-d", spaces[TWO].address, "-p", "icmp", "-j", "DROP")
    found = find_failed_checks(check()[0])
    assert found[ONE, TWO] == {"connect": "refused", "tcp": "no connection"}
    assert found[ONE, THREE]["connect"] == "no route to it, or no neighbour entry"
    assert found[THREE, TWO]["icmp"] == "an egress firewall rule forbids it"


def test_partial_loss_is_measured_without_failing(spaces, check):
    every_third = ("-m", "statistic", "--mode", "nth", "--every", "3", "--packet", "2")
    small = ("-p", "icmp", "--icmp-type", "echo-request", "-m", "length", "--length", "84")
    add_drop_rule(spaces[TWO], "-s", spaces[ONE].address, *small, *every_third)
    answers, _ = check(ONE, TWO)
    assert find_failed_checks(answers) == {}
    assert answers.verdicts[ONE, TWO]["icmp"].loss == pytest.approx(8 / 25)
    assert answers.verdicts[ONE, TWO]["icmp"].detail.endswith(" ms, 32% lost")
    assert answers.verdicts[TWO, ONE]["icmp"].loss == 0


def test_slow_transfer_does_not_time_out_while_progressing(spaces, check):
    slow = ("tbf", "rate", "4mbit", "burst", "16kb", "latency", "5s")
    spaces[ONE].do("tc", "qdisc", "add", "dev", "eth0", "root", *slow)
    answers, took = check(ONE, TWO)
    assert find_failed_checks(answers) == {}
    assert took > 2, "8 Mbit at 4 Mbit/s, although the timeout is of 1 s"


CORRUPTING_PROXY = """\
import socket, struct, sys, threading
listener = socket.socket()
listener.bind(("0.0.0.0", 9999))
listener.listen()
print("up", flush=True)
def carry(a, b, spoil):
    while data := a.recv(65536):
        if spoil and len(data) > 1000:
            data = data[:999] + bytes([data[999] ^ 1]) + data[1000:]
        b.sendall(data)
while True:
    c, _ = listener.accept()
    port, address = struct.unpack("!2xH4s8x", c.getsockopt(0, 80, 16))
    to = socket.create_connection((socket.inet_ntoa(address), port))
    threading.Thread(target=carry, args=(c, to, True), daemon=True).start()
    threading.Thread(target=carry, args=(to, c, False), daemon=True).start()
"""


def test_tcp_check_detects_corrupted_bytes(spaces, check):
    redirect = ("-t", "nat", "-A", "PREROUTING", "-s", spaces[ONE].address, "-p", "tcp")
    spaces[TWO].do("iptables", *redirect, "-j", "REDIRECT", "--to-ports", "9999")
    with run_in_background(spaces[TWO], "python3", "-c", CORRUPTING_PROXY):
        assert find_failed_checks(check(ONE, TWO)[0]) == {(ONE, TWO): {"tcp": "other bytes came"}}


RESOLVER = """\
import collections, json, os, socket, struct, sys
right = sys.argv[1]
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.bind(("127.0.0.11", 53))
print("up", flush=True)
asked = collections.Counter()
def a(address, kind=1):
    return b"\\xc0\\x0c" + struct.pack(">HHIH", kind, 1, 600, len(address)) + address
while True:
    packet, who = s.recvfrom(512)
    name = packet[13:13 + packet[12]].decode()
    asked[name] += 1
    def head(flags, answers, questions=1):
        return packet[:2] + struct.pack(">HHHHH", flags, questions, answers, 0, 0) + packet[12:]
    address, alias = socket.inet_aton(right), b"\\x05alias\\xc0\\x0c"
    says = {
        "right": head(0x8180, 1) + a(address),
        "late": head(0x8180, 1) + a(address) if asked[name] > 2 else None,
        "new": head(0x8180, 1) + a(address) if asked[name] > 1 else head(0x8182, 0),
        "alias": head(0x8180, 2) + a(alias, kind=5) + a(address),
        "six": head(0x8180, 2) + a(bytes(16), kind=28) + a(address),
        "wrong": head(0x8180, 1) + a(b"\\x0a\\x09\\x09\\x09"),
        "unknown": head(0x8183, 0),
        "failing": head(0x8182, 0),
        "refused": head(0x8185, 0),
        "empty": head(0x8180, 0),
        "cut": (head(0x8180, 1) + a(address))[:-2],
        "loop": head(0x8180, 65535, 65535) + b"\\xc0\\x0c" * 200,
        "noise": packet[:2] + b"\\xff" * 400,
        "short": packet[:3],
        "mute": None,
    }[name]
    if says:
        s.sendto(says, who)
"""


def run_dns_checks(spaces, pids, names):
    """Resolve, from the first namespace, the names of containers in the second, and return the verdicts."""
    readers = {ONE: spaces[ONE]} | {name: replace(spaces[TWO]) for name in names}
    endpoints = {
        name: ProbeEndpoint(name, f"{name}.example", reader.address, pids[reader.name])
        for name, reader in readers.items()
    }
    answers, _ = run_timed_checks(readers, endpoints, {(ONE, name): ("dns",) for name in names}, timeout=2.0)
    return {name: answers.verdicts[ONE, name]["dns"] for name in names}


def test_dns_check_reports_each_kind_of_resolver_response(spaces, pids):
    address = spaces[TWO].address
    expected = {
        "right": address,
        "late": address,
        "new": address,
        "alias": address,
        "six": address,
        "wrong": "10.9.9.9",
        "unknown": "no such name",
        "failing": "the resolver failed",
        "refused": "refused",
        "empty": "no address",
        "cut": "no address",
        "loop": "no address",
        "noise": "rcode 15",
        "short": "no answer",
        "mute": "no answer",
    }
    with run_in_background(spaces[ONE], "python3", "-c", RESOLVER, address):
        found = run_dns_checks(spaces, pids, tuple(expected))
    assert found == {name: Verdict(detail == address, detail) for name, detail in expected.items()}


def test_dns_check_fails_without_resolver(spaces, pids):
    assert run_dns_checks(spaces, pids, ("right",)) == {"right": Verdict(False, "refused")}


def test_isolation_check_names_reachable_forbidden_target(spaces, check):
    avoid = {"a stranger": spaces[THREE].address, "nobody": f"{NETWORK}.77"}
    add_drop_rule(spaces[THREE], "-s", spaces[TWO].address)
    answers, _ = check(ONE, TWO, checks=("icmp",), avoid=avoid)
    assert answers.reached == {ONE: ("a stranger",), TWO: ()}
    assert find_failed_checks(answers) == {}


FLOOD_SCRIPT = """\
import errno, socket, sys
target = sys.argv[1]
icmp = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
held, rounds = [], 0
junk = (b"", b"0123456789abcdef 0 0", b"\\xff" * 1400)
while True:
    for short in (bytes(2), bytes(4), bytes(21)):
        icmp.sendto(short, (target, 0))
    for port in range(40000, 40010):
        for data in junk:
            try:
                udp.sendto(data, (target, port))
            except ConnectionRefusedError:
                pass
        for _ in range(10):
            s = socket.socket()
            s.setblocking(False)
            s.connect_ex((target, port))
            held.append(s)
    for s in held[::4]:
        try:
            s.send(b"x" * 4096)
        except OSError:
            pass
    if len(held) > 900:
        for s in held:
            s.close()
        held = []
    rounds += 1
    if rounds == 3:
        print("up", flush=True)
"""


class FileLimitedHost:
    """A namespace whose programs have a low limit on open files."""

    def __init__(self, space):
        self._space = space

    def __getattr__(self, name):
        return getattr(self._space, name)

    def start(self, command):
        words = ("sh", "-c", 'ulimit -n 40 && exec "$@"', "sh", *command.words)
        return self._space.start(replace(command, words=words))


def test_checks_pass_during_packet_and_connection_flood(spaces, check):
    # Of this range are the ports that the program listens on: the stranger has not to look for them.
    spaces[TWO].do("sysctl", "-w", "net.ipv4.ip_local_port_range=40000 40009")
    spaces[TWO] = FileLimitedHost(spaces[TWO])
    with run_in_background(spaces[THREE], "python3", "-c", FLOOD_SCRIPT, spaces[TWO].address) as stranger:
        answers, _ = check(ONE, TWO, timeout=3.0)
        assert stranger.poll() is None
    assert answers.lost == {}
    assert find_failed_checks(answers) == {}


MANY_CLIENTS_SCRIPT = """\
import socket, sys, time
target = sys.argv[1]
for n in range(100, 130):
    for _ in range(4):
        for port in range(40000, 40010):
            s = socket.socket()
            s.setblocking(False)
            s.bind((f"10.98.9.{n}", 0))
            s.connect_ex((target, port))
            globals().setdefault("held", []).append(s)
print("up", flush=True)
time.sleep(300)
"""


def test_agent_out_of_file_descriptors_responds_without_spinning(spaces, pids):
    spaces[TWO].do("sysctl", "-w", "net.ipv4.ip_local_port_range=40000 40009")
    for n in range(100, 130):
        run_checked("ip", "-n", THREE, "address", "add", f"{NETWORK}.{n}/24", "dev", "eth0")
    report = AgentReport()
    program, clock, cancel = start_proof_agent(FileLimitedHost(spaces[TWO]), pids[TWO], report)
    with run_in_background(spaces[THREE], "python3", "-c", MANY_CLIENTS_SCRIPT, spaces[TWO].address):
        process = spaces[TWO].process
        wait_for(lambda: len(os.listdir(f"/proc/{process.pid}/fd")) >= 38, 10, "that it holds all it can")
        program.send_lines(["light"])
        assert wait_for_stage(program, LIGHT_STAGE, 5, clock, cancel)
        before = read_cpu_ticks(process.pid)
        assert not program.listen(lambda its: False, 1.0, clock, cancel)
        assert read_cpu_ticks(process.pid) - before < 30, "hundredths of a second, in a second"
    program.close()
    process.wait(10)


def read_cpu_ticks(pid):
    with open(f"/proc/{pid}/stat") as stat:
        words = stat.read().rpartition(")")[2].split()
    return int(words[11]) + int(words[12])


TOKEN = "0123456789abcdef"


def start_proof_agent(space, pid, report, seconds=60):
    cancel = CancelFlag()
    clock = SystemClock(cancel)
    arguments, namespace = (0, space.address, 1500, 1), f"/proc/{pid}/ns/net"
    program = AgentProgram(space, "proof", TOKEN, arguments, report, seconds=seconds, namespace=namespace)
    assert wait_for_stage(program, READY, 10, clock, cancel)
    assert len([line for line in space.listening() if space.address in line]) == 2
    return program, clock, cancel


@pytest.mark.parametrize("end", ["its stream ends", "it is killed", "nobody ends it"])
def test_agent_leaves_no_listeners_after_close_kill_or_timeout(spaces, pids, end):
    space = spaces[ONE]
    program, *_ = start_proof_agent(space, pids[ONE], AgentReport(), seconds=3)
    if end == "its stream ends":
        program.close()
    elif end == "it is killed":
        space.process.kill()
    space.process.wait(5)
    wait_for(lambda: not any(space.address in line for line in space.listening()), 5, "its ports' end")
    program.close()


def test_endpoint_with_unassigned_address_is_reported_and_skipped(spaces, pids):
    endpoints = {
        ONE: ProbeEndpoint(ONE, "x", spaces[ONE].address, pids[ONE]),
        TWO: ProbeEndpoint(TWO, "x", "10.9.9.9", pids[TWO]),
    }
    wanted = {(ONE, TWO): PACKET_CHECKS, (TWO, ONE): PACKET_CHECKS}
    answers, _ = run_timed_checks({ONE: spaces[ONE], TWO: spaces[TWO]}, endpoints, wanted)
    assert answers.lost == {TWO: "the checks can't be made: EADDRNOTAVAIL"}
    assert answers.verdicts == {(ONE, TWO): {}, (TWO, ONE): {}}


def test_jobs_of_one_program_run_in_their_own_namespaces_and_fail_alone(spaces, pids):
    def make_job(space, pid):
        ends = {
            ONE: ProbeEndpoint(ONE, "x", spaces[ONE].address, pids[ONE]),
            TWO: ProbeEndpoint(TWO, "x", spaces[space].address, pid),
        }
        return CheckJob(ends, dict.fromkeys(BOTH_DIRECTIONS, PACKET_CHECKS), 1500)

    add_drop_rule(spaces[THREE], "-p", "udp")
    jobs = [make_job(TWO, pids[TWO])] * (MAX_PARALLEL_JOBS + 1)
    jobs[1:1] = make_job(THREE, pids[THREE]), make_job(TWO, 0)
    cancel = CancelFlag()
    first, dropping, gone, *others = run_checks(
        spaces, jobs, timeout=3, clock=SystemClock(cancel), cancel=cancel
    )
    assert find_failed_checks(dropping) == {(ONE, TWO): {"udp": "none of 3 datagrams arrived"}}
    assert list(gone.lost) == [TWO]
    for answers in (first, *others):
        assert (find_failed_checks(answers), answers.lost) == ({}, {})
        assert [tuple(verdicts) for verdicts in answers.verdicts.values()] == [PACKET_CHECKS] * 2
    wait_for(lambda: not any(spaces[ONE].address in line for line in spaces[ONE].listening()), 10, "all ends")
