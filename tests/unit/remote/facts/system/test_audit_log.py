"""Tests that audit logs are read back completely, merged, and printed safely whatever they contain."""

from __future__ import annotations

import io
import json
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.contract.fakes import FakeHost

from overweave.cli.report import data, text
from overweave.cli.report.terminal import SafeConsole
from overweave.core.command import CommandResult
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.remote import audit
from overweave.remote.audit import FILE, FOLDER, MAX_ROTATED_FILES, Audit, Run
from overweave.remote.facts.system.audit_log import (
    TAIL_BYTES,
    AuditEntry,
    AuditLog,
    build_audit_log_queries,
    merge_audit_logs,
    parse_audit_log,
    read_audit_log,
)

START_TIME = datetime(2026, 11, 21, 15, 0, 0, 123000, tzinfo=UTC)


@pytest.fixture
def hosts(tmp_path):
    return {n: FakeHost(Host(n, Access("10.0.0.1")), tmp_path / n) for n in ("a", "b")}


def make_audit_writer(hosts, run="r1", start=START_TIME):
    run_info = Run(run, "ann@laptop", "", "0.1.0", "deploy-overlay")
    times = (start + timedelta(seconds=n) for n in range(10_000))
    return Audit(
        hosts, run_info, cancel=CancelFlag(), warn=lambda *what: pytest.fail(str(what)), now=times.__next__
    )


def get_log_path(host, ending=""):
    return host.path(f"{FOLDER}/{FILE}{ending}")


def make_result(text):
    return CommandResult(build_audit_log_queries()[0], 0, text, "")


def render_entries(entries, logs=None):
    out = io.StringIO()
    SafeConsole(file=out, width=1000).print(text.render_audit_log(entries, logs or {}))
    return out.getvalue().splitlines()


def test_written_audit_entries_are_read_back_and_rendered(hosts):
    log = make_audit_writer(hosts)
    log.begin("a", "12ab", ["write /x", "restart the engine"])
    log.step("a", "write /x", audit.OK, 0.1)
    log.step("a", "restart the engine", audit.FAILED, 2.0, "no\nmore")
    log.end("a", audit.FAILED)
    found = read_audit_log(hosts["a"])
    common_fields = {
        "host": "a",
        "run": "r1",
        "task": "deploy-overlay",
        "who": "ann@laptop",
        "version": "0.1.0",
    }
    time_prefix = "2026-11-21 15:00:0"
    second = timedelta(seconds=1)
    assert found == AuditLog(
        (
            AuditEntry(
                **common_fields,
                time=START_TIME,
                kind="begin",
                plan="12ab",
                steps=("write /x", "restart the engine"),
            ),
            AuditEntry(
                **common_fields,
                time=START_TIME + second,
                kind="step",
                about="write /x",
                outcome="ok",
                seconds=0.1,
            ),
            AuditEntry(
                **common_fields,
                time=START_TIME + 2 * second,
                kind="step",
                about="restart the engine",
                outcome="failed",
                seconds=2.0,
                error="no",
            ),
            AuditEntry(**common_fields, time=START_TIME + 3 * second, kind="end", outcome="failed"),
        )
    )
    assert render_entries(found.entries) == [
        f"{time_prefix}0.123Z  r1  a          deploy-overlay begins, by ann@laptop from an unknown address, "
        "overweave 0.1.0, plan 12ab: 2 steps",
        f"{time_prefix}1.123Z  r1  a          write /x: ok in 0.1 s",
        f"{time_prefix}2.123Z  r1  a          restart the engine: failed in 2.0 s: no",
        f"{time_prefix}3.123Z  r1  a          deploy-overlay ends: failed",
    ]


def test_rotated_logs_are_read_oldest_first_and_filtered_by_run(hosts):
    for n in range(3):
        log = make_audit_writer(hosts, f"r{n}")
        log.begin("a", "", [])
        log.end("a", audit.OK)
        get_log_path(hosts["a"]).rename(get_log_path(hosts["a"], f".{3 - n}"))
    make_audit_writer(hosts, "now").end("a", audit.OK)
    assert [e.run for e in read_audit_log(hosts["a"]).entries] == ["r0", "r0", "r1", "r1", "r2", "r2", "now"]
    assert [(e.run, e.kind) for e in read_audit_log(hosts["a"], "r1").entries] == [
        ("r1", "begin"),
        ("r1", "end"),
    ]
    assert read_audit_log(hosts["a"], "r") == AuditLog(())
    assert MAX_ROTATED_FILES >= 3


def test_missing_audit_log_reads_as_empty(hosts):
    assert read_audit_log(hosts["a"]) == AuditLog(())
    assert render_entries([]) == ["the audit logs of these hosts are empty"]


def test_command_with_no_end_entry_in_audit_log_is_reported_as_unfinished(hosts):
    log = make_audit_writer(hosts)
    log.begin("a", "", [])
    log.end("a", audit.OK)
    log.begin("a", "", [])
    log.step("a", "x", audit.OK, 1)
    make_audit_writer(hosts, "r2", START_TIME + timedelta(hours=1)).begin("a", "", [])
    entries = read_audit_log(hosts["a"]).entries
    assert [(e.run, e.time, e.kind) for e in entries if e.outcome == audit.BROKEN_OFF] == [
        ("r1", START_TIME + timedelta(seconds=3), "end"),
        ("r2", START_TIME + timedelta(hours=1), "end"),
    ]
    assert render_entries(entries)[-1] == (
        "2026-11-21 16:00:00.123Z  r2  a          "
        "deploy-overlay: broken off: the log lacks its end; it may still run"
    )


def test_logs_merge_by_time_and_keep_per_host_order(hosts):
    one, two = (
        make_audit_writer(hosts),
        make_audit_writer(hosts, "r2", START_TIME + timedelta(milliseconds=500)),
    )
    for log in (one, two):
        log.begin("a", "", [])
        log.begin("b", "", [])
        log.end("", audit.OK)
    entries = merge_audit_logs(read_audit_log(host) for host in hosts.values())
    assert [e.time for e in entries] == sorted(e.time for e in entries)
    assert [e.kind for e in entries if e.host == "b" and e.run == "r2"] == ["begin", "end"]


def test_unparsable_log_lines_are_counted_and_shown(hosts):
    make_audit_writer(hosts).end("a", audit.OK)
    with get_log_path(hosts["a"]).open("a") as out:
        out.write('{"time": "20\n\x1b[31m\n[1]\n')
    make_audit_writer(hosts).end("a", audit.OK)
    found = read_audit_log(hosts["a"])
    assert len(found.entries) == 2
    assert found.broken == ('{"time": "20', "[31m", "[1]")
    assert render_entries([], {"a": found})[1] == 'a: 3 lines can\'t be read: {"time": "20, [31m, [1]'


def test_only_tail_of_large_log_is_read(hosts):
    make_audit_writer(hosts).end("a", audit.OK)
    line = get_log_path(hosts["a"]).read_text()
    get_log_path(hosts["a"], ".1").write_text(line * (TAIL_BYTES // len(line) + 2))
    found = read_audit_log(hosts["a"])
    assert TAIL_BYTES // len(line) - 1 <= len(found.entries) <= TAIL_BYTES // len(line)
    assert (found.broken, found.cut) == ((), True)
    assert render_entries([], {"a": found})[1] == "a: there are older lines on the host"


JUNK = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(codec=None)),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)
FIELDS = [
    "time",
    "run",
    "kind",
    "task",
    "who",
    "from",
    "plan",
    "steps",
    "step",
    "outcome",
    "seconds",
    "error",
]
TIMES = st.sampled_from(
    ["2026-11-21T15:00:00.123Z", "0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59-23:59", "2026-11-21", "x"]
)
ENTRY_LIKE_LINES = st.fixed_dictionaries(
    {"time": TIMES, "run": st.just("r") | JUNK, "kind": st.sampled_from(["begin", "step", "end"])},
    optional=dict.fromkeys(FIELDS[3:], JUNK),
).map(json.dumps)
LINES = ENTRY_LIKE_LINES | JUNK.map(json.dumps) | st.text(st.characters(codec=None)) | st.just("[" * 100_000)


@given(st.lists(LINES, max_size=5).map("\n".join))
def test_arbitrary_log_content_renders_as_printable_text_and_json(content):
    found = parse_audit_log("a", make_result(content))
    entries = merge_audit_logs([found])
    for line in render_entries(entries, {"a": found}):
        assert line.isprintable()
    json.dumps(data.audit_to_json(entries, {"a": found}), allow_nan=False)
