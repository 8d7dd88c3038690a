"""Network namespaces for the tests of the kernel tier."""

from contextlib import ExitStack

import pytest
from tests.kernel.routed_fleet import Fleet
from tests.kernel.spaces import create_bridged_namespaces


@pytest.fixture
def spaces():
    with create_bridged_namespaces() as made:
        yield made


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def fleet(stack):
    return Fleet(stack).start_agents()
