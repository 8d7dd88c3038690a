"""Network namespaces for the tests of the kernel tier."""

from contextlib import ExitStack

import pytest
from tests.kernel.routed_fleet import Fleet
from tests.kernel.spaces import on_one_wire


@pytest.fixture
def spaces():
    with on_one_wire() as made:
        yield made


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def fleet(stack):
    return Fleet(stack).start_agents()
