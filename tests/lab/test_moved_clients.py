"""Debian's nginx and a pool of connections keep working when their containers leave a bridge."""

from __future__ import annotations

import json
import signal
from contextlib import contextmanager

import pytest
from benchmarks.stock_image import IMAGE, ensure_archive
from tests.lab.marks import CURRENT
from tests.lab.projects import Project
from tests.lab.swarms import create_swarm_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

NGINX = """\
user root root; pid /tmp/pid; error_log stderr; daemon off; events {}
http {
  access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
  uwsgi_temp_path /tmp; scgi_temp_path /tmp; proxy_connect_timeout 2s;
  server { listen 80; location / { proxy_pass http://SERVER:8000; } }
}
"""
APP = """\
import http.server, os, socket

pool = socket.create_connection(("db", 5000))

class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        pool.sendall(os.environ["TEXT"].encode())
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + pool.recv(99))

http.server.HTTPServer(("", 8000), Page).serve_forever()
"""
SHOP = f"""\
x-common: &common {{image: "{IMAGE}", restart: always, init: true}}
services:
  db: {{<<: *common, command: nc -ll -p 5000 -e cat}}
  app:
    <<: *common
    command: python3 /app.py
    environment: {{TEXT: "app-${{VERSION}}"}}
    volumes: ["./app.py:/app.py:ro"]
    depends_on: [db]
  proxy:
    <<: *common
    command: nginx -c /nginx.conf
    ports: ["7001:80"]
    volumes: ["./nginx.conf:/nginx.conf:ro"]
    depends_on: [app]
"""
EDGE = f"""\
services:
  proxy:
    image: {IMAGE}
    command: nginx -c /nginx.conf
    ports: ["7002:80"]
    volumes: ["./nginx.conf:/nginx.conf:ro"]
networks: {{default: {{name: front, external: true}}}}
"""
SERVE = "sh -c 'echo TEXT > /tmp/index.html; exec httpd -f -p $(hostname -i):8000 -h /tmp'"
"""This server listens only at the address with which it has started."""
WIKI = f"""\
services:
  wiki:
    image: {IMAGE}
    init: true
    command: sh -c 'echo wiki-$VERSION > /tmp/index.html; exec httpd -f -p 8000 -h /tmp'
networks: {{default: {{name: docs, external: true}}}}
"""
BY_HAND = f"""\
run() {{ name=$1; shift; docker run -d --init --name $name --network front "$@"; }}
nginx='-v /root/edge/nginx.conf:/nginx.conf {IMAGE} nginx -c /nginx.conf'
docker network create --subnet 172.30.0.0/24 front
run blog {IMAGE} {SERVE.replace("TEXT", "blog")}
run gate --ip 172.30.0.3 -p 7003:80 $nginx
run inner $nginx
run frozen $nginx
run brief --rm $nginx
run spare {IMAGE} sleep 1d
docker run -d --init --name sidecar --network container:inner {IMAGE} sleep 1d
cd /root/edge && docker compose up -d
docker pause frozen
docker stop spare
"""


class Shop(Project):
    def start_with_compose(self):
        files = {"compose.yaml": SHOP, "app.py": APP, "nginx.conf": NGINX.replace("SERVER", "app")}
        self.write(files := files | {".env": "VERSION=1\n"})
        write_on_host(self.bed, "/root/shop", files)
        self.bed.do("host1", "cd /root/shop && docker compose up -d")
        await_page(self.bed, 7001, "app-1")

    def list_findings(self):
        report = json.loads(self.type("check", *self.hosts, "--json").ok().out)
        return [found["check"] for found in report["findings"] if found["severity"] != "note"]

    @property
    def hosts(self):
        return "--inventory", str(self.bed.inventory)


@contextmanager
def create_stock_bed(backend, folder):
    with create_swarm_bed(CURRENT, folder, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend})
        for host in bed.hosts:
            assert host.run(("docker", "load"), stdin=ensure_archive().read_bytes(), timeout=600).ok
        yield bed


def write_on_host(bed, folder, files):
    for name, text in files.items():
        command = ("sh", "-c", f"mkdir -p {folder}; cat > {folder}/{name}")
        assert bed.lab.host("host1").run(command, stdin=text.encode()).ok


def await_page(bed, port, text, container=""):
    fetch = (
        f"import urllib.request as r; print(r.urlopen('http://127.0.0.1:{port}', timeout=3).read().decode())"
    )
    command = ("python3", "-c", fetch)
    if container:
        command = ("docker", "exec", container, "timeout", "3", "wget", "-qO-", f"127.0.0.1:{port}")
    wait_for(lambda: bed.lab.host("host1").run(command).stdout.strip() == text, 90, f"{text} at port {port}")


def read_states(bed, *names):
    return bed.do("host1", f"docker inspect -f '{{{{.State.Status}}}}' {' '.join(names)}").split()


def read_starts(bed, *names):
    return bed.do("host1", f"docker inspect -f '{{{{.State.StartedAt}}}}' {' '.join(names)}").split()


def await_blog_behind_all_proxies(bed):
    await_page(bed, 7002, "blog")
    await_page(bed, 7003, "blog")
    await_page(bed, 80, "blog", "sidecar")
    wait_for(lambda: read_states(bed, "frozen", "spare") == ["paused", "exited"], 60, "the former states")


def check_external_network(bed):
    write_on_host(bed, "/root/edge", {"compose.yaml": EDGE, "nginx.conf": NGINX.replace("SERVER", "blog")})
    bed.do("host1", BY_HAND)
    await_blog_behind_all_proxies(bed)
    brief = read_starts(bed, "brief")
    adopt = ("apply-networks", "--external", "front", "--replace")
    plan = " ".join(bed.fab(*adopt, "--dry-run").ok().out.split())
    assert "start blog, frozen, inner, then sidecar, then edge-proxy-1, gate again" in plan
    assert "brief on host1 may remember addresses of the old network, and is not restarted" in plan
    assert "spare on host1 does not run" in plan

    for line, number in (("remove network front", signal.SIGKILL), ("start blog", signal.SIGINT)):
        bed.broken_off(line, number, *adopt, "--yes", "--wait-lock=120")
        await_blog_behind_all_proxies(bed)
        assert (
            bed.do("host1", "docker network inspect -f '{{.Driver}} {{len .Labels}}' front") == "bridge 0\n"
        )

    report = bed.fab(*adopt, "--yes", "--wait-lock=120", environment={"OVERWEAVE_PROGRESS": ""}).ok().out
    before, _, after = report.partition("warning: brief on host1 may remember")
    assert ("pairs green" in before, "pairs green" in after) == (True, False), report
    assert report.count("warning: spare on host1") == 1, report
    await_blog_behind_all_proxies(bed)
    bed.do("host1", "docker unpause frozen")
    await_page(bed, 80, "blog", "frozen")
    assert read_starts(bed, "brief") == brief
    bed.do("host1", "docker rm -f brief sidecar frozen inner spare")


def check_adoption(shop):
    bed, names = shop.bed, ("shop-db-1", "shop-app-1", "shop-proxy-1")
    shop.start_with_compose()
    containers, (database,) = (
        bed.do("host1", "docker ps -qf name=shop- | sort"),
        read_starts(bed, "shop-db-1"),
    )
    unasked = shop.fab("up")
    assert "start shop-app-1, then shop-proxy-1 again" in " ".join(unasked.out.split()), unasked
    question = unasked.said.partition("These ")[2].partition("Nobody is there to ask")[0]
    assert [question.count(name) for name in names] == [1, 1, 1], unasked

    shop.up().ok()
    await_page(bed, 7001, "app-1")
    assert bed.do("host1", "docker ps -qf name=shop- | sort") == containers
    assert read_starts(bed, "shop-db-1") == [database]
    bed.do("host1", "docker restart shop-proxy-1")
    assert shop.list_findings() == []

    proxy = read_starts(bed, "shop-proxy-1")
    bed.do("host1", "docker restart shop-app-1")
    await_page(bed, 7001, "app-1")
    shop.write({".env": "VERSION=2\n"})
    shop.up("--place=app=host2").ok()
    await_page(bed, 7001, "app-2")
    assert read_starts(bed, "shop-proxy-1") == proxy
    bed.do("host2", "systemctl restart docker")
    await_page(bed, 7001, "app-2")
    bed.do("host1", "docker restart shop-proxy-1")
    await_page(bed, 7001, "app-2")


def check_service_on_external_network(bed):
    """The nginx of a plain Compose project follows a service of `up` off a bridge, and on to another host."""
    (wiki := Shop(bed, "wiki")).write({"compose.yaml": WIKI, ".env": "VERSION=1\n"})
    bed.do("host1", "docker network create docs")
    wiki.up("--place=wiki=host1").ok()
    door = EDGE.replace("7002", "7005").replace("front", "docs")
    write_on_host(bed, "/root/door", {"compose.yaml": door, "nginx.conf": NGINX.replace("SERVER", "wiki")})
    bed.do("host1", "cd /root/door && docker compose up -d")
    await_page(bed, 7005, "wiki-1")
    bed.fab("apply-networks", "--external", "docs", "--replace", "--yes").ok()
    await_page(bed, 7005, "wiki-1")
    proxy = read_starts(bed, "door-proxy-1")
    bed.do("host1", "docker restart wiki-wiki-1")
    await_page(bed, 7005, "wiki-1")
    assert wiki.list_findings() == []
    wiki.write({".env": "VERSION=2\n"})
    wiki.up("--place=wiki=host2").ok()
    await_page(bed, 7005, "wiki-2")
    assert read_starts(bed, "door-proxy-1") == proxy


def check_listed_network(bed):
    """The inventory connects the containers of an overlay, which must leave it for its replacement."""

    def apply_network(subnet, *words):
        containers = [{"name": "back", "host": "host2"}, {"name": "fore", "host": "host1"}]
        listed = {"listed": {"driver": "overlay", "subnets": [subnet], "containers": containers}}
        bed.write(bed.inventory.name, bed.wanted() | {"networks": listed})
        bed.fab("apply-networks", "--yes", *words).ok()

    write_on_host(bed, "/root/fore", {"nginx.conf": NGINX.replace("SERVER", "back")})
    bed.do("host2", f"docker run -d --init --name back {IMAGE} httpd -f -p 8000 -h /tmp")
    bed.do("host2", "docker exec back sh -c 'echo back > /tmp/index.html'")
    nginx = f"-v /root/fore/nginx.conf:/nginx.conf {IMAGE} nginx -c /nginx.conf"
    bed.do("host1", f"docker create --init --name fore --restart always -p 7006:80 {nginx}")
    apply_network("172.28.1.0/24")
    bed.do("host1", "docker start fore")
    await_page(bed, 7006, "back")
    apply_network("172.28.2.0/24", "--replace")
    await_page(bed, 7006, "back")


def check_main_network(bed):
    """A routed network is replaced on all hosts, and nginx finds its server on another one."""
    write_on_host(bed, "/root/far", {"nginx.conf": NGINX.replace("SERVER", "far")})
    run = "docker run -d --init --network overweave --name"
    bed.do("host2", f"{run} gap {IMAGE} sleep 1d; {run} far {IMAGE} {SERVE.replace('TEXT', 'far')}")
    bed.do("host2", "docker rm -f gap")
    nginx = f"-v /root/far/nginx.conf:/nginx.conf {IMAGE} nginx -c /nginx.conf"
    bed.do("host1", f"{run} near --restart always -p 7004:80 {nginx}")
    await_page(bed, 7004, "far")
    assert "start far, then near again" in bed.deploy("--mtu=1400", "--replace-network").ok().err
    for port, text in ((7001, "app-2"), (7002, "blog"), (7003, "blog"), (7004, "far")):
        await_page(bed, port, text)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_stock_nginx_serves_after_its_bridge_is_adopted_and_after_an_interrupted_attempt(backend, tmp_path):
    with create_stock_bed(backend, tmp_path) as bed:
        check_adoption(Shop(bed, "shop"))
        check_external_network(bed)
        check_service_on_external_network(bed)
        if backend == "routed":
            check_main_network(bed)
        else:
            check_listed_network(bed)


@pytest.mark.long
def test_proxy_whose_server_is_stopped_is_cured_by_up_and_named_by_apply_networks(tmp_path):
    with create_stock_bed("swarm", tmp_path) as bed:
        (shop := Shop(bed, "shop")).start_with_compose()
        bed.do("host1", "docker stop shop-app-1")
        shop.up().ok()
        await_page(bed, 7001, "app-1")

        write_on_host(
            bed, "/root/edge", {"compose.yaml": EDGE, "nginx.conf": NGINX.replace("SERVER", "blog")}
        )
        # Docker would give a low address of the stopped gate to the blog.
        bed.do("host1", BY_HAND.replace("172.30.0.3", "172.30.0.200"))
        await_blog_behind_all_proxies(bed)
        bed.do("host1", "docker rm -f brief frozen sidecar inner; docker stop blog")
        adopt = ("apply-networks", "--external", "front", "--replace", "--yes")
        failed = bed.fab(*adopt)
        assert "first `docker start blog` there" in " ".join(failed.out.split()), failed
        # edge-proxy-1 runs on: the only other server, gate, keeps its address.
        assert "host1: gate kept ending" in failed.said, failed
        assert "changes rolled back on host1" in failed.said, failed
        bed.do("host1", "docker start blog; docker start gate")
        bed.fab(*adopt).ok()
        await_page(bed, 7002, "blog")
