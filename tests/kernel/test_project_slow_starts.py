"""A server without a health check that starts beside its predecessor, and is slow to listen."""

import contextlib
import itertools
import socket

import pytest
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.test_project_watch import Site, get_version

from overweave.agent.project.readiness.problems import CRASH_SECONDS
from overweave.agent.project.readiness.waiting import POLL_SECONDS
from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel

MIGRATION_SECONDS = CRASH_SECONDS + 15


@pytest.fixture
def site(project_hosts, tmp_path):
    """A site whose version 2 migrates before its first container listens."""
    site, looks = Site(project_hosts, tmp_path / "shop"), itertools.count()
    KINDS["overlay"](NETWORK).add_hosts(project_hosts)

    def listen(container):
        with container.sandbox.entered():
            sockets.enter_context(socket.create_server(("", 8000)))

    def migrate(container):
        is_new = get_version(container) == "2" and container.is_running
        # Each poll inspects the container twice.
        if is_new and next(looks) == round(2 * MIGRATION_SECONDS / POLL_SECONDS):
            listen(container)

    with contextlib.ExitStack() as sockets:
        for container in site.deploy(check=None):
            listen(container)
        site.b.engine.on_inspect, site.c.engine.on_start = migrate, listen
        yield site
    for host in project_hosts:
        host.engine.on_inspect = host.engine.on_start = lambda container: None


def test_long_migration_is_not_undone(site):
    site.type("up --watch-for=0")
    assert site.list_versions() == "22"


def test_timeout_ends_the_wait_for_a_port(site):
    with pytest.raises(OverweaveError, match=r"api listens on no port after 5 s \(--timeout\)"):
        site.type("up --timeout=5")
    assert site.list_versions() == "11"
