"""A pytest plugin that skips the tests that this machine can't run, and ends with a table of the tiers."""

from __future__ import annotations

import os
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness import ci_list, machine
from tests.harness.engines import ENGINE_FOLDER

from overweave.lab import engine_folders, image, packages, recipe, stand_ins

SKIP_PREFIX = "this machine lacks "
REQUIRE_ALL = "OVERWEAVE_REQUIRE_ALL"
"""If this variable is set, as in CI, a test that can't run is a failure."""
COMMANDS = dict.fromkeys(machine.TIERS, "scripts/test") | {
    tier: f"scripts/test --{tier}" for tier in (ci_list.CI, machine.WIDE, machine.LONG)
}


def pytest_addoption(parser):
    parser.addoption("--install", action="store_true", help="only install what the selected tests need")


def pytest_configure(config):
    config.pluginmanager.register(TierSummary())


def pytest_itemcollected(item):
    tier = machine.find_tier(item)
    item.add_marker(tier)
    item.user_properties.append(("tier", tier))


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    if not session.config.getoption("install") or session.testsfailed:
        return None
    machine.install_packages(session.items)
    # It is imported only if one of the collected files needs it.
    if oldest_python := sys.modules.get("tests.oldest_python"):
        oldest_python.install()
    obstacles = Counter((machine.find_tier(item), machine.find_obstacle(item)) for item in session.items)
    lines = [_describe_obstacle(*key, count) for key, count in obstacles.items() if key[1]]
    if lines and os.environ.get(REQUIRE_ALL):
        pytest.exit("\n".join((f"{REQUIRE_ALL} is set, and some tests can't run", *lines)), 1)
    for line in lines:
        print(line)
    # A lab builds its own image when it needs one, but in a whole run that would starve the other labs.
    config = session.config
    if config.args_source != pytest.Config.ArgsSource.ARGS and not config.getoption("area", None):
        labs = (item for item in session.items if item.get_closest_marker(machine.LAB))
        _build_images({machine.find_tier(item) for item in labs if not machine.find_obstacle(item)})
    return True


def _build_images(tiers):
    if not tiers:
        return
    packages.ensure(print)
    engines = ci_list.SMOKE_ENGINES if tiers == {ci_list.SMOKE} else recipe.RECIPES
    # A build uses one processor.
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        list(pool.map(lambda engine: image.ensure_engine_image(engine, print), engines))
    if ci_list.SMOKE in tiers:
        programs = engine_folders.ensure_copy(ENGINE_FOLDER) if ENGINE_FOLDER else None
        stand_ins.ensure_profile_layers(ci_list.SMOKE_PROFILES, print, programs)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if obstacle := machine.find_obstacle(item):
        skip_for_lack_of(obstacle)


def skip_for_lack_of(requirement):
    if os.environ.get(REQUIRE_ALL):
        pytest.fail(SKIP_PREFIX + requirement, pytrace=False)
    pytest.skip(SKIP_PREFIX + requirement)


class TierSummary:
    """Per-tier counts, taken from test reports because with several workers the main process runs no test."""

    def __init__(self):
        self.ran, self.seconds, self.not_run = Counter(), Counter(), Counter()

    def pytest_runtest_logreport(self, report):
        tier = dict(report.user_properties).get("tier")
        self.seconds[tier] += report.duration
        if report.skipped and SKIP_PREFIX in str(report.longrepr):
            self.not_run[tier, report.longrepr[2].partition(SKIP_PREFIX)[2]] += 1
        elif report.when == "call":
            self.ran[tier] += 1

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_terminal_summary(self, terminalreporter):
        yield
        if self.ran or self.not_run:
            terminalreporter.section("tiers")
            for tier in machine.TIERS:
                for line in self._describe_tier(tier) or [f"{tier}: not selected; {COMMANDS[tier]} runs it"]:
                    terminalreporter.write_line(line)

    def _describe_tier(self, tier):
        lines = [_describe_obstacle(*key, count) for key, count in self.not_run.items() if key[0] == tier]
        if self.ran[tier]:
            lines.insert(0, f"{tier}: {self.ran[tier]} run, in {self.seconds[tier]:.0f} s over all workers")
        return lines


def _describe_obstacle(tier, obstacle, count):
    return f"{tier}: {count} NOT RUN, because {SKIP_PREFIX}{obstacle}"
