"""While a service stops in order to start again, its callers wait instead of failing."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.lab.blog import StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_wordpress import live_through_changes, run_watched

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.parametrize("backend", ["swarm", "routed"])]

GATED_SITE = """\
x-service: &service {image: IMAGE, stop_signal: KILL}
services:
  web:
    <<: *service
    container_name: web
    command: sh -c 'while [ -e /gates/start ]; do sleep 0.1; done; exec httpd -f -h /www'
    environment: [VERSION]
    ports: ["8080:80"]
    volumes: ["gates:/gates", "./index.cgi:/www/cgi-bin/index.cgi:ro"]
  other: {<<: *service, command: httpd -f -h /etc, ports: ["8081:80"]}
  twin: {<<: *service, command: httpd -f -h /etc, ports: ["8080:80"]}
  client: {<<: *service, container_name: client, command: sleep 1d}
volumes: {gates: }
"""
"""`web` does not listen while the gate `start` is shut, and a slow request of it waits at `answer`."""
PAGE = """\
#!/bin/sh
[ "$QUERY_STRING" = slow ] && touch /gates/asked && while [ -e /gates/answer ]; do sleep 0.1; done
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' $VERSION
"""
GATES = "/var/lib/docker/volumes/site_gates/_data"
IPV6 = "fd00:94::"
CURL = "curl -fsS -m 50"
GREETING = "import socket, sys; print(socket.create_connection((sys.argv[1], 22), 20).recv(4).decode())"
WATCH_SECONDS = 3
"""How long the test watches for something that must not happen."""


@pytest.fixture
def bed(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        yield bed


@pytest.mark.timeout(1200)
def test_no_call_fails_in_the_changes_of_a_blog_and_in_a_drain(bed, backend):
    blog = StandInBlog(bed)
    blog.start(f"--backend={backend}")
    uploads = live_through_changes(blog)
    drain = "drain", bed.hosts[1].address, "--to", bed.hosts[2].address, "--move-data"
    run_watched(blog, "a drain", *drain, restarts="wordpress@2 wordpress@3")
    blog.assert_serves(1, uploads)
    blog.assert_no_call_has_failed()
    blog.run("check").ok()


class GatedSite(Project):
    """`web` and `other` are on host1, and `twin` and `client` on host2. The hosts also have IPv6."""

    def start(self, backend):
        for number in (1, 2, 3):
            self.on(number, f"ip address add {IPV6}{number}/64 dev eth0 nodad")
        network = "networks: {default: {enable_ipv6: true}}\n" if backend == "routed" else ""
        self.write({"compose.yaml": GATED_SITE + network, "index.cgi": PAGE, ".env": "VERSION=old\n"})
        (self.folder / "index.cgi").chmod(0o755)
        self.up(f"--backend={backend}", *self.place(web=1, other=1, twin=2, client=2)).ok()

    def list_calls(self):
        """Return each way to call `web`, as a host's number and a script."""
        # Docker 29's client prints a missing address as "invalid IP", but not in JSON.
        template = (
            "'{{range .NetworkSettings.Networks}}{{json .IPAddress}} {{json .GlobalIPv6Address}}{{end}}'"
        )
        ipv4, *ipv6 = self.on(1, f"docker inspect -f {template} web").replace('"', "").split()
        inner, outer = ("web", ipv4, *(f"[{own}]" for own in ipv6)), (self.bed.hosts[0].address, f"[{IPV6}1]")
        return [
            *((2, f"docker exec client wget -T 50 -qO- http://{name}/") for name in inner),
            *((3, f"{CURL} http://{name}:8080") for name in outer),
            *((1, f"{CURL} http://{name}:8080") for name in (*outer, "127.0.0.1")),
        ]

    def list_other_calls(self):
        """Return calls that a hold of `web` must not touch: of ssh, its host's other ports, and its port
        elsewhere."""
        here, there = (host.address for host in self.bed.hosts[:2])
        return [
            *((3, f"python3 -c '{GREETING}' {name}") for name in (here, f"{IPV6}1")),
            *((3, f"{CURL} http://{name}:8081/hostname") for name in (here, f"[{IPV6}1]")),
            (1, f"{CURL} http://{there}:8080/hostname"),
            (1, f"docker exec site-other-1 wget -T 20 -qO- http://{there}:8080/hostname"),
            (2, "docker exec client wget -T 20 -qO- http://other/hostname"),
        ]

    def list_holding(self):
        """Return which of the two namespaces have a hold: that of `web`'s host, and that of the client."""
        client = "nsenter -n -t $(docker inspect -f {{.State.Pid}} client)"
        tables = {"host": self.on(1, "nft list tables"), "client": self.on(2, f"{client} nft list tables")}
        return [name for name, text in tables.items() if "overweave.holds." in text]

    @contextmanager
    def shut_gates(self):
        """Open them afterwards in any case, since threads wait for them."""
        self.on(1, f"cd {GATES}; touch start answer")
        try:
            yield
        finally:
            self.on(1, f"cd {GATES}; rm -f start answer")

    def read_web_id(self):
        return self.on(1, "docker ps -q -f name=^web$")


def test_open_request_finishes_and_each_kind_of_caller_waits_while_other_ports_answer(bed, backend):
    (site := GatedSite(bed, "site")).start(backend)
    calls, former = site.list_calls(), site.read_web_id()
    assert len(calls) == {"swarm": 7, "routed": 8}[backend]
    assert {call: site.on(*call) for call in calls} == dict.fromkeys(calls, "old")
    site.write({".env": "VERSION=new\n"})
    with ThreadPoolExecutor(len(calls) + 2) as pool, site.shut_gates():
        slow = pool.submit(site.on, 3, f"curl -fsS -m 120 'http://{bed.hosts[0].address}:8080/?slow'")
        wait_for(lambda: "asked" in site.on(1, f"ls {GATES}"), 30, "the slow request")
        update = pool.submit(site.up, "--drain=20")
        wait_for(lambda: site.list_holding() == ["host", "client"], 90, "the hold")
        time.sleep(WATCH_SECONDS)
        site.on(1, f"rm {GATES}/answer")
        assert slow.result() == "old"

        wait_for(lambda: site.read_web_id() != former, 30, "the stop")
        waiting = {call: pool.submit(site.on, *call) for call in calls}
        assert [call for call in site.list_other_calls() if not site.on(*call)] == []
        time.sleep(WATCH_SECONDS)
        assert {call: answer.exception() for call, answer in waiting.items() if answer.done()} == {}
        assert site.list_holding() == ["host", "client"]

        site.on(1, f"rm {GATES}/start")
        assert {call: answer.result() for call, answer in waiting.items()} == dict.fromkeys(calls, "new")
        update.result().ok()
    assert site.list_holding() == []
