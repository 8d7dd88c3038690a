"""Network namespaces for the tests of the kernel tier."""

from contextlib import ExitStack

import pytest
from tests.kernel.namespaces import Namespace
from tests.kernel.project_fleet.history import open_hosts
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
def peer(stack):
    """The far end of a host's cables."""
    return Namespace(stack)


@pytest.fixture
def fleet(stack):
    return Fleet(stack).start_agents()


@pytest.fixture(scope="module")
def project_hosts():
    """Three hosts for `up`, which run its real program on temporary folders."""
    with open_hosts() as opened, pytest.MonkeyPatch.context() as patch:
        # No result may depend on a program of this machine, such as git.
        patch.setenv("PATH", "/nonexistent")
        yield opened
