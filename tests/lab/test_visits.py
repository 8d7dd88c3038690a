"""A stock nginx in front of an application, beside ports that must not be called."""

from __future__ import annotations

import json
import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from benchmarks import stock_image
from cryptography.hazmat.primitives import serialization
from tests.lab.marks import CURRENT
from tests.lab.projects import Project
from tests.lab.swarms import create_swarm_bed
from tests.unit.agent.project.visits.test_visit_request import make_certificate

pytestmark = pytest.mark.lab

SECRET = "correct-horse-battery"
APP = """\
import http.server, os, sys, time

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        is_broken = os.environ["TEXT"] == "broken" or os.path.exists("/tmp/broken")
        is_broken |= os.environ["TEXT"] == "picky" and os.path.exists("/marks/bad")
        is_broken &= self.path != "/health"
        if is_broken:
            print("KeyError: PRICES, with", os.environ["DB_PASSWORD"], file=sys.stderr)
        self.send_response(500 if is_broken else 200)
        self.end_headers()
        self.wfile.write(f"{os.environ['TEXT']} for {self.headers['X-Name']}".encode())

with http.server.HTTPServer(("", 3001), Handler) if os.environ["TEXT"] == "migrating" else open(os.devnull):
    time.sleep(float(os.environ["DELAY"]))
http.server.ThreadingHTTPServer(("", int(os.environ["LISTEN"])), Handler).serve_forever()
"""
NGINX = """\
user root root; pid /tmp/pid; error_log stderr; events {}
http {
  access_log /dev/stdout; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
  uwsgi_temp_path /tmp; scgi_temp_path /tmp; proxy_connect_timeout 2s;
  server {
    listen 80; listen 443 ssl; ssl_certificate /site/site.pem; ssl_certificate_key /site/site.pem;
    location / { proxy_pass http://app:3000; proxy_set_header X-Name $host; }
  }
}
"""
SHOP = f"""\
x-stock: &stock {{image: "{stock_image.IMAGE}", stop_signal: KILL}}
services:
  app:
    <<: *stock
    command: python3 /app.py
    volumes: ["./app.py:/app.py:ro"]
    environment: {{TEXT: $TEXT, DELAY: $DELAY, LISTEN: $LISTEN, DB_PASSWORD: {SECRET}}}
  proxy:
    <<: *stock
    command: [nginx, -c, /site/nginx.conf, -g, "daemon off;"]
    volumes: ["./site:/site:ro"]
    ports: ["8081:80", "127.0.0.1:8443:443"]
    depends_on: [app]
"""
OTHERS = """\
  db: {<<: *stock, command: database, user: "65534", ports: ["5432:5432", "8080:5432"]}
  mail:
    <<: *stock
    command: nc -ll -p 8000 -e tee -a /tmp/received
    ports: [{published: "8000", target: 8000, app_protocol: smtp}]
"""


class Shop(Project):
    """Its commands take the hosts and the project from an inventory."""

    def write_files(self, compose):
        self.write({"compose.yaml": compose, "app.py": APP, "site/nginx.conf": NGINX})
        self.write_certificate(days=90)
        self.write_release("one")
        self.list_visits(None)

    def write_certificate(self, days):
        key, certificate = make_certificate(datetime.now(UTC) + timedelta(days=days))
        pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
        private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain)
        self.write({"site/site.pem": (private + certificate.public_bytes(pem)).decode()})

    def write_release(self, text, delay=0, port=3000):
        self.write({".env": f"TEXT={text}\nDELAY={delay}\nLISTEN={port}\n"})

    def list_visits(self, visits, **more):
        entry = {"file": str(self.folder), "visits": visits}
        self.bed.write(self.bed.inventory.name, self.bed.wanted() | {"compose": [entry]} | more)

    def run(self, *words):
        ran = self.bed.fab(*words)
        print(f"$ overweave {shlex.join(words)}: {ran.status}", ran.err[-2500:], ran.out[-1500:], sep="\n")
        assert SECRET not in ran.out + ran.err
        return ran

    def check(self):
        report = json.loads(self.run("check", "--json").out)
        return {(f["check"], f["severity"]) for f in report["findings"] if f["check"].startswith("visits.")}

    def count_visits(self, number):
        return self.on(number, "docker logs shop-proxy-1 2>&1").count('"Overweave-visit"')


@pytest.fixture
def shop(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        for host in bed.hosts:
            assert host.run(
                ("docker", "load"), stdin=stock_image.ensure_archive().read_bytes(), timeout=600
            ).ok
        yield Shop(bed, "shop")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_broken_site_stays_red_until_its_rollback_and_no_other_port_gets_a_byte(shop, backend):
    shop.write_files(SHOP + OTHERS)
    shop.list_visits(None, backend=backend)
    first, second = (f"http://{host.address}:8081/" for host in shop.bed.hosts)
    out = shop.run("up", "--yes", "--place=app=host2").ok().out
    assert f"shop answers at {first} (proxy, on host1)" in out
    assert "https://127.0.0.1:8443/ (proxy, only from host1 itself)" in out
    before = shop.count_visits(1)
    assert first in json.loads(shop.run("up", "--json").ok().out)["addresses"]["shop"]
    assert shop.count_visits(1) == before + 2

    shop.write_release("slow", delay=15)
    shop.run("up", "--yes").ok()

    shop.write_release("broken")
    paused = "    deploy: {update_config: {failure_action: pause}}\n  proxy:\n"
    shop.write({"compose.yaml": SHOP.replace("  proxy:\n", paused) + OTHERS})
    failed = shop.run("up", "--yes", "--timeout=15")
    assert failed.status == 1
    assert f"no longer serves visitors: {first} answers 500" in failed.out
    assert "app | KeyError: PRICES" in failed.out
    assert shop.run("up").status == 1
    status = shop.run("status")
    assert (status.status, "app | KeyError: PRICES" in status.out) == (1, True)
    # What the hosts have only noted is gone after a reboot.
    shop.on(1, "rm /run/overweave/cache/answered.json")
    (remedy,) = set(re.findall(r"`overweave (rollback[^`]*)` returns to release 2", shop.run("doctor").out))
    shop.run(*remedy.split(), "--yes").ok()

    shop.write_release("slow", delay=15)
    shop.run("stop", "app").ok()
    assert "WARNING host1: service proxy" in shop.run("restart", "mail").ok().out
    shop.run("start", "app").ok()
    assert shop.check() == set()

    assert shop.on(1, "docker exec shop-mail-1 sh -c 'test ! -e /tmp/received && echo untouched'").strip()
    log = shop.on(1, "docker logs shop-db-1 2>&1")
    assert "ready to accept connections" in log
    assert "startup packet" not in log

    shop.write({"compose.yaml": SHOP.replace(', "127.0.0.1:8443:443"', "") + OTHERS})
    moved = json.loads(shop.run("up", "--yes", "--place=proxy=host2", "--json").ok().out)
    assert moved["addresses"] == {"shop": [second]}
    shop.on(2, "docker exec $(docker ps -qf name=shop-app) touch /tmp/broken")
    assert shop.check() == {("visits.answer", "error")}


def measure_verdict(failed):
    """Return the seconds from the first visit of a release to its failure, by the lines of progress."""
    marks = ("visit the sites before the release", "the release of app fails")
    began, ended = (float(re.search(rf"([\d.]+) s .*{mark}", failed.err)[1]) for mark in marks)
    return ended - began


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_release_that_breaks_an_unlisted_site_is_undone(shop, backend):
    shop.write_files(SHOP)
    shop.list_visits(None, backend=backend)
    shop.run("up", "--yes", "--place=app=host2").ok()
    for text, port, words in (
        ("broken", 3000, "answers 500: app | "),
        ("two", 3001, "answers 502; app listens at port 3001, as LISTEN says, and no longer at 3000"),
    ):
        shop.write_release(text, port=port)
        failed = shop.run("up", "--yes")
        assert failed.status == 5
        assert words in " ".join(failed.said.split())
        assert "is back at release 1" in failed.said
        assert measure_verdict(failed) < 20
        assert failed.err.count("waiting up to 10 s") == 1

    # Its temporary server has the port that was wrong before.
    shop.write_release("migrating", delay=30)
    assert "app listens at port 3001, and no longer at 3000" in shop.run("up", "--yes").ok().err
    assert shop.check() == set()


@pytest.mark.long
@pytest.mark.parametrize("status", [502, 503])
def test_migration_of_three_minutes_is_not_undone(shop, status):
    shop.write_files(SHOP)
    page = f"error_page 502 504 ={status} @down; location @down {{ return {status}; }} location /"
    shop.write({"site/nginx.conf": NGINX.replace("location /", page)})
    shop.run("up", "--yes", "--place=app=host2").ok()
    shop.write_release("slow", delay=180)
    shop.run("up", "--yes").ok()
    assert f'" {status} ' in shop.on(1, "docker logs shop-proxy-1 2>&1")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_visits_reach_each_new_replica_behind_a_sticky_proxy(shop, backend):
    replicas = """\
    healthcheck: {test: "wget -qO- 127.0.0.1:3000/health", interval: 2s}
  proxy:
"""
    compose = SHOP.replace("  proxy:\n", replicas).replace(':/app.py:ro"', ':/app.py:ro", "/marks:/marks:ro"')
    shop.write_files(compose)
    shop.list_visits(None, backend=backend)
    sticky = NGINX.replace(
        "  server {", "  upstream apps { hash $remote_addr; server app:3000; }\n  server {"
    )
    shop.write({"site/nginx.conf": sticky.replace("//app:3000", "//apps")})
    shop.on(1, "mkdir /marks")
    shop.on(2, "mkdir /marks; touch /marks/bad")
    shop.run("up", "--yes", "--place=app=host1,host2").ok()

    shop.write_release("broken")
    with shop.expect_restarts():
        failed = shop.run("up", "--yes")
    assert (failed.status, "answers 500" in failed.said, "KeyError" in failed.said) == (5, True, True)

    shop.write_release("picky")
    failed = shop.run("up", "--yes")
    assert (failed.status, "answers 500" in failed.said, "is back at release 1" in failed.said) == (
        5,
        True,
        True,
    )
    shop.write_release("two")
    shop.run("up", "--yes").ok()


def test_release_that_fails_a_listed_visit_is_undone(shop):
    shop.write_files(SHOP)
    shop.list_visits(["http://shop.test:8082/"])
    assert "shop publishes no port 8082" in shop.run("up", "--yes").said
    page = {"url": "https://shop.test:8443/up", "status": 200, "text": "one for shop.test"}
    shop.list_visits([page])
    assert "https://shop.test:8443/up" in shop.run("up", "--yes").ok().out

    shop.write_release("two")
    failed = shop.run("up", "--yes", "--timeout=15")
    assert failed.status == 5
    assert "answers 200 without the text 'one for shop.test'" in failed.said
    assert "shop is back at release 1" in failed.said
    assert shop.check() == set()

    # A visit that the old release fails, too, is no reason to go back to that.
    shop.list_visits([page | {"text": "three"}])
    assert shop.check() == {("visits.listed", "error")}
    failed = shop.run("up", "--yes", "--timeout=15")
    assert failed.status == 1
    assert "is back at" not in failed.said
    shop.list_visits([page | {"text": "three"}], check={"accept": [{"finding": "visits.listed"}]})
    shop.run("check").ok()

    shop.list_visits(page["url"], check={})
    shop.write_certificate(days=5)
    assert "has a certificate for https://shop.test:8443/up that expires" in shop.run("up", "--yes").ok().out

    shop.list_visits(False)
    before = shop.count_visits(1)
    shop.write_release("broken")
    assert shop.check() == set()
    assert "answers at" not in shop.run("up", "--yes").ok().out
    assert shop.count_visits(1) == before


def test_change_that_breaks_the_site_of_another_project_is_undone(shop):
    """Plain Compose has started the proxy, and `up` takes the application over."""
    shared = "networks: {default: {name: front, external: true}}\n"
    app, proxy = SHOP.replace("    depends_on: [app]\n", "").split("  proxy:\n")
    shop.write_files(app + shared)
    (edge := Shop(shop.bed, "edge")).write_files(f"{app.partition('  app:')[0]}  proxy:\n{proxy}{shared}")
    shop.list_visits(None)
    shop.on(1, "docker network create front")
    for project in (shop, edge):
        for path in (path for path in project.folder.rglob("*") if path.is_file()):
            script = f"install -D /dev/stdin /root/{path.relative_to(shop.bed.folder)}"
            assert shop.bed.hosts[0].run(("sh", "-c", script), stdin=path.read_bytes()).ok
        shop.on(1, f"cd /root/{project.name}; docker compose up -d")
    shop.run("deploy-overlay", "--yes").ok()
    shop.run("apply-networks", "--external=front", "--replace", "--yes").ok()
    assert shop.on(1, "docker logs edge-proxy-1 2>&1").count('"Overweave-visit"') >= 4

    shop.write_release("broken")
    failed = shop.run("up", "--yes", "--timeout=15")
    assert failed.status == 5
    assert "release of app fails, because project edge no longer serves visitors" in failed.said
    assert "app | KeyError: PRICES" in failed.said
    assert "shop is back at release" in failed.said
    shop.write_release("two")
    shop.run("up", "--yes").ok()
    assert json.loads(shop.on(1, "cat /srv/overweave/.state/shop.json"))["answered"] == []


def test_nginx_proxy_that_leaves_the_host_of_its_site_goes_back(shop):
    """A stock nginx under that name has the route only where the application runs, as nginx-proxy would."""
    shared = "networks: {default: {name: front, external: true}}\n"
    app, proxy = SHOP.replace("    depends_on: [app]\n", "").split("  proxy:\n")
    shop.write_files(app.replace("{TEXT:", "{VIRTUAL_HOST: shop.test, TEXT:") + shared)
    proxy = proxy.replace('["./site', '["/routes:/routes:ro", "./site') + "    image: nginx-proxy:lab\n"
    (edge := Shop(shop.bed, "edge")).write_files(f"{app.partition('  app:')[0]}  proxy:\n{proxy}{shared}")
    edge.write({"site/nginx.conf": NGINX.replace("proxy_pass http://app:3000;", "include /routes/app;")})
    for number, route in ((1, "proxy_pass http://app:3000;"), (2, "return 503;")):
        shop.on(number, f"docker tag {stock_image.IMAGE} nginx-proxy:lab; mkdir /routes")
        shop.on(number, f"echo '{route}' > /routes/app")
    projects = [{"file": str(project.folder)} for project in (shop, edge)]
    shop.bed.write(shop.bed.inventory.name, shop.bed.wanted() | {"compose": projects})
    shop.run("up", "--yes", "-p", "shop", "--place=app=host1").ok()
    shop.run("up", "--yes", "-p", "edge", "--place=proxy=host1").ok()

    failed = shop.run("up", "--yes", "-p", "edge", "--place=proxy=host2", "--timeout=10")
    assert (failed.status, "http://shop.test:8081/ answers 503" in failed.said) == (5, True)
    assert edge.list_containers().keys() == {"proxy@1"}
    assert shop.check() == set()
