"""Tests the log on the hosts: its lines are complete and bounded, only root reads it, and it stops no run."""

from __future__ import annotations

import json
import shutil
import stat
import threading
from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.contract.fakes import FakeHost

from overweave.core.errors import Interrupted
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.remote import audit
from overweave.remote.audit import (
    FOLDER,
    MAX_LINE_BYTES,
    MAX_ROTATED_FILES,
    ROTATE_AT_BYTES,
    Audit,
    NullAudit,
    Run,
    format_audit_line,
)

RUN = Run("20261121T150000Z-ab12", "ann@laptop", "root-ann", "0.1.0", "deploy-overlay")
START_TIME = datetime(2026, 11, 21, 15, 0, 0, 123456, tzinfo=UTC)
TEXT = st.text(st.characters(codec=None))


class AuditedHosts:
    """Two fake hosts, with access to their audit logs and to the warnings raised while writing them."""

    def __init__(self, folder):
        self.hosts = {
            name: FakeHost(Host(name, Access(f"10.0.0.{i}")), folder / name) for i, name in enumerate("ab", 1)
        }
        self.warned = []
        self.time = START_TIME

    def audit(self, **more):
        def now():
            self.time += timedelta(milliseconds=1)
            return self.time

        return Audit(
            self.hosts,
            RUN,
            cancel=CancelFlag(),
            warn=lambda host, what: self.warned.append((host, what)),
            **{"now": now} | more,
        )

    def file(self, host, ending=""):
        return self.hosts[host].path(f"{FOLDER}/{audit.FILE}{ending}")

    def entries(self, host, ending=""):
        return [json.loads(text) for text in self.file(host, ending).read_text().splitlines()]


@pytest.fixture
def place(tmp_path):
    return AuditedHosts(tmp_path)


def read_file_mode(path):
    return oct(stat.S_IMODE(path.stat().st_mode))


def test_run_is_logged_as_begin_step_and_end_entries(place):
    log = place.audit()
    log.begin("a", "sha256:12", ["write /x", "restart the engine"])
    log.step("a", "write /x", audit.OK, 0.01234)
    log.step("a", "restart the engine", audit.FAILED, 2, "it does not start\n    the journal\n")
    log.end("a", audit.FAILED)
    run_fields = {
        "run": RUN.id,
        "from": "",
        "who": "ann@laptop",
        "sudo_user": "root-ann",
        "version": "0.1.0",
        "task": "deploy-overlay",
    }
    found = place.entries("a")
    assert [e.pop("time") for e in found] == [f"2026-11-21T15:00:00.{n}Z" for n in (124, 125, 126, 127)]
    assert found == [
        run_fields | {"kind": "begin", "plan": "sha256:12", "steps": ["write /x", "restart the engine"]},
        run_fields | {"kind": "step", "step": "write /x", "outcome": "ok", "seconds": 0.012},
        run_fields
        | {
            "kind": "step",
            "step": "restart the engine",
            "outcome": "failed",
            "seconds": 2,
            "error": "it does not start",
        },
        run_fields | {"kind": "end", "outcome": "failed"},
    ]
    assert not place.file("b").exists()
    assert place.warned == []


def test_audit_log_is_readable_only_by_root(place):
    folder = place.file("a").parent
    folder.mkdir(parents=True, mode=0o755)
    (folder / audit.FILE).touch(mode=0o644)
    place.audit().begin("a", "", [])
    assert (read_file_mode(folder), read_file_mode(place.file("a"))) == ("0o700", "0o600")
    place.audit().begin("b", "", [])
    assert (read_file_mode(place.file("b").parent), read_file_mode(place.file("b"))) == ("0o700", "0o600")


def test_fleet_wide_step_is_logged_on_every_host(place):
    place.audit().step("", "make the gossip whole", audit.OK, 1)
    assert [place.entries(host)[0]["step"] for host in "ab"] == ["make the gossip whole"] * 2


def test_step_text_with_shell_and_format_characters_is_logged_verbatim(place):
    hostile = "%s %n \\n $(id) `id` ' \" @FROM@ ünï | ; &"
    place.audit().step("a", hostile, audit.OK, 0)
    assert place.entries("a")[0]["step"] == hostile


def test_full_audit_log_is_rotated_keeping_newest_files(place):
    log = place.audit()
    log.end("a", "first")
    for n in range(MAX_ROTATED_FILES + 2):
        with place.file("a").open("a") as file:
            file.write(("x" * 999 + "\n") * (ROTATE_AT_BYTES // 1000 + 1))
        log.end("a", str(n))
    names = sorted(path.name for path in place.file("a").parent.iterdir())
    assert names == [audit.FILE, *(f"{audit.FILE}.{n}" for n in range(1, MAX_ROTATED_FILES + 1))]
    assert [e["outcome"] for e in place.entries("a")] == [str(MAX_ROTATED_FILES + 1)]
    for n in range(1, MAX_ROTATED_FILES + 1):
        text = place.file("a", f".{n}").read_text()
        assert json.loads(text.splitlines()[0])["outcome"] == str(MAX_ROTATED_FILES + 1 - n)
        assert read_file_mode(place.file("a", f".{n}")) == "0o600"


def test_concurrent_writers_lose_no_entries_during_rotation(place):
    place.audit().end("a", "first")
    with place.file("a").open("a") as file:
        file.write("x" * (ROTATE_AT_BYTES - 2000) + "\n")

    def write(name):
        log = place.audit()
        for n in range(12):
            log.step("a", f"{name}{n}" + "y" * 300, audit.OK, 0)

    # Of the work under the lock, stat is the first and tail the last.
    order = place.hosts["a"].root / "order"
    for program in ("stat", "tail"):
        script = f'#!/bin/sh\necho {program} >> "$ROOT/order"\nexec {shutil.which(program)} "$@"\n'
        place.hosts["a"].add_stub(program, script)
    threads = [threading.Thread(target=write, args=(name,)) for name in "pqr"]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    seen = [
        json.loads(text)["step"].rstrip("y")
        for ending in (".1", "")
        for text in place.file("a", ending).read_text().splitlines()
        if '"step":' in text
    ]
    assert sorted(seen) == sorted(f"{name}{n}" for name in "pqr" for n in range(12))
    assert not place.file("a", ".2").exists()
    assert place.warned == []
    alone = order.read_text().replace("stat\ntail\n", "").split()
    assert alone == ["stat"], "only the one that rotates asks for no tail"


def test_truncated_line_does_not_corrupt_next_entry(place):
    """A full disk leaves such a truncated line."""
    place.audit().end("a", audit.OK)
    with place.file("a").open("a") as file:
        file.write('{"time": "20')
    place.audit().end("a", audit.OK)
    *_, truncated_line, next_line = place.file("a").read_text().splitlines()
    assert truncated_line == '{"time": "20'
    assert json.loads(next_line)["kind"] == "end"


def test_unwritable_audit_log_warns_once_per_host(place):
    place.file("a").parent.parent.mkdir(parents=True)
    place.file("a").parent.write_text("a file where the folder should be")
    log = place.audit()
    log.begin("a", "", [])
    log.begin("b", "", [])
    log.step("a", "x", audit.OK, 0)
    log.step("", "y", audit.OK, 0)
    ((host, text),) = place.warned
    assert host == "a"
    assert text.startswith("warning: /var/log/overweave/audit.jsonl can't be written: ")
    assert "File exists" in text or "Not a directory" in text
    assert [e["kind"] for e in place.entries("b")] == ["begin", "step"]


def test_audit_write_on_lost_connection_warns_instead_of_raising(place):
    place.hosts["a"].gone = True
    place.audit().end("a", audit.FAILED)
    assert place.warned == [
        ("a", "warning: /var/log/overweave/audit.jsonl can't be written: the ssh connection is gone")
    ]


def test_ctrl_c_during_audit_log_write_is_not_swallowed(place):
    class Cancelled:
        def do(self, change):
            raise Interrupted("interrupted")

    place.hosts["a"] = Cancelled()
    log = place.audit()
    with pytest.raises(Interrupted):
        log.end("a", audit.OK)
    with pytest.raises(Interrupted):
        log.end("", audit.OK)


def test_no_op_audit_logger_accepts_entries_without_error():
    log = NullAudit()
    log.begin("a", "", ["x"])
    log.step("", "x", audit.OK, 1)
    log.end("a", audit.OK)


@given(
    st.builds(Run, *[TEXT] * 5),
    st.dictionaries(
        st.sampled_from(["step", "error", "outcome"]), TEXT | st.integers(1, 40).map("ü\x00".__mul__)
    ),
    st.lists(TEXT, max_size=50) | st.integers(0, 3000).map(lambda n: ["step \U0001f600" * (n % 97)] * n),
)
def test_any_audit_entry_is_single_bounded_ascii_json_line(run, texts, steps):
    text = format_audit_line(START_TIME, run, "begin", texts | {"steps": steps})
    assert len(text) < MAX_LINE_BYTES - 100
    assert text.isascii()
    assert text.isprintable()
    assert text.index(audit.CLIENT_ADDRESS_PLACEHOLDER) == text.index('"from": "') + len('"from": "')
    read = json.loads(text)
    assert read["kind"] == "begin"
    assert len(read["steps"]) <= len(steps)


def test_long_step_list_is_truncated_with_omitted_count():
    read = json.loads(
        format_audit_line(START_TIME, RUN, "begin", {"steps": [f"step {n}" for n in range(1000)]})
    )
    assert read["steps"][0] == "step 0"
    assert read["steps"][-1] == f"… and {1001 - len(read['steps'])} more"


def test_audit_timestamp_is_converted_to_utc():
    local = START_TIME.astimezone(timezone(timedelta(hours=5, minutes=30)))
    assert json.loads(format_audit_line(local, RUN, "end", {}))["time"] == "2026-11-21T15:00:00.123Z"


def test_batched_entries_keep_order_and_survive_interruption(place):
    cancel = CancelFlag()
    log = Audit(place.hosts, RUN, cancel=cancel, warn=print)

    def write(*steps):
        with log.batch_lines("a"):
            for step in steps:
                log.step("a", step, audit.OK, 0)

    write("one", "two")
    assert len(place.entries("a")) == 2
    cancel.set()
    with pytest.raises(Interrupted):
        write("three")
    cancel.lift()
    log.end("a", audit.FAILED)
    assert [entry.get("step") for entry in place.entries("a")] == ["one", "two", "three", None]
