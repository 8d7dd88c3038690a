"""A pytest plugin that records the time of each test and fixture, and each failure, as the run goes."""

import os
import time
from collections import Counter
from pathlib import Path

import pytest

TIMES_FILE, FAILURES_FILE = "times.tsv", "failures.txt"
COLUMNS = ("at", "worker", "seconds", "kind", "result", "name")
MIN_FIXTURE_SECONDS = 0.05
"""Quicker fixtures get no row. Their time still counts for their test."""
SUMMARY_ROWS = 8


def pytest_addoption(parser):
    parser.addoption("--record", type=Path, metavar="FOLDER", help=f"write {TIMES_FILE} and {FAILURES_FILE}")


def pytest_configure(config):
    if folder := config.getoption("record"):
        config.pluginmanager.register(FixtureTimer())
        # A worker of pytest-xdist has an input, and sends its reports to the process that has none.
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(RunRecorder(folder))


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

    def __init__(self, folder):
        self.folder, self.started = folder, time.monotonic()
        self.files, self.tests, self.fixtures = Counter(), Counter(), Counter()
        self.results, self.worker_ends = {}, {}
        folder.mkdir(parents=True, exist_ok=True)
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
        if not report.passed:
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
