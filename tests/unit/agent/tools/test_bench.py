"""The benchmark's program without root: it measures the loopback interface against itself."""

import subprocess
import sys

import pytest

from overweave.agent.runtime.protocol import parse_report_line
from overweave.agent.tools.bench import parse_cpu_ticks
from overweave.agent.tools.bench_traffic import format_histogram
from overweave.remote.agent import bundle_program
from overweave.traffic.bench.answers import BenchAgentReport


def test_cpu_ticks_treat_iowait_as_idle_and_count_guest_time_once():
    stat = "cpu  10 1 2 100 5 3 4 6 7 8\ncpu0 1 0 0 9 0 0 0 0 0 0\nintr 1 2\n"
    assert parse_cpu_ticks(stat) == ["26/131", "1/10"]


def test_histogram_keeps_three_significant_digits():
    assert format_histogram({12_399: 1, 12_345: 2, 999: 4, 0: 1}) == ["0:1", "999:4", "12300:3"]


@pytest.fixture
def ask():
    """Start the benchmark agent, and return a function that sends a command and reads answers until a
    condition holds."""
    words = (sys.executable, "-I", "-S", "-c", bundle_program("bench"), "t", "127.0.0.1", "0")
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as program:
        answers = BenchAgentReport()

        def ask(command, until):
            program.stdin.write(f"{command.format(port=answers.port)}\n".encode())
            while not until(answers):
                answers.read(parse_report_line("t", next(program.stdout)))
            return answers

        ask("", lambda it: it.port)
        yield ask
    assert program.returncode == 0


def test_benchmark_receiver_reports_a_result_for_each_parallel_tcp_stream(ask):
    answers = ask("stream 1 127.0.0.1 {port} 0.1 2", lambda it: it.done)
    assert (set(answers.received[1]), answers.failed) == ({0, 1}, {})


@pytest.mark.parametrize("kind", ["requests", "datagrams"])
def test_sender_reports_round_trips(ask, kind):
    answers = ask(f"{kind} 1 127.0.0.1 {{port}} 0.5 1", lambda it: it.done)
    assert (bool(answers.trips[1]), set(answers.rates), answers.failed) == (True, {1}, {})
