"""The page "Survive the loss of a host", with the real keepalived, nginx, Patroni, PostgreSQL and etcd.

host4 is the visitor, who orders through the floating address all the time.
"""

from __future__ import annotations

import os
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest
import yaml
from tests.lab import drill
from tests.lab.bed import CHECKOUT, OVERWEAVE
from tests.lab.cluster_images import ETCD, KEEPALIVED, NGINX, PATRONI
from tests.lab.marks import CURRENT
from tests.lab.outcome import load_json_report
from tests.lab.pages import parse_page_steps
from tests.lab.projects import Project
from tests.lab.swarms import LAN, create_swarm_bed

from overweave.core.errors import DeadlineExceeded
from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

FLOATING_ADDRESS = f"{LAN}.100"
PAGE, FILES_PAGE = (
    (CHECKOUT / "docs" / name).read_text().replace("192.0.2.100", FLOATING_ADDRESS)
    for name in ("survive.md", "reference/redundant-shop.md")
)
SECTIONS = {text.partition("\n")[0]: text for text in re.split(r"(?m)^##+ ", PAGE)}
FILES = {path: text for text, path in re.findall(r"(?ms)^```\w+\n(# (\S+)\n.*?)^```$", FILES_PAGE)}
FILE_SERVER = yaml.safe_load(SECTIONS["Uploads and sessions"].split("```")[1].removeprefix("yaml"))
IMAGES = {"keepalived": KEEPALIVED, "nginx": NGINX, "etcd": replace(ETCD, suite="trixie"), "patroni": PATRONI}
INSTALLATION = re.compile(r"FROM debian:13-slim AS (\w+)\nRUN apt-get update && apt-get install -y \S+ (.*)")
PLANNED_GAP_SECONDS = 15
LOSS_GAP_SECONDS = 45
CUT_OFF_SECONDS = 120
RECOVERY_SECONDS = 240
APPLICATION = """\
import signal, threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
import psycopg2

def run(statement, *values):
    with closing(psycopg2.connect("")) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return " ".join(str(value) for value, in cursor)

class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        statements = {"/health": "select 'ok'", "/orders": "select number from orders"}
        if self.path in statements:
            self.query(statements[self.path])
        else:
            self.answer(200, "VERSION")

    def do_POST(self):
        self.query("insert into orders values (%s) returning number", self.path[1:])

    def query(self, statement, *values):
        try:
            self.answer(200, run(statement, *values))
        except psycopg2.OperationalError as error:
            self.answer(503, str(error))

    def answer(self, status, text):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

server = ThreadingHTTPServer(("", 8000), Shop)
server.daemon_threads = False
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever()
server.server_close()
"""
SINGLE_DATABASE = f"""\
name: shop
services:
  web:
    build: web
    ports: ["80:8000"]
    environment: {{PGHOST: db, PGUSER: postgres}}
    volumes: ["uploads:/uploads"]
  db:
    image: {PATRONI.name}
    user: nobody
    stop_signal: INT
    command: >-
      sh -ec 'initdb --no-sync -U postgres /tmp/data; echo host all all all trust >> /tmp/data/pg_hba.conf;
      exec postgres -D /tmp/data -h 0.0.0.0'
    volumes: ["data:/tmp"]
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 2m}}
volumes: {{uploads: , data: }}
"""
"""The shop before it follows the page."""
APPLICATION_DOCKERFILE = f'FROM {PATRONI.name}\nCOPY shop.py /\nCMD ["python3", "/shop.py"]\n'
VISITOR = f"""\
import itertools, time, urllib.request
for number in itertools.count():
    try:
        with urllib.request.urlopen(f"http://{FLOATING_ADDRESS}/{{number}}", b"", timeout=5) as answer:
            result = "acknowledged" if answer.read() == b"%d" % number else "wrong answer"
    except Exception as error:
        result = repr(error)
    print(time.time(), number, result, flush=True)
    time.sleep(0.25)
"""


def use_prepared_image(installation):
    """Replace the lines that install packages with an image of these, since lab hosts reach no mirror."""
    stage, packages = installation.groups()
    assert {*packages.split()} - {"wget"} == {*IMAGES[stage].packages}
    return f"FROM {IMAGES[stage].name} AS {stage}\nRUN echo postgres:x:70:70::/:/bin/sh >> /etc/passwd"


class Visitor:
    def __init__(self, bed):
        self.bed = bed

    def start(self):
        self.bed.do(
            "host4",
            f"systemd-run -p Type=exec -p StandardOutput=file:/run/orders python3 -c {shlex.quote(VISITOR)}",
        )
        self.await_order()

    def list_orders(self, since=0):
        """Return the time, the number and the result of each order."""
        lines = Path(f"/proc/{self.bed.hosts[3].pid}/root/run/orders").read_text().split("\n")[:-1]
        orders = (line.split(" ", 2) for line in lines)
        return [(float(at), number, result) for at, number, result in orders if float(at) >= since]

    def list_acknowledged(self, since=0):
        return {number: at for at, number, result in self.list_orders(since) if result == "acknowledged"}

    def await_order(self):
        now = time.time()
        wait_for(lambda: len(self.list_acknowledged(now)) > 3, RECOVERY_SECONDS, "acknowledged orders")

    def find_lost_orders(self):
        acknowledged = self.list_acknowledged()
        saved = self.bed.do("host4", f"curl -fsS -m 20 --retry 5 http://{FLOATING_ADDRESS}/orders")
        return acknowledged.keys() - saved.split()


class Shop(Project):
    """The page's project. ``misses`` collects what fell short, so that one event does not hide the others."""

    def __init__(self, bed):
        super().__init__(bed, "shop")
        self.visitor = Visitor(bed)
        self.misses = []

    def prepare(self, backend):
        self.bed.do("host4", "systemctl stop docker docker.socket containerd")
        for image in IMAGES.values():
            image.load(*self.bed.hosts[:3])
        inventory = yaml.safe_load(FILES["inventory/overweave.yml"])
        lab = self.bed.wanted()
        hosts = {name: lab["hosts"][name] for name in inventory["hosts"]}
        inventory |= {"backend": backend, "hosts": hosts, "ssh": lab["ssh"], "images": lab["images"]}
        self.write(
            FILES
            | {
                "inventory/overweave.yml": yaml.safe_dump(inventory),
                "debian/Dockerfile": INSTALLATION.sub(use_prepared_image, FILES["debian/Dockerfile"]),
                "web/Dockerfile": APPLICATION_DOCKERFILE,
                "web/shop.py": APPLICATION.replace("VERSION", "1"),
            }
        )

    def follow(self, title, status=0):
        """Run the commands of a section. Their output must have what the page shows."""
        steps = parse_page_steps(SECTIONS[title])
        assert steps
        for step in steps:
            if step.command.startswith("curl "):
                output = self.bed.do("host4", f"{step.command} -f -m 5 --retry 9 --retry-all-errors")
            else:
                script = f"PATH={OVERWEAVE.parent}:$PATH; {step.command}"
                outcome = self.bed.run("-c", script, program=Path("/bin/sh"), cwd=self.folder, seconds=1500)
                assert outcome.status == status, f"{step.command}\n{outcome.out}\n{outcome.err}"
                output = outcome.out
            parts = "\n".join(step.output).split("…")
            pattern = ".*".join(re.escape(" ".join(part.split())) for part in parts)
            assert re.search(pattern, " ".join(output.split())), f"{step.command}\n{output}"

    @contextmanager
    def edit(self, name):
        """Yield the content of a YAML file, and write it back."""
        content = yaml.safe_load((self.folder / name).read_text())
        yield content
        self.write({name: yaml.safe_dump(content)})

    def run_sql(self, number, statement):
        return self.on(
            number, f"docker exec $(docker ps -qf name=shop-db) psql -Atc {shlex.quote(statement)}"
        )

    def find_primary(self):
        (number,) = (n for n in (1, 2, 3) if self.run_sql(n, "select pg_is_in_recovery()") == "f\n")
        return number

    def check(self):
        path = self.bed.folder / "check.json"
        outcome = self.type("check", "--json", str(path))
        return outcome, load_json_report(path)

    def await_check(self, condition):
        """Repeat `check` until its report meets the condition."""
        try:
            wait_for(lambda: condition(self.check()[1]), RECOVERY_SECONDS, "a verdict of check")
        except DeadlineExceeded:
            pytest.fail(self.check()[0].out)

    def await_redundancy(self):
        self.await_check(lambda report: report["healthy"] and not find_redundancy_warnings(report))

    @contextmanager
    def measure(self, event, allowed_gap=None):
        """Hold the visitor's longest gap to ``allowed_gap``. Without one, no request may fail."""
        self.visitor.await_order()
        start = time.time()
        yield
        self.await_redundancy()
        self.visitor.await_order()
        times = (start, *self.visitor.list_acknowledged(start).values())
        gap, gap_start = max((later - earlier, earlier - start) for earlier, later in pairwise(times))
        failures = [result for _, _, result in self.visitor.list_orders(start) if result != "acknowledged"]
        line = (
            f"{event}: longest gap {gap:.1f} s, at {gap_start:.0f} of {time.time() - start:.0f} s; "
            f"{len(times) - 1} orders, {len(failures)} failed; load {os.getloadavg()[0]:.1f}"
        )
        print(line, flush=True)
        if gap > allowed_gap if allowed_gap else failures:
            self.misses.append(f"{line}: {sorted({*failures})}")
        assert self.visitor.find_lost_orders() == set()


def find_redundancy_warnings(report):
    return " ".join(found["seen"] for found in report["findings"] if found["check"] == "placement.redundancy")


def start(shop):
    shop.follow("Start")
    shop.run_sql(shop.find_primary(), "create table orders (number int primary key)")
    shop.visitor.start()
    shop.await_redundancy()


def release(shop):
    version = str(time.time())
    shop.write({"web/shop.py": APPLICATION.replace("VERSION", version)})
    with shop.measure("a release"), shop.expect_restarts("web@1", "web@2"):
        shop.follow("Release")
    assert shop.bed.do("host4", f"curl -fsS http://{FLOATING_ADDRESS}/alive") == version


def update_members(shop):
    members = {f"{kind}{number}": number for kind in ("etcd", "db") for number in (1, 2, 3)}
    with shop.edit("compose.yaml") as project:
        for name in members:
            project["services"][name]["labels"] = {"updated": str(time.time())}
    restarts = shop.expect_restarts(*(f"{name}@{number}" for name, number in members.items()))
    with shop.measure("an update of all members", PLANNED_GAP_SECONDS), restarts:
        shop.follow("Release")


def patch_hosts(shop):
    def list_stopped_hosts():
        return [host for host in shop.bed.hosts if not host.running]

    rebooted = []
    with shop.measure("maintain-host all", PLANNED_GAP_SECONDS), ThreadPoolExecutor() as pool:
        maintenance = pool.submit(shop.follow, "Patch the hosts")
        while not maintenance.done():
            # A lab host that reboots stays off.
            wait_for(lambda: maintenance.done() or list_stopped_hosts(), 600, "a reboot")
            if stopped := list_stopped_hosts():
                rebooted += [host.name for host in stopped]
                drill.power_on_hosts(stopped)
        maintenance.result()
    assert sorted(rebooted) == ["host1", "host2", "host3"]


def describe_roles(shop, number):
    roles = {
        "the primary": shop.find_primary() == number,
        "the floating address": FLOATING_ADDRESS in shop.on(number, "ip -o address"),
    }
    return "".join(f", with {role}" for role, is_held in roles.items() if is_held)


def cut_power(shop, number):
    host = shop.bed.hosts[number - 1]
    with shop.measure(f"no power on {host.name}{describe_roles(shop, number)}", LOSS_GAP_SECONDS):
        drill.power_off_hosts([host])
        shop.visitor.await_order()
        assert_check_names_loss(shop, number)
        if number == 1:
            shop.follow("When a host is lost", status=3)
        drill.power_on_hosts([host])


def cut_off(shop, number):
    """The visitor still reaches the host, so its keepalived may claim the floating address, too."""
    host = shop.bed.hosts[number - 1]
    with shop.measure(f"{host.name} is cut off{describe_roles(shop, number)}", LOSS_GAP_SECONDS):
        faults.cut_off_peers(host, *(peer.address for peer in shop.bed.hosts[:3] if peer.name != host.name))
        time.sleep(CUT_OFF_SECONDS)
        assert_check_names_loss(shop, number)
        faults.clear_faults(host)


def add_cache(shop):
    """Give `web` a volume as the page says for a cache, which must not cost it its detours."""
    with shop.edit("compose.yaml") as project:
        project["services"]["web"] |= FILE_SERVER["services"]["web"] | {"volumes": ["cache:/cache"]}
        project["volumes"]["cache"] = {}
    with shop.edit("inventory/overweave.yml") as inventory:
        inventory["compose"][0] |= yaml.safe_load(re.findall("`(separate_data: .*?)`", PAGE)[0])
    with shop.measure("a volume for web"), shop.expect_restarts("web@1", "web@2"):
        shop.follow("Release")


def reboot_one_host_and_lose_another(shop):
    """After a reboot, Docker may start nginx before `web`. It then knows only the other host's replica."""
    with shop.measure("a reboot of host2", LOSS_GAP_SECONDS):
        drill.power_off_hosts(shop.bed.hosts[1:2], hard=False)
        drill.power_on_hosts(shop.bed.hosts[1:2])
        shop.await_redundancy()
        shop.on(
            2,
            "web=$(docker ps -qf name=shop-web); docker stop $web; "
            "docker restart $(docker ps -qf name=shop-nginx); sleep 3; docker start $web",
        )
    cut_power(shop, 1)


def assert_check_names_loss(shop, number):
    """As the visitor does, `check` must find the shop on the remaining hosts, and nothing else at fault."""
    outcome, report = shop.check()
    lost = f"host{number}"
    services = {f"etcd{number}", f"db{number}", *(("keepalived", "nginx", "web") if number < 3 else ())}
    serving = {visit["host"] for visit in report["visits"] if visit["listed"] and visit["passed"]}
    blamed = {finding["host"] for finding in report["findings"] if finding["severity"] == "error"}
    named = re.findall(rf"has lost (\w+) on {lost}\b", find_redundancy_warnings(report))
    if (report["healthy"], serving, blamed) != (False, {"host1", "host2"} - {lost}, {lost}) or services - {
        *named
    }:
        shop.misses.append(f"check, without {lost}:\n{outcome.out}")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_visitor_keeps_ordering_through_changes_and_losses(backend, tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=4) as bed:
        shop = Shop(bed)
        shop.prepare(backend)
        for stage in (start, release, update_members, patch_hosts):
            stage(shop)
        for number in (1, 2, 3):
            cut_power(shop, number)
        cut_off(shop, shop.find_primary())
        assert not shop.misses, "\n".join(shop.misses)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_shop_with_a_volume_survives_a_reboot_and_then_the_loss_of_another_host(backend, tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=4) as bed:
        shop = Shop(bed)
        shop.prepare(backend)
        for stage in (start, add_cache, reboot_one_host_and_lose_another):
            stage(shop)
        assert not shop.misses, "\n".join(shop.misses)


def start_with_one_database(shop):
    """Run the former project with an order and an upload, and put the page's files in its place."""
    wanted = {name: (shop.folder / name).read_text() for name in ("compose.yaml", "inventory/overweave.yml")}
    shop.write({"compose.yaml": SINGLE_DATABASE, ".env": "DB_PASSWORD=only-in-the-lab\n"})
    with shop.edit("inventory/overweave.yml") as inventory:
        inventory["compose"] = [{"file": "../compose.yaml"}]
    shop.type("up", "--yes").ok()
    shop.on(
        1,
        "docker exec shop-db-1 psql -U postgres -c 'create table orders (number int primary key)' "
        "-c 'insert into orders values (-1)'; docker exec shop-web-1 touch /uploads/picture",
    )
    shop.write(wanted)


def plan_uploads_on_file_server(shop):
    """Only the plan is tested, since the lab has no NFS."""
    files = {"compose.yaml": (shop.folder / "compose.yaml").read_text()}
    with shop.edit("compose.yaml") as project:
        project["services"]["web"] |= FILE_SERVER["services"]["web"]
        project["volumes"] |= FILE_SERVER["volumes"]
    shop.type("up", "--dry-run", "--remove-orphans", "--start-empty", "web").ok()
    shop.write(files)


def test_project_with_one_database_becomes_redundant_with_its_rows(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=4) as bed:
        shop = Shop(bed)
        shop.prepare("swarm")
        start_with_one_database(shop)
        plan_uploads_on_file_server(shop)
        shop.follow("From one running database")
        shop.await_redundancy()
        assert bed.do("host4", f"curl -fsS -m 20 --retry 5 http://{FLOATING_ADDRESS}/orders") == "-1"
        shop.on(1, "cd /var/lib/docker/volumes; ls shop_uploads/_data/picture shop_data/_data/data/base")
