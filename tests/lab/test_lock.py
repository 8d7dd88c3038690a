"""Several runs at once: readers share hosts, a change has them alone, a dead run keeps nobody out."""

from __future__ import annotations

import re
import signal
from contextlib import ExitStack, contextmanager

import pytest
from tests.lab.bed import GREEN, NET, NOTHING_TO_DO
from tests.lab.marks import on_current

from overweave.remote.audit import FILE, FOLDER

pytestmark = pytest.mark.lab

HELD = (
    rf"overweave: host1 in use: {{}} by \S+@\S+ from {re.escape(NET)}\.1 "
    r"since \d{{4}}-\d\d-\d\d \d\d:\d\d:\d\d UTC\n"
    r"  -> --wait-lock SECONDS waits for that run; the lock ends with it, even if its machine dies"
)


def read_until(process, line):
    """The lines of stderr up to one with ``line``."""
    seen = []
    for text in process.stderr:
        seen.append(text)
        if line in text:
            return seen
    raise AssertionError(f"it never said '{line}': {''.join(seen)}")


@contextmanager
def under_way(bed, line, *words):
    """A run that has said ``line``, and goes on."""
    with bed.start(*words, inventory=bed.inventory) as process:
        try:
            read_until(process, line)
            yield process
        finally:
            process.kill()


@pytest.mark.long
def test_a_second_run_is_told_who_has_the_hosts_and_waits_if_it_shall(clean):
    with under_way(clean, "host1     restart the engine", "deploy-overlay", "--yes") as first:
        for words in (("deploy-overlay", "--yes"), ("destroy-overlay", "--yes"), ("validate-overlay",)):
            ran = clean.fab(*words)
            assert ran.status == 4, ran
            assert re.fullmatch(HELD.format("deploy-overlay"), ran.said), ran.said
        second = clean.start("deploy-overlay", "--yes", "--wait-lock", "100", inventory=clean.inventory)
        with second:
            out, err = first.communicate()
            assert first.returncode == 0, err
            assert GREEN in out
            out, err = second.communicate(timeout=140)
    assert second.returncode == 0, err
    assert re.search(r"waiting for the lock: host1 in use: deploy-overlay by ", err)
    assert out == NOTHING_TO_DO


@on_current
def test_a_change_waits_for_a_reader_and_keeps_new_ones_out(deployed):
    with under_way(deployed, "gathering facts", "doctor") as reader:
        reader.send_signal(signal.SIGSTOP)
        waiting = "waiting for a read-only run to end: doctor by "
        with under_way(deployed, waiting, "deploy-overlay", "--yes") as change:
            late = deployed.fab("check", "--wait-lock", "1")
            reader.send_signal(signal.SIGCONT)
            (_, read), (out, changed) = reader.communicate(), change.communicate()
    assert late.status == 4, late
    assert re.fullmatch(HELD.format("deploy-overlay"), late.said), late.said
    assert reader.returncode == 0, read
    assert change.returncode == 0, changed
    assert GREEN in out or out == NOTHING_TO_DO


READERS = (
    "check",
    "doctor",
    "preflight",
    "plan-overlay",
    "validate-overlay",
    "validate-overlay --new-containers",
    "validate-overlay --new-containers --check icmp",
)


@on_current
def test_readers_that_start_together_all_get_right_results(deployed):
    before, audited = deployed.state(), deployed.do("host2", f"cat {FOLDER}/{FILE}")
    with ExitStack() as stack:
        runs = [
            stack.enter_context(deployed.start(*w.split(), inventory=deployed.inventory)) for w in READERS
        ]
        ended = [(*run.communicate(), run.returncode) for run in runs]
    for words, (out, err, status) in zip(READERS, ended, strict=True):
        assert status == 0, (words, out, err)
        assert "remove container" not in out + err, "a live run's probe is no leftover"
    assert ended[READERS.index("plan-overlay")][0] == "nothing to do\n"
    assert deployed.state() == before
    assert deployed.do("host2", f"cat {FOLDER}/{FILE}") == audited


@on_current
def test_a_reader_waits_for_the_probes_of_another_and_removes_them_if_that_one_is_killed(deployed):
    with under_way(deployed, "proof: 6 directed pairs", "validate-overlay", "--new-containers") as first:
        first.send_signal(signal.SIGSTOP)
        probes = deployed.probes()
        waiting = "waiting for another run's measurement: validate-overlay by "
        with under_way(deployed, waiting, "validate-overlay") as second:
            assert len(probes) == 3
            assert deployed.probes() == probes
            first.kill()
            out, err = second.communicate()
    assert second.returncode == 0, err
    assert GREEN in out
    assert deployed.probes() == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "words"),
    [
        pytest.param("proof: 6 directed pairs", ("validate-overlay",), id="a proof"),
        pytest.param("host1     run container consul", ("deploy-overlay", "--yes"), id="a deployment"),
    ],
)
def test_a_run_that_was_killed_keeps_nobody_out(clean, line, words):
    if words[0] == "validate-overlay":
        clean.deploy().ok()
    with under_way(clean, line, *words) as first:
        # It must not come to its end before the other looks.
        first.send_signal(signal.SIGSTOP)
        second = clean.start("deploy-overlay", "--yes", "--wait-lock", "60", inventory=clean.inventory)
        with second:
            read_until(second, "waiting for ")
            first.kill()
            read_until(second, "gathering facts")
            out, err = second.communicate(timeout=140)
    assert second.returncode == 0, err
    assert GREEN in out or out == NOTHING_TO_DO
