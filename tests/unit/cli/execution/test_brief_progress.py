"""What a pipe gets of a run's progress, and where its warnings stand."""

import contextvars
import io
import time

import pytest

from overweave.cli.execution import progress as progress_module
from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.session import prompt_yes_no
from overweave.core.errors import Refused
from overweave.core.protocols import Activity, StepStart, Wait


@pytest.fixture
def read_lines(capsys):
    """Return a function that gives the new lines of stderr, without their times."""
    return lambda: [
        " ".join(line.rpartition(" s  ")[2].split()) for line in capsys.readouterr().err.splitlines()
    ]


def report_a_run():
    progress, logged = Progress(), []
    progress.also = lambda host, what: logged.append(what)
    progress("", Activity("gathering facts"))
    for _ in ("release", "undo"):
        for host in ("web1", "web2"):
            progress(host, StepStart("record the release"))
            progress(host, StepStart("update api", announced_hosts=["web1", "web2"]))
    for _ in range(3):
        progress("db", Wait("waiting for the package lock"))
    progress("", "proven")
    return logged


def test_pipe_gets_the_start_of_each_wait_and_the_log_everything(read_lines):
    assert len(report_a_run()) == 13
    assert read_lines() == [*["web1, web2 update api"] * 2, "db waiting for the package lock", "proven"]


def test_verbose_gets_the_bookkeeping(read_lines):
    context = contextvars.copy_context()
    context.run(VERBOSITY.set, Verbosity.VERBOSE)
    context.run(report_a_run)
    assert read_lines()[:3] == ["gathering facts", "web1 record the release", "web1 update api"]


def test_silent_step_gives_a_sign_of_life(read_lines, monkeypatch):
    progress, lines = Progress(), []
    progress("web1", StepStart("copy the files"))
    monkeypatch.setattr(progress_module, "SILENCE_SECONDS", 0.5)
    with progress.follow_change():
        while not lines and progress.seconds < 30:
            time.sleep(0.05)
            lines = read_lines()
    assert lines[0] == "web1 still: copy the files"


def test_warnings_stand_once_at_the_end_also_of_a_run_that_fails(read_lines):
    progress = Progress()

    def fail():
        with progress.follow_change():
            for host in ("web1", "web2", "web1"):
                progress(host, "warning: its clock is late")
            progress("web1", "roll back the changes")
            raise Refused("no room")

    with pytest.raises(Refused):
        fail()
    assert read_lines() == ["web1 roll back the changes", "web1, web2 warning: its clock is late"]


def test_warnings_and_notes_stand_before_a_question_and_not_again(read_lines, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    progress = Progress()
    with progress.follow_change():
        progress("", "warning: the disk is full")
        progress("", "traffic is not encrypted")
        assert prompt_yes_no("Go on?")
        progress("", "traffic is not encrypted")
        progress("", "warning: the disk is full")
    assert read_lines() == ["traffic is not encrypted", "warning: the disk is full", "Go on? [y/N]"]


def test_warnings_of_a_plan_wait_for_the_next_question_or_the_end(read_lines, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    progress = Progress()
    with progress.follow_change():
        progress.print_with_warnings(lambda: progress("", "of the first plan"))
        progress("", "the plan's end")
        assert prompt_yes_no("Go on?")
        assert read_lines() == ["the plan's end", "of the first plan", "Go on? [y/N]"]
        progress.print_with_warnings(lambda: progress("", "of the second plan"))
        progress("", "the verdict")
    assert read_lines() == ["the verdict", "of the second plan"]
