"""A new container that is unhealthy and does not listen, with and without a connection to its database."""

import contextlib
import json
import socket
import subprocess

import pytest
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.project_fleet.sandbox import LOCAL_ROUTES
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_watch import Site, get_version

from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel


@pytest.fixture
def site(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path / "shop")
    KINDS["overlay"](NETWORK).add_hosts(project_hosts)
    yield site
    for host in project_hosts:
        host.engine.on_start = lambda container: None


def connect_to_database(container, sockets):
    with container.sandbox.entered():
        subprocess.run(("ip", "-batch", "-"), input=LOCAL_ROUTES, env={"PATH": "/sbin:/bin"}, check=True)
        with socket.create_server(("192.0.2.2", 5432)) as database:
            sockets.enter_context(socket.create_connection(("192.0.2.2", 5432), 5, ("192.0.2.1", 0)))
            sockets.enter_context(database.accept()[0])


@pytest.mark.parametrize(("order", "versions"), [("stop-first", "21"), ("start-first", "121")])
def test_container_at_work_has_until_the_timeout_and_then_runs_on(site, order, versions):
    site.deploy(order=order)
    site.write_version("2", HEALTH="bad")
    with contextlib.ExitStack() as sockets:
        site.b.engine.on_start = lambda new: get_version(new) == "2" and connect_to_database(new, sockets)
        with pytest.raises(OverweaveError, match=r"api is still at work after 30 s \(--timeout\)") as raised:
            site.type("up --timeout=30")
    assert "api stays at the new version, because it is still at work" in raised.value.also[0]
    assert (site.list_versions(), all(c.is_running for c in site.list_containers())) == (versions, True)


def test_idle_container_is_undone_before_the_timeout(site):
    site.deploy(order="stop-first")
    site.write_version("2", HEALTH="bad")
    with pytest.raises(OverweaveError, match="api is unhealthy") as raised:
        site.type("up --timeout=30")
    assert ("--timeout" in raised.value.headline, site.list_versions()) == (False, "11")


@pytest.mark.parametrize("has_end", [False, True])
def test_container_at_work_outlasts_the_failure_of_another_service(project_hosts, tmp_path, has_end):
    def release(version, **environments):
        more = {"healthcheck": {"test": "true"}, "deploy": {"update_config": {"order": "stop-first"}}}
        services = {
            name: {"image": name, "environment": {"VERSION": version, **environments.get(name, {})}, **more}
            for name in ("api", "web")
        }
        shop.folder.mkdir(exist_ok=True)
        (shop.folder / "compose.yaml").write_text(json.dumps({"services": services}))
        shop.type("up --place=api=b --place=web=b --timeout=30")

    def note_start(container):
        if not container.service:
            return
        starts.append(f"{container.service} {get_version(container)}")
        if starts[-1] == "api 2":
            connect_to_database(container, sockets)
        elif starts[-1] == "web 1" and has_end:
            shop.find(shop.b, "api").sandbox.listen(80)

    shop, starts = Shop(project_hosts, tmp_path / "shop"), []
    KINDS["overlay"](NETWORK).add_hosts(project_hosts)
    release("1")
    with contextlib.ExitStack() as sockets:
        sockets.callback(setattr, shop.b.engine, "on_start", lambda container: None)
        shop.b.engine.on_start = note_start
        with pytest.raises(OverweaveError, match="web has exited") as raised:
            release("2", api={"HEALTH": "bad"}, web={"CRASH": "1"})
    assert starts[2:] == ["web 1", *["api 1"] * has_end]
    assert ("is back at release 1" if has_end else "api stays at the new version") in raised.value.also[0]
