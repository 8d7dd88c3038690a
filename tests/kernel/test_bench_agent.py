"""The benchmark agent, run in three network namespaces on one bridge."""

from __future__ import annotations

import os
import shutil
import subprocess
from statistics import median

import pytest
from tests.kernel.spaces import NETWORK, ONE, PREFIX, THREE, TWO, run_checked

from overweave.core.errors import Refused
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.lab.waiting import wait_for
from overweave.remote.agent import NO_PYTHON, AgentProgram
from overweave.traffic.bench.answers import BenchAgentReport
from overweave.traffic.bench.ends import BenchEnd
from overweave.traffic.bench.figures import MEASURES, OVERLAY, UNDERLAY, EgressDevice
from overweave.traffic.bench.measure import BenchOptions, run_benchmark

pytestmark = pytest.mark.kernel

OVERLAY_PREFIX = "10.98.10"
"""The prefix of secondary addresses that stand for an overlay's."""


@pytest.fixture
def benched(spaces):
    """Yield a function that benchmarks the namespaces, then waits until its processes and listeners are
    gone."""
    inner = {}
    for n, space in enumerate(spaces.values(), 1):
        run_checked("ip", "-n", space.name, "address", "add", f"{OVERLAY_PREFIX}.{n}/24", "dev", "eth0")
        inner[space.name] = process = space.run("sh", "-c", "echo there; exec sleep 300")
        assert process.stdout.readline() == "there\n"

    def run(*names, seconds=0.2, streams=3, port=0, outer=None):
        cancel = CancelFlag()
        outer = outer or {name: space.address for name, space in spaces.items()}
        ends = {
            name: BenchEnd(
                outer[name], f"{OVERLAY_PREFIX}.{n}", inner[name].pid, EgressDevice("eth0", 1500, 1450)
            )
            for n, name in enumerate((ONE, TWO, THREE), 1)
            if name in (names or spaces)
        }
        before = [space.listening() for space in spaces.values()]
        try:
            return run_benchmark(
                spaces,
                ends,
                "overlay",
                BenchOptions(seconds, streams, port),
                clock=SystemClock(cancel),
                cancel=cancel,
                progress=lambda host, what: None,
            )
        finally:
            for space in spaces.values():
                for process in space.processes:
                    process.wait(10)
            wait_for(
                lambda: [s.listening() for s in spaces.values()] == before, 10, "an end to its listeners"
            )

    yield run
    for process in inner.values():
        process.kill()
        process.wait()
        process.stdout.close()


def find_missing_measures(result):
    return {
        (p.source, p.target, plane): dict(p.planes[plane].missing)
        for p in result.pairs
        for plane in p.planes
        if p.planes[plane].missing
    }


def test_bench_reports_all_measures_for_every_pair(benched):
    result = benched()
    assert {frozenset((p.source, p.target)) for p in result.pairs} == {
        frozenset(pair) for pair in ((ONE, TWO), (ONE, THREE), (TWO, THREE))
    }
    assert find_missing_measures(result) == {}
    for pair in result.pairs:
        for plane in pair.planes.values():
            assert set(plane.flows) | set(plane.trips) == set(MEASURES)
            for flow in plane.flows.values():
                assert flow.bits_per_second > 0
                assert set(flow.busy) == {pair.source, pair.target}
                for busy in flow.busy.values():
                    assert 0 < busy.busiest <= 1
                    # Read one after the other: of a machine that is busy all the time either may be more.
                    assert 0 < busy.all < busy.busiest + 0.05
                    assert busy.cores == os.cpu_count()
            for latency in plane.trips.values():
                assert 0 < latency.p50 <= latency.p90 <= latency.p99 <= latency.longest < 1000
    # A busy machine may stall any one measurement for longer than it is to last.
    latencies = [
        one for pair in result.pairs for plane in pair.planes.values() for one in plane.trips.values()
    ]
    assert median(latency.count for latency in latencies) > 10
    assert median(latency.seconds for latency in latencies) == pytest.approx(0.2, abs=0.1)


def test_bench_measures_ipv6_underlay(spaces, benched):
    outer = {name: spaces[name].add_ipv6() for name in (ONE, TWO)}
    (result,) = benched(ONE, TWO, outer=outer).pairs
    underlay = result.planes[UNDERLAY]
    assert (set(underlay.flows) | set(underlay.trips), underlay.missing) == (set(MEASURES), {})


def test_throughput_matches_link_rate_limit(spaces, benched):
    """The link is so narrow that a busy machine fills it, too."""
    narrow = ("rate", "10mbit", "burst", "16k", "latency", "200ms")
    spaces[ONE].do("tc", "qdisc", "add", "dev", "eth0", "root", "tbf", *narrow)
    (result,) = benched(ONE, TWO, seconds=1).pairs
    for plane in result.planes.values():
        for flow in plane.flows.values():
            assert 7e6 < flow.bits_per_second < 11.5e6


def add_input_rule(space, *rule):
    space.do("iptables", "-A", "INPUT", *rule)


def test_throughput_of_stalled_tcp_stream_is_averaged_over_the_full_duration(spaces, benched):
    spaces[TWO].do("iptables", "-A", "INPUT", "-p", "tcp", "-m", "connbytes", "--connbytes", "500000",
                   "--connbytes-dir", "original", "--connbytes-mode", "bytes", "-j", "DROP")  # fmt: skip
    (result,) = benched(ONE, TWO, seconds=0.6).pairs
    for plane in result.planes.values():
        assert plane.flows["one"].bits_per_second <= 8 * 500_000 / 0.3


def test_blocked_underlay_is_reported_and_overlay_still_measured(spaces, benched):
    add_input_rule(spaces[TWO], "-d", spaces[TWO].address, "-p", "tcp", "-j", "DROP")
    add_input_rule(spaces[TWO], "-d", spaces[TWO].address, "-p", "udp", "-j", "REJECT")
    (result,) = benched(ONE, TWO).pairs
    assert (result.source, result.target) == (ONE, TWO)
    why = result.planes[UNDERLAY].missing
    assert set(why) == set(MEASURES)
    assert why["one"].endswith(f" of {TWO} ({NETWORK}.2): ETIMEDOUT")
    assert why["datagrams"].startswith("UDP port ")
    assert why["datagrams"].endswith("ECONNREFUSED")
    assert result.planes[OVERLAY].missing == {}


def test_bench_uses_given_port_through_firewall(spaces, benched):
    for protocol in ("tcp", "udp"):
        for name in (ONE, TWO):
            add_input_rule(spaces[name], "-d", spaces[name].address, "-p", protocol, "!", "--dport", "5201",
                 "-m", "conntrack", "--ctstate", "NEW", "-j", "DROP")  # fmt: skip
    assert find_missing_measures(benched(ONE, TWO, port=5201)) == {}


def test_bench_refuses_port_in_use(spaces, benched):
    holding = (
        "import socket, signal; s = socket.create_server(('', 5201)); print(1, flush=True); signal.pause()"
    )
    with spaces[TWO].run("python3", "-c", holding) as holder:
        assert holder.stdout.read(1) == "1"
        try:
            with pytest.raises(Refused) as caught:
                benched(ONE, TWO, port=5201)
        finally:
            holder.kill()
    assert str(caught.value) == (
        f"{TWO}: port 5201 can't be used for the measurement (EADDRINUSE)\n"
        "  -> name another one with --port, or leave --port out to use any free port"
    )


def test_bench_reports_path_dropping_full_size_packets(spaces, benched):
    # A veth passes a batch of segments whatever its MTU. A real wire gets them one by one.
    spaces[ONE].do("ip", "link", "set", "eth0", "gso_max_segs", "1")
    run_checked("ip", "-n", f"{PREFIX}0", "link", "set", "port2", "mtu", "600")
    (result,) = benched(ONE, TWO).pairs
    for plane in result.planes.values():
        assert plane.missing["one"] == (
            "the connection opens, but no data arrives: full-size packets may get lost (MTU)"
        )
        # A busy machine may lose one.
        datagrams = plane.trips["datagrams"]
        assert datagrams.lost * 20 < datagrams.count


def test_host_without_python_does_not_block_other_pairs(spaces, benched, tmp_path):
    for name in ("sh", "cat", "nsenter"):
        (tmp_path / name).symlink_to(shutil.which(name))
    spaces[TWO].path = str(tmp_path)
    result = benched(seconds=0.1)
    assert {why for reasons in find_missing_measures(result).values() for why in reasons.values()} == {
        f"{TWO}: {NO_PYTHON}"
    }
    assert [pair for pair in result.pairs if not pair.planes[OVERLAY].missing]


@pytest.fixture
def agent(spaces):
    program = AgentProgram(
        spaces[ONE], "bench", "0123456789abcdef", (spaces[ONE].address, 0), BenchAgentReport(), seconds=60
    )
    cancel = CancelFlag()
    assert program.listen(lambda report: report.port, 10, SystemClock(cancel), cancel)
    yield program
    program.close()


def test_agent_ignores_client_with_wrong_token(spaces, agent):
    script = """
import socket, sys
at = (sys.argv[1], int(sys.argv[2]))
with socket.create_connection(at, 10) as s:
    s.sendall(b"0123456789abcdee requests 1 0 5".ljust(64) + b"x" * 64)
    try: print(s.recv(100))
    except ConnectionError: print(b"")
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
    s.settimeout(0.5)
    s.sendto(b"0123456789abcdee 1".ljust(64), at)
    try: print(s.recv(100))
    except TimeoutError: print(b"")
    s.sendto(b"0123456789abcdef 1".ljust(64), at)
    print(len(s.recv(100)))
"""
    output = spaces[TWO].do("python3", "-c", script, spaces[ONE].address, str(agent.report.port))
    assert output.splitlines() == ["b''", "b''", "64"]


@pytest.mark.parametrize("end", ["its input ends", "it is killed"])
def test_abrupt_agent_exit_leaves_no_listeners_or_children(spaces, agent, end):
    add_input_rule(spaces[TWO], "-p", "tcp", "-j", "DROP")
    agent.send_lines([f"stream 1 {spaces[TWO].address} 9 1 3"])
    wait_for(lambda: len(list_child_pids(spaces[ONE].process.pid)) == 3, 10, "its children")
    child_pids = list_child_pids(spaces[ONE].process.pid)
    if end == "its input ends":
        agent.close()
    else:
        spaces[ONE].process.kill()
    spaces[ONE].process.wait(10)
    wait_for(lambda: not spaces[ONE].listening(), 10, "the end of the listeners")
    wait_for(
        lambda: not any(os.path.exists(f"/proc/{pid}") for pid in child_pids), 20, "the end of its children"
    )


def list_child_pids(pid):
    return subprocess.run(
        ("ps", "-o", "pid=", "--ppid", str(pid)), capture_output=True, text=True
    ).stdout.split()
