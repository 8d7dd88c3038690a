"""Debian's nginx looks its servers up once, and a visitor keeps calling it while they get other
containers."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import contextmanager

import pytest
from tests.lab import drill
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_released import extract_release
from tests.lab.test_up import load_clients
from tests.lab.test_wordpress import change_stand_in_blog

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PROXY = f"""\
  proxy:
    image: {clients.IMAGE}
    restart: always
    command: [nginx, -c, /nginx.conf, -g, "daemon off;"]
    configs: [{{source: nginx, target: /nginx.conf}}]
    DEPENDS
configs:
  nginx:
    content: |
      user root root; pid /tmp/pid; error_log stderr; events {{}}
      http {{
        access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
        uwsgi_temp_path /tmp; scgi_temp_path /tmp; proxy_connect_timeout 2s;
        server {{ listen 80; location / {{ proxy_pass http://web:8000; }} }}
        server {{ listen 81; location / {{ proxy_pass http://admin:8000; }} }}
      }}
"""
SERVERS = f"""\
x-server: &server
  image: {clients.IMAGE}
  restart: always
  command: sh -c 'echo $$TEXT > /www/index.html; exec httpd -f -p 8000 -h /www'
services:
  web:
    <<: *server
    environment: {{TEXT: "web-${{WEB}}"}}
    healthcheck: {{test: "wget -qO- 127.0.0.1:8000 | grep -v sick", interval: 1s, retries: 2}}
  admin: {{<<: *server, environment: {{TEXT: "admin-${{ADMIN}}"}}}}
"""
SITE = SERVERS + PROXY.replace("DEPENDS", "depends_on: [web, admin]")
VISIT = "while [ -e /tmp/stay ]; do timeout 3 wget -qO- 127.0.0.1 || echo lost; sleep 0.1; done > /tmp/seen"


class Site(Project):
    """nginx is on host 1, and its servers begin on host 2."""

    def start(self, backend, files=SITE, *words, **more):
        self.write({"compose.yaml": files})
        self.write_versions(1, 1)
        self.up(f"--backend={backend}", *self.place(web=2, admin=2), *words, **more).ok()

    def write_versions(self, web, admin):
        self.write({".env": f"WEB={web}\nADMIN={admin}\n"})

    def run(self, *words):
        return self.type(*words, *self.hosts, "--yes")

    def in_proxy(self, script, *options):
        return self.on(1, f"docker exec {' '.join(options)} {self.name}-proxy-1 sh -c '{script}'")

    def fetch_pages(self):
        return self.in_proxy("for p in 80 81; do timeout 3 wget -qO- 127.0.0.1:$p || echo lost; done").split()

    def await_pages(self, *pages):
        wait_for(lambda: self.fetch_pages() == [*pages], 60, f"the pages {pages}")

    def read_address(self, number, service):
        return self.on(number, f"docker compose exec -T {service} hostname -i").split()[0]

    def list_tables(self):
        pid = f"$(docker inspect -f {{{{.State.Pid}}}} {self.name}-proxy-1)"
        return [
            word
            for word in self.on(1, f"nsenter -t {pid} -n nft list tables").split()
            if "overweave-" in word
        ]

    def list_holders(self):
        script = "docker ps -af label=io.overweave.hold --format {{.Names}}"
        return [name for number in (1, 2, 3) for name in self.on(number, script).split()]

    def list_errors(self, severities=("error",)):
        findings = json.loads(self.type("check", *self.hosts, "--json").out)["findings"]
        return {finding["check"] for finding in findings if finding["severity"] in severities}

    @contextmanager
    def count_answers(self):
        """Keep a visitor calling, and yield a counter that gets the answers at the end."""
        self.in_proxy("touch /tmp/stay")
        self.in_proxy(VISIT, "--detach")
        yield (answers := Counter())
        answers.update(self.in_proxy("rm /tmp/stay; cat /tmp/seen").split())
        if answers["lost"]:
            # The log tells a refusal from a timeout, and is silent if the machine has stalled.
            print(self.on(1, f"docker logs --tail 20 {self.name}-proxy-1 2>&1"))


@pytest.fixture
def bed(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        yield bed


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_stock_nginx_loses_no_request_in_updates_and_reaches_no_other_service(bed, backend):
    published = SITE.replace("    configs: [", '    ports: ["8080:80"]\n    configs: [')
    (site := Site(bed, "site")).start(backend, published)
    proxy, admin = site.list_containers()["proxy@1"], site.read_address(2, "admin")
    with site.count_answers() as answers:
        site.write_versions(2, 2)
        assert "updated without downtime: web" in site.up("--drain=1").ok().out
        site.await_pages("web-2", "admin-2")
        site.write_versions("sick", 2)
        assert "site is back at release 2" in site.up("--timeout=5").said
        site.run("rollback", "--drain=1").ok()
    assert answers.keys() == {"web-1", "web-2"}, answers
    assert (site.fetch_pages(), site.read_address(2, "admin")) == (["web-1", "admin-1"], admin)
    assert site.list_containers()["proxy@1"] == proxy

    change_stand_in_blog(bed, backend)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_nginx_of_another_project_follows_a_drain_and_a_repair_and_down_leaves_nothing(bed, backend):
    shared = "networks: {default: {name: overweave, external: true}}\n"
    (site := Site(bed, "site")).start(backend, SERVERS + shared)
    (edge := Site(bed, "edge")).write({"compose.yaml": f"services:\n{PROXY.replace('DEPENDS', '')}{shared}"})
    edge.up().ok()
    with edge.count_answers() as answers:
        site.run("drain", str(bed.hosts[1].address), "--to", str(bed.hosts[2].address)).ok()
    assert (answers.keys(), edge.fetch_pages()) == ({"web-1"}, ["web-1", "admin-1"]), answers

    site.on(3, "docker compose up -d --force-recreate web")
    # Compose returns before gossip has told the proxy's host of the new container.
    wait_for(lambda: edge.in_proxy("timeout 3 wget -qO- web:8000 || :") == "web-1\n", 60, "web by its name")
    assert "addresses.translation" in site.list_errors(("error", "warning"))
    site.run("repair").ok()
    assert (edge.fetch_pages(), site.list_errors()) == (["web-1", "admin-1"], set())
    site.run("restart", "web").ok()
    assert edge.fetch_pages() == ["web-1", "admin-1"]

    site.run("down").ok()
    assert (edge.list_tables(), site.list_holders()) == ([], [])
    site.up().ok()
    edge.await_pages("web-1", "admin-1")
    assert not json.loads(site.up("--json").ok().out)["changed"]


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_nginx_follows_services_that_leave_a_lost_host_and_ignores_its_return(bed, backend):
    (site := Site(bed, "site")).start(backend)
    proxy = site.list_containers()["proxy@1"]
    site.on(2, "sync")
    drill.power_off_hosts(bed.hosts[1:2])
    site.write_versions(2, 2)
    site.up("--skip-unreachable", *site.place(web=3, admin=3)).ok()
    assert site.fetch_pages() == ["web-2", "admin-2"]
    with site.count_answers() as answers:
        drill.power_on_hosts(bed.hosts[1:2])
        site.on(2, "docker ps")
        count_calls = "wc -l < /tmp/seen"
        before = int(site.in_proxy(count_calls))
        wait_for(lambda: int(site.in_proxy(count_calls)) > before + 200, 120, "calls after the return")
    assert (answers.keys(), site.list_containers()["proxy@1"]) == ({"web-2"}, proxy), answers


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_nginx_of_a_released_project_serves_after_the_first_update(bed, backend, tmp_path_factory):
    (site := Site(bed, "site")).start(backend, **extract_release("3113de0b", tmp_path_factory.mktemp("old")))
    former = {site.read_address(2, service) for service in ("web", "admin")}
    with site.expect_restarts():
        site.up().ok()
        assert not json.loads(site.up("--json").ok().out)["changed"]
    with site.count_answers() as answers, site.expect_restarts("web@2", "admin@2"):
        site.write_versions(2, 2)
        site.up().ok()
    assert (answers.keys(), site.fetch_pages()) == ({"web-1", "web-2"}, ["web-2", "admin-2"]), answers
    by_hand = f"docker run --rm --network site_default {clients.IMAGE} hostname -i"
    assert (site.on(2, by_hand).split()[0] in former, len(site.list_holders())) == (False, 2)
    assert site.list_errors() == set()
    site.run("down", "--volumes", "--networks").ok()
    assert site.list_holders() == []


WORKER = f"""\
  worker:
    image: {clients.IMAGE}
    command: sleep 1d
    stop_signal: TERM
    stop_grace_period: 30s
    environment: [ADMIN]
"""


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_slow_worker_keeps_no_server_of_its_host_down(bed, backend):
    files = SITE.replace("services:\n", f"services:\n{WORKER}")
    (site := Site(bed, "site")).start(backend, files, *site.place(worker=2))
    site.write_versions(1, 2)
    with site.expect_restarts("admin@2", "worker@2"):
        assert "--verbose says how to start admin first" in site.up().ok().out
    template = """'{{.Action}} {{index .Actor.Attributes "com.docker.compose.service"}}'"""
    order = site.on(2, f"docker events --since 5m --until 0s -f event=start -f event=die --format {template}")
    lines = [line for line in order.splitlines() if line.endswith(("admin", "worker"))]
    assert lines[-4:] == ["die admin", "start admin", "die worker", "start worker"]


def test_subnet_that_is_too_small_is_named_in_the_plan_and_all_containers_start(bed):
    network = "networks: {default: {ipam: {config: [{subnet: 172.28.0.0/27, ip_range: 172.28.0.0/27}]}}}"
    server = f"{{image: {clients.IMAGE}, scale: 16}}"
    (site := Site(bed, "site")).write({"compose.yaml": f"services: {{web: {server}}}\n{network}\n"})
    warning = "the subnet of network site_default is too small: 1 container"
    assert warning in site.up("--backend=swarm", "--dry-run").ok().err
    assert warning in site.up("--backend=swarm").ok().err
    assert len(site.on(1, "docker compose ps -q").split()) == 16
