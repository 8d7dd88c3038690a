"""The hosts that the tests of the product share, in a known state at the begin of each test."""

from __future__ import annotations

import pytest
from tests.lab.bed import LAB, NET, bed_of, fresh


@pytest.fixture(scope="session")
def bed(request, tmp_path_factory):
    """Three clean hosts, with the engine that a mark of `tests.lab.marks` has chosen."""
    engine = getattr(request, "param", None)
    lab = fresh(LAB, hosts=3, subnet=f"{NET}.0/24", engines=[engine] if engine else ())
    with bed_of(lab, tmp_path_factory.mktemp("bed")) as made:
        if not engine:
            # What happens on a host is the same with one server, and three take longer.
            made.write_inventory(servers=1)
        made.loaded = True
        made.make_clean()
        yield made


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
