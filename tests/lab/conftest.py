"""The hosts that the tests of the product share, in a known state at the begin of each test."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
from tests.lab.bed import open_bed
from tests.lab.slot import LAB, NET, create_fresh_lab


class SharedHosts:
    """Keeps three hosts from one test file to the next, as long as these want the same engine."""

    def __init__(self, folders):
        self.folders, self.stack, self.beds = folders, ExitStack(), {}

    def provide(self, engine):
        if engine not in self.beds:
            self.remove()
            lab = create_fresh_lab(LAB, hosts=3, subnet=f"{NET}.0/24", engines=[engine] if engine else ())
            bed = self.stack.enter_context(open_bed(lab, self.folders.mktemp("bed")))
            if not engine:
                # What happens on a host is the same with one server, and three take longer.
                bed.write_inventory(servers=1)
            bed.loaded = True
            bed.make_clean()
            self.beds[engine] = bed
        return self.beds[engine]

    def remove(self):
        self.beds.clear()
        self.stack.close()


@pytest.fixture(scope="session")
def shared_hosts(tmp_path_factory):
    hosts = SharedHosts(tmp_path_factory)
    yield hosts
    hosts.remove()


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
