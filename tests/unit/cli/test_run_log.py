"""The story of a run in a file: whole, safe to read, and never in the way."""

from __future__ import annotations

import contextlib
import os
import stat
import threading

import pytest
from invoke.exceptions import Exit

from overweave.cli.run_log import KEPT, OUTPUT_LIMIT, SIZE_LIMIT, Kind, RunLog, folder, logged
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.protocols import STEP_DONE, Record


@pytest.fixture
def place(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "overweave" / "runs"


def refuse(text):
    raise AssertionError(text)


def open_log(task="deploy-overlay", head="head", warn=refuse):
    return RunLog(task, head, warn)


def mode(path):
    return oct(stat.S_IMODE(path.stat().st_mode))


def body(log):
    """Its lines after the head, without the times."""
    return [
        line[12:] if line[:1] == " " and " s  " in line[:12] else line
        for line in log.path.read_text().split("\n")[1:-1]
    ]


def test_it_has_a_folder_and_a_file_for_its_owner_alone(place):
    umask = os.umask(0)
    try:
        log = open_log()
    finally:
        os.umask(umask)
    assert (mode(place), mode(log.path), log.path.parent) == ("0o700", "0o600", place)
    assert log.path.name.endswith(f"Z-deploy-overlay-{os.getpid()}.log")


def test_a_folder_that_was_open_is_closed(place):
    place.mkdir(parents=True, mode=0o755)
    open_log()
    assert mode(place) == "0o700"


def test_everything_stands_in_it_at_once(place):
    log = open_log(head="overweave 1 x")
    log.note("", "looking")
    log(Record("host1", "$ ls -l", 0.01234, "exit code 2", "a\nb\n"))
    log(Record("host2", "engine: listing networks", 0, "status 500: \x1b[31mno\x07"))
    log.note("host1", "warning: no")
    assert log.path.read_text().startswith("overweave 1 x\n")
    assert body(log) == [
        "-  # looking",
        "host1  $ ls -l",
        "  = exit code 2, 0.012 s",
        "  | a",
        "  | b",
        "host2  engine: listing networks",
        "  = status 500: \\x1b[31mno\\x07",
        "host1  # warning: no",
    ]


def test_what_hosts_say_moves_no_cursor_and_begins_no_line_of_ours(place):
    log = open_log()
    log(Record("h", "$ x", 0, "exit code 0", "a\x1b[2J\r\n   0.000 s  h  forged\x9b\udcff"))
    assert body(log)[-2:] == ["  | a\\x1b[2J\\r", "  |    0.000 s  h  forged\\x9b\\udcff"]


def test_long_output_is_cut_and_counted(place):
    log = open_log()
    log(Record("h", "$ x", 0, "exit code 0", "y" * OUTPUT_LIMIT + "ü" * 10))
    assert body(log)[-2:] == [f"  | {'y' * OUTPUT_LIMIT}", "  | … 20 bytes more"]
    assert log.path.stat().st_size < OUTPUT_LIMIT + 1000


def test_a_log_that_grows_too_large_keeps_its_beginning_and_its_end(place):
    log = open_log()
    count = SIZE_LIMIT // OUTPUT_LIMIT + 5
    for number in range(count):
        log(Record("h", f"$ x {number}", 0, "exit code 0", "y" * OUTPUT_LIMIT))
    assert log.path.stat().st_size < SIZE_LIMIT
    lines = [line for line in body(log) if not line.startswith("  ")]
    assert (lines[0], lines[-1]) == ("h  $ x 0", f"h  $ x {count - 1}")
    assert [line for line in lines if not line.startswith("h  $ x ")] == [
        "… the middle of this log was removed, because it grew too large"
    ]
    log.path.unlink()


def run(task, *, may_change=False, step=False, error=None):
    """The log of a whole run."""
    with contextlib.suppress(OverweaveError, Exit), logged(task, refuse, may_change=may_change) as log:
        if step:
            log(Record("h", "create network", 0.1, STEP_DONE))
        if error:
            raise error
    return log.path


@pytest.mark.parametrize(
    ("how", "kind"),
    [
        ({}, Kind.ROUTINE),
        ({"may_change": True}, Kind.ROUTINE),
        ({"step": True}, Kind.ROUTINE),
        ({"error": UsageError("no")}, Kind.ROUTINE),
        ({"error": Exit(code=0)}, Kind.ROUTINE),
        ({"error": Exit(code=1)}, Kind.FAILED),
        ({"may_change": True, "error": OverweaveError("no")}, Kind.FAILED),
        ({"may_change": True, "step": True}, Kind.CHANGED),
        ({"may_change": True, "step": True, "error": OverweaveError("no")}, Kind.CHANGED),
    ],
)
def test_the_name_says_what_the_run_did(place, how, kind):
    path = run("task", **how)
    assert list(place.iterdir()) == [path]
    assert path.name.endswith(f"-task-{os.getpid()}{kind}")


def test_a_failure_names_the_log_where_it_stays(place):
    error = OverweaveError("no")
    path = run("check", error=error)
    assert error.__notes__ == [f"log: {path}"]
    assert "ended by OverweaveError: no" in path.read_text()


def test_a_change_that_is_killed_is_kept_as_a_change(place):
    log = RunLog("repair", "head", refuse, may_change=True)
    log(Record("h", "create network", 0.1, STEP_DONE))
    log.note("", "later")
    assert [path.name.endswith(Kind.CHANGED) for path in place.iterdir()] == [True]
    assert body(log)[-1] == "-  # later"


def earlier(place, count, kind, task="status"):
    """Logs from long ago, the oldest first."""
    place.mkdir(parents=True, exist_ok=True)
    paths = [place / f"20200101T000000.{n:03}Z-{task}-{n}{kind}" for n in range(count)]
    for path in paths:
        path.touch()
    return paths


def test_a_night_of_checks_pushes_out_only_its_own_kind(place):
    kept = earlier(place, 50, Kind.OPEN)
    for name in ("notes.txt", "z.log", ".hidden"):
        kept.append(place / name)
        kept[-1].touch()
    kept += [
        open_log("watch").path,
        run("deploy-overlay", may_change=True, step=True),
        run("doctor", error=Exit(code=1)),
        run("check", error=Exit(code=1)),
    ]
    earlier(place, 300, Kind.REPEATED, "check")
    earlier(place, 300, Kind.ROUTINE, "check")
    latest = [run("check", error=Exit(code=1)), run("check")]
    assert latest[0].name.endswith(Kind.REPEATED)
    found = set(place.iterdir())
    assert found >= {*kept, *latest}
    assert len(found) == len(kept) + KEPT[Kind.REPEATED][0] + KEPT[Kind.ROUTINE][0]


def test_a_failure_long_after_the_last_is_no_repetition_and_the_oldest_goes(place):
    oldest, *others = earlier(place, KEPT[Kind.FAILED][0], Kind.FAILED, "check")
    path = run("check", error=Exit(code=1))
    assert set(place.iterdir()) == {*others, path}
    assert not oldest.exists()


def test_large_logs_go_sooner(place):
    paths = earlier(place, 5, Kind.ROUTINE)
    for path in paths:
        os.truncate(path, KEPT[Kind.ROUTINE][1] // 3)
    path = run("check")
    assert set(place.iterdir()) == {*paths[-2:], path}


def test_a_folder_that_can_not_be_made_is_one_warning(place):
    place.parent.parent.write_text("a file")
    warned = []
    log = open_log(warn=warned.append)
    log.note("", "x")
    log(Record("h", "$ x", 0, "exit code 0"))
    log.close()
    (text,) = warned
    assert text.startswith("warning: no log of this run can be written: ")
    assert log.path is None


def test_a_disk_that_gets_full_is_one_warning(place):
    warned = []
    log = open_log(warn=warned.append)
    full = os.open("/dev/full", os.O_WRONLY)
    os.dup2(full, log._file)
    os.close(full)
    log.note("", "x")
    log.note("", "y")
    assert warned == ["warning: no log of this run can be written: [Errno 28] No space left on device"]


def test_a_closed_log_takes_no_more_and_says_nothing(place):
    log = open_log()
    log.close()
    log.note("", "x")
    log.close()
    assert body(log) == []


def test_a_task_names_no_other_folder(place):
    log = open_log(task="../../x y/;rm")
    assert log.path.parent == place
    assert "/" not in log.path.name
    assert " " not in log.path.name


def test_threads_do_not_tear_each_others_lines(place):
    log = open_log()

    def write(name):
        for _ in range(100):
            log(Record(name, "$ x", 0, "exit code 0", name * 50))

    threads = [threading.Thread(target=write, args=(name,)) for name in "abc"]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    found = body(log)
    assert len(found) == 900
    for first, second, third in zip(found[::3], found[1::3], found[2::3], strict=True):
        name = first[0]
        assert (first, second, third) == (f"{name}  $ x", "  = exit code 0", f"  | {name * 50}")


@pytest.mark.parametrize("given", ["", "relative/path"])
def test_without_a_folder_of_its_own_it_is_under_home(monkeypatch, given):
    monkeypatch.setenv("XDG_STATE_HOME", given)
    monkeypatch.setenv("HOME", "/home/ann")
    assert str(folder()) == "/home/ann/.local/state/overweave/runs"
