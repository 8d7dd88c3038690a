"""The hosts that the tests of the product share, in a known state at the begin of each test."""

from __future__ import annotations

import pytest

from overweave.cli.report.terminal import STEPS_VARIABLE


@pytest.fixture(scope="module", autouse=True)
def _print_every_step():
    """Lab tests wait for the lines of steps, and read them."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(STEPS_VARIABLE, "steps")
        yield


@pytest.fixture(scope="module", autouse=True)
def _remove_unused_hosts(request, shared_hosts):
    """Idle engines, stores and monitors would take processor time from a file that has its own lab."""
    if not any("bed" in item.fixturenames for item in request.session.items if item.path == request.path):
        shared_hosts.remove()


@pytest.fixture(scope="module")
def bed(request, shared_hosts):
    """Three hosts, with the engine that a mark of `tests.lab.marks` has chosen."""
    return shared_hosts.provide(getattr(request, "param", None))


@pytest.fixture
def clean(bed):
    """The bed without an overlay, as after the first boot, but with the images of one."""
    bed.make_clean()
    yield bed
    bed.mend()


@pytest.fixture
def bare(bed):
    """The bed without an overlay and without an image."""
    bed.make_bare()
    yield bed
    bed.mend()


@pytest.fixture
def deployed(bed):
    """The bed with a proven overlay."""
    bed.make_deployed()
    yield bed
    bed.mend()
