"""Run every command of the one- and two-host scenarios of the manual, and compare the output with the page.

The scenarios about overlays run in the tests that deploy one: test_deploy.py, test_etcd.py and test_swarm.py.
"""

from __future__ import annotations

import pytest
from tests.harness.engines import read_current_version
from tests.lab.host_state import get_persistent_state
from tests.lab.marks import on_current
from tests.lab.pages import run_page

pytestmark = [pytest.mark.lab, on_current]

HOSTS = ("host1", "host2")
CLEANUP_SCRIPT = "docker ps -aq | xargs -r docker rm -f; docker network prune -f"
"""Removes what an aborted page has left behind."""
REMOVE_STALE_SANDBOXES = (
    "for its in $(find /run/docker/netns ! -type d); do umount $its || :; rm -f $its; done"
)
"""Removes the sandboxes left by engines that earlier tests killed, which `overweave networks --tree` would
show. Some are no longer mounted."""
ONLY_ON_28 = ("default-bridge", "two-bridges", "published-port")
"""These print Docker's own firewall rules or warnings, which differ in each major version."""


@pytest.fixture(scope="module")
def loaded(bed):
    """Clean hosts, which have the image that the pages need."""
    bed.make_clean()
    for name in HOSTS:
        bed.do(name, REMOVE_STALE_SANDBOXES)
    return bed


@pytest.fixture
def hosts(loaded):
    yield loaded
    loaded.mend()


@pytest.mark.parametrize(
    "page",
    [
        "default-bridge",
        "user-defined-bridge",
        "two-bridges",
        "published-port",
        "host-container-none",
        "macvlan",
    ],
)
def test_scenario_page_matches_real_output_and_cleans_up(hosts, page):
    if page in ONLY_ON_28 and read_current_version() != "28.":
        pytest.skip("the page shows the rules and warnings of Docker 28")
    before = get_persistent_state(hosts.state())
    hosts.undo.append(lambda: [hosts.do(name, CLEANUP_SCRIPT) for name in HOSTS])
    run_page(hosts, page)
    hosts.undo.pop()
    assert get_persistent_state(hosts.state()) == before
