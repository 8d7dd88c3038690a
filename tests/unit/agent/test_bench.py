"""The benchmark's program without root: it measures the loopback interface against itself."""

import subprocess
import sys

import pytest

from overweave.agent.bench import cpu_ticks
from overweave.agent.bench_traffic import histogram
from overweave.agent.protocol import words_of
from overweave.overlay.bench.answers import Answers
from overweave.remote.agent import bundle


def test_idle_and_iowait_are_not_busy_and_guests_count_once():
    stat = "cpu  10 1 2 100 5 3 4 6 7 8\ncpu0 1 0 0 9 0 0 0 0 0 0\nintr 1 2\n"
    assert cpu_ticks(stat) == ["26/131", "1/10"]


def test_times_keep_three_digits():
    assert histogram({12_399: 1, 12_345: 2, 999: 4, 0: 1}) == ["0:1", "999:4", "12300:3"]


@pytest.fixture
def ask():
    words = (sys.executable, "-I", "-S", "-c", bundle("bench"), "t", "127.0.0.1", "0")
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as program:
        answers = Answers()

        def ask(command, until):
            program.stdin.write(f"{command.format(port=answers.port)}\n".encode())
            while not until(answers):
                answers.read(words_of("t", next(program.stdout)))
            return answers

        ask("", lambda it: it.port)
        yield ask
    assert program.returncode == 0


def test_the_receiver_reports_each_stream(ask):
    answers = ask("stream 1 127.0.0.1 {port} 0.1 2", lambda it: it.done)
    assert (set(answers.received[1]), answers.failed) == ({0, 1}, {})


@pytest.mark.parametrize("kind", ["requests", "datagrams"])
def test_the_sender_reports_round_trips(ask, kind):
    answers = ask(f"{kind} 1 127.0.0.1 {{port}} 0.5 1", lambda it: it.done)
    assert (bool(answers.trips[1]), set(answers.rates), answers.failed) == (True, {1}, {})
