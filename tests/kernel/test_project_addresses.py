"""The addresses that clients remember keep leading to their services, as the clients' own kernels show."""

import json
import threading

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK, write_blog
from tests.kernel.project_fleet.clients import Clients
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.networks import KINDS, Overlay
from tests.kernel.test_project_data import Shop

from overweave.agent.linux.translations import write_detours
from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel
START_FIRST = {"healthcheck": {"test": "true"}, "deploy": {"update_config": {"order": "start-first"}}}


class Site(Shop):
    """A proxy on host a, and an api on b. Each command must keep the promises of clients.py."""

    def __init__(self, hosts, folder, network, **api):
        super().__init__(hosts, folder / "shop")
        self.clients, self.api, self.version = Clients([], network.add_hosts(hosts)), api, 0
        self.write_release()
        self.run("up --place=proxy=a --place=api=b")

    def write_release(self, others=(), **environment):
        self.version += 1
        api = {"image": "api", "environment": {"VERSION": str(self.version), **environment}, **self.api}
        self.folder.mkdir(exist_ok=True)
        services = {"api": api} | {name: {"image": name} for name in ("proxy", *others)}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services}))

    def run(self, command, **more):
        with self.clients.watch(self.hosts, "shop"):
            outcome = self.type(command, **more)
        assert self.clients.broken == []
        return outcome

    def get_run(self, service):
        (run,) = (run for run in self.clients.living if run.container.service == service)
        return run

    def call(self, addresses, client="proxy"):
        """Return where a client's packets to these addresses arrive."""
        return [*map(self.get_run(client).sandbox.call, addresses)]


def test_clients_get_only_to_healthy_containers_in_an_update_and_a_failed_release(project_hosts, tmp_path):
    site, reached = Site(project_hosts, tmp_path, KINDS["overlay"](NETWORK), **START_FIRST), []
    old = site.get_run("api").addresses

    def call_both(container):
        reached.append(site.call([*old, *site.clients.runs[-1].addresses]))

    def call_before_stop(words):
        if words[0] == "stop":
            call_both(None)

    site.b.engine.on_start, site.b.engine.on_command = call_both, call_before_stop
    site.write_release()
    site.run("up")
    new = site.get_run("api").addresses
    assert (reached, site.call(old), new != old) == ([old * 2, new * 2], new, True)

    site.write_release(HEALTH="bad")
    with pytest.raises(OverweaveError, match="api is unhealthy"):
        site.run("up")
    call_both(None)
    assert (reached[2:], site.clients.broken) == ([new * 2, new * 2], [])


def test_proxy_that_routes_by_labels_is_never_sent_to_a_container_with_other_labels(project_hosts, tmp_path):
    site, reached = Site(project_hosts, tmp_path, KINDS["overlay"](NETWORK), **START_FIRST), []

    def release(port):
        site.api["labels"] = {"traefik.http.services.api.loadbalancer.server.port": port}
        site.write_release(["traefik"])
        site.run("up --place=traefik=a")
        return site.get_run("api").addresses

    def call_both(container):
        both = [*old, *site.clients.runs[-1].addresses]
        reached.append((site.call(both, "traefik"), site.call(both)))

    def call_before_stop(words):
        if words[0] == "stop":
            call_both(None)

    old = release("81")
    site.b.engine.on_start, site.b.engine.on_command = call_both, call_before_stop
    new = release("82")
    assert reached == [(old + new, old * 2), (old + new, new * 2)]
    assert site.call(old, "traefik") == new

    old, reached[:] = new, []
    new = release("82")
    assert reached == [(old * 2, old * 2), (new * 2, new * 2)]


def test_clients_of_both_projects_follow_a_move_until_down(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, KINDS["routed"](NETWORK))
    old = site.get_run("api").addresses
    write_blog(tmp_path / "blog", 1)
    site.run("up --project blog --place=blog=c")
    site.run("up --place=api=c")
    site.write_release(["admin"])
    site.run("up admin --place=admin=b")
    new = site.get_run("api").addresses
    assert (site.call(old), site.call(old, "blog"), len({*old, *new})) == (new, new, 4)

    tool.run_steps(site.hosts, tool.list_down_steps(site.hosts, spared=["blog"]))
    site.clients.examine_down("shop", site.hosts)
    assert (site.call(old, "blog"), site.clients.broken) == (old, [])


def test_address_that_docker_chose_is_held_once_its_container_is_replaced(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, KINDS["routed"](NETWORK))
    pin = site.get_run("api").addresses
    site.b.engine.recreate_container(site.find(site.b, "api"))
    chosen = site.get_run("api").addresses
    site.write_release()
    site.run("up")
    site.b.do(f"docker run --detach --name=stranger --network={NETWORK} busybox")
    stranger, new = site.get_run("").addresses, site.get_run("api").addresses
    assert site.call([*pin, *chosen, *stranger]) == [*new, *new, *stranger]


def test_address_that_a_client_only_may_remember_is_a_warning(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK))
    site.b.engine.recreate_container(site.find(site.b, "api"))
    site.find(site.a, "proxy").started -= 60
    findings = tool.list_findings(open_session(project_hosts))
    assert [f.severity for f in findings if f.check == "addresses.translation"] == ["warning"]


def test_pin_from_the_move_off_a_bridge_is_recorded_and_goes_to_the_successor(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK))
    pin = site.get_run("api").addresses
    for host in project_hosts:
        host.do("rm -f /srv/overweave/.state/shop.addresses")
    site.write_release()
    site.run("up")
    assert (site.get_run("api").addresses, site.call(pin)) == (pin, pin)


def test_proxy_that_remembers_two_replicas_reaches_two_after_each_update(project_hosts, tmp_path):
    replicated = START_FIRST | {"deploy": START_FIRST["deploy"] | {"replicas": 2}}
    site = Site(project_hosts, tmp_path, KINDS["overlay"](NETWORK), **replicated)

    def list_addresses():
        return {run.addresses[0] for run in site.clients.living if run.container.service == "api"}

    remembered = list_addresses()
    for _ in range(2):
        site.write_release()
        site.run("up")
        assert {*site.call(remembered)} == list_addresses()


def test_holder_outlasts_a_down_that_skips_a_client_until_the_next_down(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, KINDS["routed"](NETWORK))
    write_blog(tmp_path / "blog", 1)
    site.run("up --project blog --place=blog=c")
    site.b.engine.recreate_container(site.find(site.b, "api"))
    chosen = site.get_run("api").addresses
    site.write_release()
    site.run("up")

    def take_down(*hosts):
        """Return whether the address is still translated, and whether it is held."""
        tool.run_steps(hosts, tool.list_down_steps(hosts, spared=["blog"], has_all_hosts=site.c in hosts))
        is_held = any(container.name.startswith("overweave-hold-") for container in site.b.engine.containers)
        return site.call(chosen, "blog") != chosen, is_held

    assert [take_down(site.a, site.b), take_down(*site.hosts)] == [(True, True), (False, False)]


def test_container_starts_although_a_stranger_has_its_pin(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, KINDS["overlay with a range"](NETWORK))
    (pin,), api = site.get_run("api").addresses, site.find(site.b, "api")
    api.is_running = False
    site.c.do(f"docker run --detach --name=stranger --network={NETWORK} --ip={pin} busybox")
    site.type("up")
    assert (site.get_run("api").addresses != [pin], site.call([pin])) == (True, [pin])
    assert [finding.check for finding in tool.list_findings(tool.open_session(site.hosts))] == [
        "placement.unpinned",
        "addresses.taken",
    ]


def test_subnet_that_is_too_small_is_named_and_keeps_no_container_from_starting(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK, "10.0.1.0/28"))
    site.api = {"deploy": {"replicas": 7}}
    site.write_release()
    (planned,) = site.type("up").planned.projects
    assert [note.partition(" would")[0] for note in planned.notes] == [
        f"the subnet of network {NETWORK} is too small: 1 container"
    ]
    pinned = [run.is_pinned for run in site.clients.living if run.container.service == "api"]
    assert sorted(pinned) == [False, *[True] * 6]


def test_hosts_that_pin_at_the_same_time_get_different_addresses(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, KINDS["overlay"](NETWORK))
    is_disconnected, has_asked = threading.Event(), threading.Event()

    def pause_on_a(words):
        if words[:2] == ("network", "connect"):
            is_disconnected.set()
            assert has_asked.wait(30)

    def pause_on_c(words):
        if "--no-start" in words:
            assert is_disconnected.wait(30)
        elif words[0] == "network":
            has_asked.set()

    site.a.engine.on_command, site.c.engine.on_command = pause_on_a, pause_on_c
    site.write_release(["worker"])
    site.run("up worker --place=worker=a,c")
    assert len({run.addresses[0] for run in site.clients.living if run.is_pinned}) == 4


def test_detour_of_a_frozen_monitor_follows_the_update_of_its_stand_in(project_hosts, tmp_path):
    site, failed = Site(project_hosts, tmp_path, KINDS["overlay"](NETWORK), **START_FIRST), "10.99.0.1"
    with site.get_run("proxy").sandbox.entered():
        write_detours({failed: site.get_run("api").addresses[0]}, 600)
    site.write_release()
    site.run("up")
    assert site.call([failed]) == site.get_run("api").addresses[:1]
