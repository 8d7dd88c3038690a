"""Concurrent runs: readers share the hosts, a change locks them exclusively, and a dead run holds no lock."""

from __future__ import annotations

import re
import signal
from contextlib import ExitStack, contextmanager

import pytest
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import NET

from overweave.remote.audit import FILE, FOLDER

pytestmark = pytest.mark.lab

LOCK_HELD_PATTERN = (
    rf"overweave: host1 in use: {{}} by \S+@\S+ from {re.escape(NET)}\.1 "
    r"since \d{{4}}-\d\d-\d\d \d\d:\d\d:\d\d UTC\n"
    r"  -> --wait-lock SECONDS waits for that run; the lock ends with it, even if its machine dies"
)


def read_until(process, line):
    """Return the lines of stderr up to the first that contains ``line``."""
    seen = []
    for text in process.stderr:
        seen.append(text)
        if line in text:
            return seen
    raise AssertionError(f"it never said '{line}': {''.join(seen)}")


@contextmanager
def start_and_await_line(bed, line, *words):
    """Start a task, and yield its running process once it has printed ``line``."""
    with bed.start(*words, inventory=bed.inventory) as process:
        try:
            read_until(process, line)
            yield process
        finally:
            process.kill()


@pytest.mark.long
def test_second_run_reports_lock_holder_or_waits_with_wait_lock(clean):
    with start_and_await_line(clean, "host1     restart the engine", "deploy-overlay", "--yes") as first:
        for words in (("deploy-overlay", "--yes"), ("destroy-overlay", "--yes"), ("validate-overlay",)):
            ran = clean.fab(*words)
            assert ran.status == 4, ran
            assert re.fullmatch(LOCK_HELD_PATTERN.format("deploy-overlay"), ran.said), ran.said
        second = clean.start("deploy-overlay", "--yes", "--wait-lock", "100", inventory=clean.inventory)
        with second:
            out, err = first.communicate()
            assert first.returncode == 0, err
            assert ALL_PAIRS_GREEN in out
            out, err = second.communicate(timeout=140)
    assert second.returncode == 0, err
    assert re.search(r"waiting for the lock: host1 in use: deploy-overlay by ", err)
    assert out == NOTHING_TO_DO


@on_current
def test_writer_waits_for_reader_and_blocks_new_readers(deployed):
    with start_and_await_line(deployed, "gathering facts", "doctor") as reader:
        reader.send_signal(signal.SIGSTOP)
        waiting = "waiting for a read-only run to end: doctor by "
        with start_and_await_line(deployed, waiting, "deploy-overlay", "--yes") as change:
            late = deployed.fab("check", "--wait-lock", "1")
            reader.send_signal(signal.SIGCONT)
            (_, read), (out, changed) = reader.communicate(), change.communicate()
    assert late.status == 4, late
    assert re.fullmatch(LOCK_HELD_PATTERN.format("deploy-overlay"), late.said), late.said
    assert reader.returncode == 0, read
    assert change.returncode == 0, changed
    assert ALL_PAIRS_GREEN in out or out == NOTHING_TO_DO


READ_ONLY_COMMANDS = (
    "check",
    "doctor",
    "preflight",
    "plan-overlay",
    "validate-overlay",
    "validate-overlay --new-containers",
    "validate-overlay --new-containers --check icmp",
)


@on_current
def test_concurrent_read_only_tasks_succeed_and_change_nothing(deployed):
    before, audited = deployed.state(), deployed.do("host2", f"cat {FOLDER}/{FILE}")
    with ExitStack() as stack:
        runs = [
            stack.enter_context(deployed.start(*w.split(), inventory=deployed.inventory))
            for w in READ_ONLY_COMMANDS
        ]
        ended = [(*run.communicate(), run.returncode) for run in runs]
    for words, (out, err, status) in zip(READ_ONLY_COMMANDS, ended, strict=True):
        assert status == 0, (words, out, err)
        assert "remove container" not in out + err, "a live run's probe is no leftover"
    assert ended[READ_ONLY_COMMANDS.index("plan-overlay")][0] == "nothing to do\n"
    assert deployed.state() == before
    assert deployed.do("host2", f"cat {FOLDER}/{FILE}") == audited


@on_current
def test_second_validation_waits_for_first_and_removes_its_containers_if_it_is_killed(deployed):
    with start_and_await_line(
        deployed, "proof: 6 directed pairs", "validate-overlay", "--new-containers"
    ) as first:
        first.send_signal(signal.SIGSTOP)
        probes = deployed.probes()
        waiting = "waiting for another run's measurement: validate-overlay by "
        with start_and_await_line(deployed, waiting, "validate-overlay") as second:
            assert len(probes) == 3
            assert deployed.probes() == probes
            first.kill()
            out, err = second.communicate()
    assert second.returncode == 0, err
    assert ALL_PAIRS_GREEN in out
    assert deployed.probes() == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "words"),
    [
        pytest.param("proof: 6 directed pairs", ("validate-overlay",), id="a proof"),
        pytest.param("host1     run container consul", ("deploy-overlay", "--yes"), id="a deployment"),
    ],
)
def test_killed_run_releases_lock(clean, line, words):
    if words[0] == "validate-overlay":
        clean.deploy().ok()
    with start_and_await_line(clean, line, *words) as first:
        # It must not come to its end before the other looks.
        first.send_signal(signal.SIGSTOP)
        second = clean.start("deploy-overlay", "--yes", "--wait-lock", "60", inventory=clean.inventory)
        with second:
            read_until(second, "waiting for ")
            first.kill()
            read_until(second, "gathering facts")
            out, err = second.communicate(timeout=140)
    assert second.returncode == 0, err
    assert ALL_PAIRS_GREEN in out or out == NOTHING_TO_DO
