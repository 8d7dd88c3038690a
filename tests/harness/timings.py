"""A pytest plugin that records the time of each test and fixture, and each failure, as the run goes.

With `--resume`, a run adds to its folder, and leaves out the tests that have passed there.
"""

import csv
import os
import time
from collections import Counter
from pathlib import Path

import pytest
from tests.harness import machine
from tests.harness.order import UNSHARDED

TIMES_FILE, FAILURES_FILE, TESTS_FILE = "times.tsv", "failures.txt", "tests.tsv"
COLUMNS = ("at", "worker", "seconds", "kind", "result", "name")
MIN_FIXTURE_SECONDS = 0.05
"""Quicker fixtures get no row. Their time still counts for their test."""
SUMMARY_ROWS = 8


def pytest_addoption(parser):
    parser.addoption("--record", type=Path, metavar="FOLDER", help=f"write {TIMES_FILE} and {FAILURES_FILE}")
    parser.addoption("--resume", action="store_true", help="run only what has not passed in that folder")


def read_results(folder):
    """Return a row for each time that a test has ended in a folder's runs. A stop may have cut the last."""
    if not (folder / TIMES_FILE).exists():
        return []
    with (folder / TIMES_FILE).open(encoding="utf-8") as file:
        whole = (line for line in file if line.endswith("\n"))
        return [
            row
            for row in csv.DictReader(whole, dialect="excel-tab", quoting=csv.QUOTE_NONE)
            if row["kind"] == "test"
        ]


def pytest_configure(config):
    if folder := config.getoption("record"):
        config.pluginmanager.register(FixtureTimer())
        # A worker of pytest-xdist has an input, and sends its reports to the process that has none.
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(RunRecorder(folder, resumes=config.getoption("resume")))
        if config.getoption("resume"):
            config.pluginmanager.register(Resumer(config, folder))
    elif config.getoption("resume"):
        raise pytest.UsageError("--resume needs --record FOLDER")


class Resumer:
    """Leaves out the tests that have passed, and lists those of all shards with their tiers."""

    def __init__(self, config, folder):
        self.folder, self.given = folder, getattr(config, "workerinput", {})
        # All workers must collect the same tests, also one that replaces another in the middle of the run.
        self.passed = self.given["passed"] if self.given else self._list_passed()

    def _list_passed(self):
        return [row["name"] for row in read_results(self.folder) if row["result"] == "passed"]

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["passed"] = self.passed

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config, items):
        yield
        if self.given.get("workerid", "gw0") == "gw0":
            lines = (f"{machine.find_tier(item)}\t{item.nodeid}\n" for item in config.stash[UNSHARDED])
            (self.folder / TESTS_FILE).write_text("".join(lines), encoding="utf-8")
        passed = set(self.passed)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in passed])
        items[:] = [item for item in items if item.nodeid not in passed]


class FixtureTimer:
    """Times the set-up and teardown of fixtures, and attaches the times to the next test report."""

    def __init__(self):
        self.times, self.started = [], {}

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        self._start(fixturedef)
        try:
            return (yield)
        finally:
            self._stop(fixturedef, "setup")
            # The last finalizer runs first.
            fixturedef.addfinalizer(lambda: self._start(fixturedef))

    def pytest_fixture_post_finalizer(self, fixturedef):
        if fixturedef in self.started:
            self._stop(fixturedef, "teardown")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.fixture_times, self.times = self.times, []
        report.worker = os.environ.get("PYTEST_XDIST_WORKER", "main")
        return report

    def _start(self, fixturedef):
        self.started[fixturedef] = time.monotonic()

    def _stop(self, fixturedef, phase):
        seconds = time.monotonic() - self.started.pop(fixturedef)
        if seconds >= MIN_FIXTURE_SECONDS:
            self.times.append((f"{fixturedef.baseid}::{fixturedef.argname}", phase, seconds))


class RunRecorder:
    """Writes the two files, and ends the run with the slowest items. A test's time includes its fixtures."""

    def __init__(self, folder, *, resumes):
        self.folder, self.started = folder, time.monotonic()
        self.files, self.tests, self.fixtures = Counter(), Counter(), Counter()
        self.results, self.worker_ends = {}, {}
        folder.mkdir(parents=True, exist_ok=True)
        if not (resumes and (folder / TIMES_FILE).exists()):
            (folder / TIMES_FILE).write_text("\t".join(COLUMNS) + "\n")
            (folder / FAILURES_FILE).write_text("")

    def pytest_runtest_logreport(self, report):
        # The report about a worker that died is not from `FixtureTimer`.
        worker, name = getattr(report, "worker", "died"), report.nodeid
        self.worker_ends[worker] = time.monotonic() - self.started
        self.tests[name] += report.duration
        self.files[name.partition("::")[0]] += report.duration
        for fixture, phase, seconds in getattr(report, "fixture_times", ()):
            self.fixtures[fixture] += seconds
            self._write_row(worker, seconds, phase, "-", fixture)
        if not report.passed and self.results.get(name) != "failed":
            self.results[name] = report.outcome
        if report.failed:
            self._append(FAILURES_FILE, f"=== {name} ({report.when})\n{report.longreprtext}\n\n")
        if report.when not in ("setup", "call"):
            self._write_row(worker, self.tests[name], "test", self.results.pop(name, "passed"), name)

    def pytest_terminal_summary(self, terminalreporter):
        if not self.tests:
            return
        terminalreporter.section(f"the slowest; {self.folder / TIMES_FILE} has all")
        for kind, times in (("file", self.files), ("test", self.tests), ("fixture", self.fixtures)):
            for name, seconds in times.most_common(SUMMARY_ROWS):
                terminalreporter.write_line(f"{seconds:7.1f} s  {kind:7}  {name}")
        ends = ", ".join(f"{seconds:.0f}" for seconds in sorted(self.worker_ends.values()))
        terminalreporter.write_line(f"the workers ended after {ends} s")

    def _write_row(self, worker, seconds, kind, result, name):
        row = (f"{self.worker_ends[worker]:.0f}", worker, f"{seconds:.2f}", kind, result, name)
        self._append(TIMES_FILE, "\t".join(row) + "\n")

    def _append(self, name, text):
        with (self.folder / name).open("a", encoding="utf-8", errors="backslashreplace") as file:
            file.write(text)
