"""Tests of the run log: it is complete, is safe to display, and never makes a run fail."""

from __future__ import annotations

import contextlib
import os
import stat
import threading

import pytest
from invoke.exceptions import Exit

from overweave.cli.execution.run_log import (
    OUTPUT_LIMIT,
    RETENTION_LIMITS,
    SIZE_LIMIT,
    LogKind,
    RunLog,
    get_log_folder,
    open_run_log,
)
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.protocols import STEP_DONE, CallRecord


@pytest.fixture
def place(tmp_path, monkeypatch):
    """The folder of run logs, inside a temporary XDG_STATE_HOME."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "overweave" / "runs"


def fail_on_warning(text):
    raise AssertionError(text)


def open_log(task="deploy-overlay", head="head", warn=fail_on_warning):
    return RunLog(task, head, warn)


def read_permissions(path):
    return oct(stat.S_IMODE(path.stat().st_mode))


def read_log_body(log):
    """Return the log's lines after the header, without timestamps."""
    return [
        line[12:] if line[:1] == " " and " s  " in line[:12] else line
        for line in log.path.read_text().split("\n")[1:-1]
    ]


def test_script_that_several_hosts_get_is_logged_once(place):
    log, script = open_log(), "".join(f"\nline {number}" for number in range(20))
    for host in ("a", "b"):
        log(CallRecord(host, f"$ sh{script}\nfor {host}", 0, "done"))
    assert read_log_body(log)[23:] == ["b  $ sh", "… 20 lines as above", "for b", "  = done"]


def test_log_folder_and_file_are_owner_only(place):
    umask = os.umask(0)
    try:
        log = open_log()
    finally:
        os.umask(umask)
    assert (read_permissions(place), read_permissions(log.path), log.path.parent) == ("0o700", "0o600", place)
    assert log.path.name.endswith(f"Z-deploy-overlay-{os.getpid()}.log")


def test_existing_log_folder_is_made_owner_only(place):
    place.mkdir(parents=True, mode=0o755)
    open_log()
    assert read_permissions(place) == "0o700"


def test_log_entries_are_written_immediately(place):
    log = open_log(head="overweave 1 x")
    log.note("", "looking")
    log(CallRecord("host1", "$ ls -l", 0.01234, "exit code 2", "a\nb\n"))
    log(CallRecord("host2", "engine: listing networks", 0, "status 500: \x1b[31mno\x07"))
    log.note("host1", "warning: no")
    assert log.path.read_text().startswith("overweave 1 x\n")
    assert read_log_body(log) == [
        "-  # looking",
        "host1  $ ls -l",
        "  = exit code 2, 0.012 s",
        "  | a",
        "  | b",
        "host2  engine: listing networks",
        "  = status 500: \\x1b[31mno\\x07",
        "host1  # warning: no",
    ]


def test_host_output_cannot_inject_escapes_or_forge_log_lines(place):
    log = open_log()
    log(CallRecord("h", "$ x", 0, "exit code 0", "a\x1b[2J\r\n   0.000 s  h  forged\x9b\udcff"))
    assert read_log_body(log)[-2:] == ["  | a\\x1b[2J\\r", "  |    0.000 s  h  forged\\x9b\\udcff"]


def test_long_output_is_truncated_with_byte_count(place):
    log = open_log()
    log(CallRecord("h", "$ x", 0, "exit code 0", "y" * OUTPUT_LIMIT + "ü" * 10))
    assert read_log_body(log)[-2:] == [f"  | {'y' * OUTPUT_LIMIT}", "  | … 20 bytes more"]
    assert log.path.stat().st_size < OUTPUT_LIMIT + 1000


def test_oversized_log_keeps_beginning_and_end(place):
    log = open_log()
    count = SIZE_LIMIT // OUTPUT_LIMIT + 5
    for number in range(count):
        log(CallRecord("h", f"$ x {number}", 0, "exit code 0", "y" * OUTPUT_LIMIT))
    assert log.path.stat().st_size < SIZE_LIMIT
    lines = [line for line in read_log_body(log) if not line.startswith("  ")]
    assert (lines[0], lines[-1]) == ("h  $ x 0", f"h  $ x {count - 1}")
    assert [line for line in lines if not line.startswith("h  $ x ")] == [
        "… the middle of this log was removed, because it grew too large"
    ]
    log.path.unlink()


def simulate_logged_run(task, *, may_change=False, step=False, error=None):
    """Simulate a complete run and return the path of its log."""
    with (
        contextlib.suppress(OverweaveError, Exit),
        open_run_log(task, fail_on_warning, may_change=may_change) as log,
    ):
        if step:
            log(CallRecord("h", "create network", 0.1, STEP_DONE))
        if error:
            raise error
    return log.path


@pytest.mark.parametrize(
    ("how", "kind"),
    [
        ({}, LogKind.ROUTINE),
        ({"may_change": True}, LogKind.ROUTINE),
        ({"step": True}, LogKind.ROUTINE),
        ({"error": UsageError("no")}, LogKind.ROUTINE),
        ({"error": Exit(code=0)}, LogKind.ROUTINE),
        ({"error": Exit(code=1)}, LogKind.FAILED),
        ({"may_change": True, "error": OverweaveError("no")}, LogKind.FAILED),
        ({"may_change": True, "step": True}, LogKind.CHANGED),
        ({"may_change": True, "step": True, "error": OverweaveError("no")}, LogKind.CHANGED),
    ],
)
def test_log_name_suffix_reflects_run_outcome(place, how, kind):
    path = simulate_logged_run("task", **how)
    assert list(place.iterdir()) == [path]
    assert path.name.endswith(f"-task-{os.getpid()}{kind}")


def test_error_note_gives_final_log_path(place):
    error = OverweaveError("no")
    path = simulate_logged_run("check", error=error)
    assert error.__notes__ == [f"log: {path}"]
    assert "ended by OverweaveError: no" in path.read_text()


def test_log_file_name_gets_changed_suffix_as_soon_as_a_step_has_modified_a_host(place):
    log = RunLog("repair", "head", fail_on_warning, may_change=True)
    log(CallRecord("h", "create network", 0.1, STEP_DONE))
    log.note("", "later")
    assert [path.name.endswith(LogKind.CHANGED) for path in place.iterdir()] == [True]
    assert read_log_body(log)[-1] == "-  # later"


def create_old_logs(place, count, kind, task="status"):
    """Create empty logs with old timestamps and return their paths, oldest first."""
    place.mkdir(parents=True, exist_ok=True)
    paths = [place / f"20200101T000000.{n:03}Z-{task}-{n}{kind}" for n in range(count)]
    for path in paths:
        path.touch()
    return paths


def test_log_pruning_deletes_only_old_logs_of_runs_with_the_same_outcome(place):
    kept = create_old_logs(place, 50, LogKind.OPEN)
    for name in ("notes.txt", "z.log", ".hidden"):
        kept.append(place / name)
        kept[-1].touch()
    kept += [
        open_log("watch").path,
        simulate_logged_run("deploy-overlay", may_change=True, step=True),
        simulate_logged_run("doctor", error=Exit(code=1)),
        simulate_logged_run("check", error=Exit(code=1)),
    ]
    create_old_logs(place, 300, LogKind.REPEATED, "check")
    create_old_logs(place, 300, LogKind.ROUTINE, "check")
    latest = [simulate_logged_run("check", error=Exit(code=1)), simulate_logged_run("check")]
    assert latest[0].name.endswith(LogKind.REPEATED)
    found = set(place.iterdir())
    assert found >= {*kept, *latest}
    assert (
        len(found) == len(kept) + RETENTION_LIMITS[LogKind.REPEATED][0] + RETENTION_LIMITS[LogKind.ROUTINE][0]
    )


def test_failure_long_after_the_last_is_not_filed_as_repeat_and_evicts_oldest_log(place):
    oldest, *others = create_old_logs(place, RETENTION_LIMITS[LogKind.FAILED][0], LogKind.FAILED, "check")
    path = simulate_logged_run("check", error=Exit(code=1))
    assert set(place.iterdir()) == {*others, path}
    assert not oldest.exists()


def test_pruning_enforces_total_size_limit(place):
    paths = create_old_logs(place, 5, LogKind.ROUTINE)
    for path in paths:
        os.truncate(path, RETENTION_LIMITS[LogKind.ROUTINE][1] // 3)
    path = simulate_logged_run("check")
    assert set(place.iterdir()) == {*paths[-2:], path}


def test_uncreatable_log_folder_warns_once(place):
    place.parent.parent.write_text("a file")
    warned = []
    log = open_log(warn=warned.append)
    log.note("", "x")
    log(CallRecord("h", "$ x", 0, "exit code 0"))
    log.close()
    (text,) = warned
    assert text.startswith("warning: no log of this run can be written: ")
    assert log.path is None


def test_full_disk_warns_once(place):
    warned = []
    log = open_log(warn=warned.append)
    full = os.open("/dev/full", os.O_WRONLY)
    os.dup2(full, log._file)
    os.close(full)
    log.note("", "x")
    log.note("", "y")
    assert warned == ["warning: no log of this run can be written: [Errno 28] No space left on device"]


def test_closed_log_silently_ignores_writes(place):
    log = open_log()
    log.close()
    log.note("", "x")
    log.close()
    assert read_log_body(log) == []


def test_task_name_cannot_escape_log_folder(place):
    log = open_log(task="../../x y/;rm")
    assert log.path.parent == place
    assert "/" not in log.path.name
    assert " " not in log.path.name


def test_concurrent_log_records_do_not_interleave(place):
    log = open_log()

    def write(name):
        for _ in range(100):
            log(CallRecord(name, "$ x", 0, "exit code 0", name * 50))

    threads = [threading.Thread(target=write, args=(name,)) for name in "abc"]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    found = read_log_body(log)
    assert len(found) == 900
    for first, second, third in zip(found[::3], found[1::3], found[2::3], strict=True):
        name = first[0]
        assert (first, second, third) == (f"{name}  $ x", "  = exit code 0", f"  | {name * 50}")


@pytest.mark.parametrize("given", ["", "relative/path"])
def test_log_folder_defaults_to_home_without_absolute_xdg_state_home(monkeypatch, given):
    monkeypatch.setenv("XDG_STATE_HOME", given)
    monkeypatch.setenv("HOME", "/home/ann")
    assert str(get_log_folder()) == "/home/ann/.local/state/overweave/runs"
