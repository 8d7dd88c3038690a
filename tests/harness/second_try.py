"""A pytest plugin that gives a lab test a second try if it ran out of time, and never after a wrong result.

Lab hosts share one machine, which something else may keep busy. With --second-try, such a test is run once
more when all else has ended, in a process of its own with fresh hosts. If it passes then, it counts as passed
and is listed as flaky.
"""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from overweave.core.errors import DeadlineExceeded

MAX_RETRIED_TESTS = 5
"""More timeouts than this indicate a real fault, not bad luck."""

TIMEOUT_ERRORS = (DeadlineExceeded, subprocess.TimeoutExpired)

FLAKY_REPORT = Path("build/flaky.txt")
"""The file in the checkout that records how each flaky test failed."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    is_timeout = call.excinfo is not None and call.excinfo.errisinstance(TIMEOUT_ERRORS)
    report.may_retry = is_timeout and item.get_closest_marker("lab") is not None
    return report


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--second-try", action="store_true", help="run up to 5 lab tests that timed out once more, alone"
    )


def pytest_configure(config: pytest.Config) -> None:
    # A worker of pytest-xdist has an input, and leaves the second try to the one that has none.
    if config.getoption("second_try") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(SecondTry(config))


class SecondTry:
    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        self.kept = config.rootpath / FLAKY_REPORT
        self.kept.unlink(missing_ok=True)
        self.failed: dict[str, list[pytest.TestReport]] = {}
        self.flaky: list[pytest.TestReport] = []
        self.told: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # A test that a worker died in has no such attribute: it never came to its end, and that is a failure.
        if report.failed and getattr(report, "may_retry", False):
            self.failed.setdefault(report.nodeid, []).append(report)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        """Retry the tests that timed out. This runs after xdist's hook, which ends the workers."""
        if exitstatus != pytest.ExitCode.TESTS_FAILED or session.shouldfail or session.shouldstop:
            return
        if len(self.failed) > MAX_RETRIED_TESTS:
            self.told.append(f"none: {len(self.failed)} timed out, and {MAX_RETRIED_TESTS} at most get one")
            return
        try:
            for name, reports in self.failed.items():
                if self.passes(name):
                    self.flaky += reports
        except KeyboardInterrupt:
            session.exitstatus = pytest.ExitCode.INTERRUPTED
        else:
            # What else has failed stays a failure: other tests, a file with an error, a worker that died.
            if len(self.flaky) == session.testsfailed:
                session.exitstatus = pytest.ExitCode.OK
        self.correct(self.config.pluginmanager.getplugin("terminalreporter").stats)

    def correct(self, stats: dict[str, list[pytest.TestReport]]) -> None:
        """Count flaky tests as passed, in the list of failures and in the final totals."""
        for kind in ("failed", "error"):
            stats[kind] = [report for report in stats.get(kind, ()) if report not in self.flaky]
            if not stats[kind]:
                del stats[kind]
        # One that failed when it was cleaned up is among those that passed already.
        stats.setdefault("passed", []).extend(report for report in self.flaky if report.when != "teardown")

    def passes(self, nodeid: str) -> bool:
        """Run one test again in its own process, and return whether it passed."""
        words = ("-m", self.config.option.markexpr, "-p", "no:cacheprovider", "-q", nodeid)
        with subprocess.Popen(
            (sys.executable, "-m", "pytest", *words),
            cwd=self.config.rootpath,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            # Ctrl-C is for us, and reaches it once: a second one would break off the removal of its hosts.
            process_group=0,
        ) as child:
            try:
                output, _ = child.communicate()
            except KeyboardInterrupt:
                child.send_signal(signal.SIGINT)
                child.communicate()
                raise
        if child.returncode:
            self.told.append(f"the second try of {nodeid} failed, too:\n{output}")
        return child.returncode == 0

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for text in self.told:
            terminalreporter.section("second try")
            terminalreporter.write_line(text)
        if self.flaky:
            details = "\n".join(f"{report.nodeid}\n{report.longreprtext}\n" for report in self.flaky)
            self.kept.parent.mkdir(exist_ok=True)
            self.kept.write_text(details)
            terminalreporter.section(f"timed out at first, and passed alone; {FLAKY_REPORT} has this, too")
            terminalreporter.write_line(details)
            for name in dict.fromkeys(report.nodeid for report in self.flaky):
                terminalreporter.write_line(f"flaky: {name}")
