"""Shared test setup: `tests` as an importable package, and the Hypothesis profile."""

import gc
import os
import signal
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[1]))
# Commands buffer their output for users, so they must do that here, too.
os.environ.pop("PYTHONUNBUFFERED", None)
# Tests get the output that users get.
os.environ.pop("OVERWEAVE_PROGRESS", None)
# Or Hypothesis imports all of trio, which Selenium brings, in each run.
os.environ["HYPOTHESIS_NO_PLUGINS"] = "1"

from hypothesis import HealthCheck, settings
from tests.harness.finalizers import _ignore_finalizers_without_stack  # noqa: F401

pytest_plugins = [f"tests.harness.{name}" for name in ("areas", "order", "tiers", "timings")]

# A shell starts what it puts in the background with Ctrl-C ignored, and everything that pytest starts would
# inherit that: tests that send one would wait for ever.
signal.signal(signal.SIGINT, signal.default_int_handler)
# The same goes for a hang-up under nohup. A handler protects pytest as well, and is not inherited.
if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda *_: None)

# The same examples in every run, or somebody else's change is refused for what was there before. New ones:
# OVERWEAVE_EXAMPLES=2000 scripts/test tests/golden
EXAMPLES = os.environ.get("OVERWEAVE_EXAMPLES")
settings.register_profile(
    "overweave",
    deadline=None,
    max_examples=int(EXAMPLES or 30),
    derandomize=not EXAMPLES,
    database=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("overweave")


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Modules and tests live to the end: the garbage collector need not go through them again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.fixture(scope="session")
def shared_hosts(tmp_path_factory):
    # Imported late: most runs need no lab.
    from tests.lab.shared_hosts import SharedHosts

    hosts = SharedHosts(tmp_path_factory)
    yield hosts
    hosts.remove()
