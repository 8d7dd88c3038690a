"""`start` goes on once a service listens, and still sees it crash."""

import time

import pytest
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.containers import PAST
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.test_project_daily import start, write_services
from tests.kernel.test_project_data import Shop

from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel


@pytest.fixture
def shop(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop")
    KINDS["overlay"](NETWORK).add_hosts(project_hosts)
    yield shop
    for host in project_hosts:
        host.engine.on_start = lambda container: None


def deploy_stopped(shop, **environment):
    """Return a stopped api that will not settle by itself, and a stopped worker that needs it."""
    api = {"image": "api", "environment": environment}
    write_services(shop, api=api, worker={"image": "app", "depends_on": ["api"]})
    shop.up("--place=api=b --place=worker=c")
    api, worker = shop.find(shop.b, "api"), shop.find(shop.c, "worker")
    api.is_running = worker.is_running = False
    shop.b.engine.on_start = lambda container: setattr(container, "started", time.time() + 3600)
    return api, worker


def test_dependent_starts_while_a_service_that_listens_settles(shop):
    api, worker = deploy_stopped(shop, LISTENS="5000")
    shop.c.engine.on_start = lambda container: setattr(api, "started", PAST)
    start(shop)
    assert (api.is_running, worker.is_running) == (True, True)


def test_dependent_waits_until_a_silent_service_has_settled(shop):
    _, worker = deploy_stopped(shop)
    with pytest.raises(OverweaveError, match="service api is starting"):
        start(shop)
    assert not worker.is_running


def test_start_fails_for_a_service_that_crashes_after_it_has_listened(shop):
    api, _ = deploy_stopped(shop, LISTENS="5000")
    shop.c.engine.on_start = lambda container: setattr(api, "is_running", False)
    with pytest.raises(OverweaveError, match="service api has exited with code 137"):
        start(shop)
