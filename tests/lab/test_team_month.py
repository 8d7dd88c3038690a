"""A team's month on the default backend, with nginx, gunicorn and PostgreSQL, while a visitor keeps ordering.

host4 is outside the fleet. It has the registry and the visitor.
"""

from __future__ import annotations

import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from benchmarks import stock_image
from tests.lab import drill, variety
from tests.lab.bed import OVERWEAVE
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.private_registry import Registry
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_emergencies import RESTORE

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

COMPOSE = """\
name: shop
x-client: &client {PGHOST: db, PGUSER: postgres, PGCONNECT_TIMEOUT: 5}
services:
  nginx:
    image: REGISTRY/programs:1
    restart: unless-stopped
    command: [nginx, -c, /conf/nginx.conf, -g, daemon off;]
    ports: ["${PORT:-8080}:80"]
    volumes: ["./conf:/conf:ro"]
    depends_on: [web]
  web:
    image: REGISTRY/web:VERSION
    restart: unless-stopped
    command: gunicorn --bind :8000 --threads 4 web:application
    environment: *client
    healthcheck: {test: "wget -qO- 127.0.0.1:8000/health", interval: 4s, retries: 3, start_period: 30s}
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker:
    build: worker
    secrets: [token]
    restart: unless-stopped
    environment: *client
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: REGISTRY/programs:1
    command: psql -v ON_ERROR_STOP=1 -f /schema.sql
    environment: *client
    volumes: ["./schema.sql:/schema.sql:ro"]
    depends_on: {db: {condition: service_healthy}}
  db:
    image: REGISTRY/programs:1
    restart: unless-stopped
    user: nobody
    stop_signal: INT
    environment: {PGHOST: 127.0.0.1, PGUSER: postgres}
    command: >
      sh -ec '[ -d /tmp/data ] || initdb --no-sync /tmp/data -U postgres;
      exec postgres -D /tmp/data -h 0.0.0.0 -k "" -c hba_file=/pg_hba.conf'
    volumes: ["data:/tmp", "./pg_hba.conf:/pg_hba.conf:ro"]
    healthcheck: {test: psql -l, interval: 4s, start_period: 2m}
volumes: {data: }
secrets: {token: {environment: TOKEN}}
"""
FILES = {
    "conf/nginx.conf": "user nobody nogroup; error_log stderr; events {}\n"
    "http { access_log off; server { location / { proxy_pass http://web:8000; } } }\n",
    "pg_hba.conf": "host all all all trust\n",
    "schema.sql": "create table if not exists orders (n int primary key, done boolean default false);\n"
    "create table if not exists coupons (code text);\n",
    "worker/Dockerfile": 'FROM REGISTRY/programs:1\nCOPY work.sh /\nCMD ["sh", "/work.sh"]\n',
    "worker/work.sh": "while sleep 3; do psql -qc 'update orders set done = true where not done'; done\n",
    "staging.env": "PORT=8081\n",
}
APPLICATION = """\
import contextlib, psycopg2

def application(request, start_response):
    with contextlib.closing(psycopg2.connect("")) as database, database, database.cursor() as cursor:
        cursor.execute("QUERY")
        if request["REQUEST_METHOD"] == "POST":
            cursor.execute("insert into orders values (%s)", (request["PATH_INFO"][1:],))
    start_response("200 OK", [])
    return [b"VERSION"]
"""
WORKING = APPLICATION.replace("QUERY", "select 1")
VERSIONS = {
    "v1": WORKING,
    "v2": WORKING,
    "crashing": "import missing\n",
    # It passes its release, and fails from the first coupon on.
    "buggy": APPLICATION.replace("QUERY", "select 1 / (1 - count(*)) from coupons"),
}
VISITS = "/run/visits"
VISITOR = f"""\
while sleep 0.5; do
    n=$((n + 1))
    echo $n $(curl -fsm 20 -d '' $1/$n || echo lost)
done > {VISITS}
"""
LOST = "lost"
SERVERS = ("nginx@1", "web@1", "web@2", "worker@2", "db@3")
LIST_RUNNING = """\
docker ps -qf label=com.docker.compose.project=shop | xargs -r docker inspect \
-f '{{index .Config.Labels "com.docker.compose.service"}} {{.State.StartedAt}}{{.Id}}'
"""


class Team:
    """A repository with two checkouts, the fleet, and what the visitor has been told.

    ``forgiven`` are the orders that may be missing. ``problems`` collects what need not end the month.
    """

    def __init__(self, bed):
        self.bed, self.fleet = bed, bed.hosts[:3]
        self.named = self.fleet
        self.laptop, self.runner = bed.folder / "laptop/shop", bed.folder / "runner/builds/4711"
        self.registry = Registry(bed).start()
        self.variables = {"TOKEN": "first-token"}
        self.forgiven, self.problems = set(), []

    def publish_images(self):
        name = self.registry.name
        for archive in (clients.ensure_archive(), stock_image.ensure_archive()):
            assert self.bed.hosts[3].run(("docker", "load"), stdin=archive.read_bytes(), timeout=600).ok
        self.bed.do("host4", f"docker tag {clients.IMAGE} {name}/programs:1; docker push {name}/programs:1")
        for version, text in VERSIONS.items():
            self.bed.do(
                "host4",
                f"cd /root; echo {shlex.quote(text.replace('VERSION', version))} > web.py; "
                f"id=$(docker create {stock_image.IMAGE} sh); docker cp web.py $id:/; "
                f"docker commit $id {name}/web:{version}; docker push {name}/web:{version}",
            )
        for host in self.fleet:
            self.bed.do(host.name, self.registry.login)

    def run_shell(self, script):
        environment = {"PATH": "/usr/bin:/bin", "HOME": str(self.bed.home)}
        subprocess.run(("sh", "-ec", script), cwd=self.bed.folder, env=environment, check=True)

    def commit(self, version):
        """Commit a version on the laptop, and check it out anew on the runner, which is set up otherwise."""
        for name, text in (FILES | {"compose.yaml": COMPOSE.replace("VERSION", version)}).items():
            (self.laptop / name).parent.mkdir(parents=True, exist_ok=True)
            (self.laptop / name).write_text(text.replace("REGISTRY", self.registry.name))
        (self.bed.home / ".gitconfig").write_text(
            "[user]\nname = team\nemail = team@example.com\n[safe]\ndirectory = *\n"
        )
        self.run_shell(
            f"cd {self.laptop}; git init -qb main; git add .; git commit -qm {version}; "
            f"rm -rf {self.runner}; umask 002; git clone -q . {self.runner}; chown -R 1001:1001 {self.runner}"
        )

    def type(self, task, *words, folder=None, **more):
        hosts = ",".join(host.address for host in self.named)
        more |= {"program": OVERWEAVE, "cwd": folder or self.laptop, "environment": self.variables}
        return self.bed.run(task, "-H", hosts, *words, **more)

    def place(self, **numbers):
        return [
            f"--place={service}={','.join(self.fleet[int(n) - 1].address for n in str(digits))}"
            for service, digits in numbers.items()
        ]

    def ask(self, query, project="shop"):
        return self.type("exec", "-p", project, "-T", "db", "--", "psql", "-Atc", query).ok().out.split()

    def list_running(self):
        lines = (
            (host, line) for host in self.fleet for line in self.bed.do(host.name, LIST_RUNNING).splitlines()
        )
        return {f"{line.split()[0]}@{host.number}": line.split()[1] for host, line in lines}

    def list_visits(self):
        """Return each order's number, with the version that has acknowledged it, or `LOST`."""
        lines = Path(f"/proc/{self.bed.hosts[3].pid}/root{VISITS}").read_text().split("\n")[:-1]
        return [(int(number), answer) for number, answer in map(str.split, lines)]

    def list_acknowledged(self):
        return {number for number, answer in self.list_visits() if answer != LOST}

    def await_answers(self, count=3):
        """Return the answers to the next orders, without the one that is under way."""
        first = len(self.list_visits()) + 1
        wait_for(lambda: len(self.list_visits()) >= first + count, 120, "further visits")
        return {answer for _, answer in self.list_visits()[first : first + count]}

    def expect(self, what, found, wanted):
        if found != wanted:
            self.problems.append(f"{what}: {found}, and not {wanted}")
            print(self.problems[-1])

    @contextmanager
    def expect_no_lost_request(self, step, replaced=()):
        """Expect that the visitor notices nothing, and that only these containers start anew."""
        before, first = self.list_running(), len(self.list_visits())
        yield
        changed = {name for name, _ in before.items() ^ self.list_running().items()}
        self.expect(f"{step}: restarted", changed, {*replaced})
        self.expect(f"{step}: lost", [n for n, answer in self.list_visits()[first:] if answer == LOST], [])

    def audit(self, step, answer, *, has_database=True):
        """Expect this answer for the visitor, a verdict that agrees, and every acknowledged order."""
        self.expect(f"{step}: answers", self.await_answers(), {answer})
        checked = self.type("check")
        self.expect(f"{step}: healthy\n{checked.out}{checked.said}", checked.status == 0, answer != LOST)
        if has_database:
            acknowledged = self.list_acknowledged() - self.forgiven
            self.expect(
                f"{step}: missing", acknowledged - {*map(int, self.ask("select n from orders"))}, set()
            )
        visits = self.list_visits()
        lost = len(visits) - len(self.list_acknowledged())
        print(
            f"{time.strftime('%X')} {step}: exit code {checked.status}; so far {lost} of {len(visits)} lost"
        )

    def prune(self):
        for host in self.fleet:
            self.bed.do(host.name, "docker system prune -af")


@pytest.mark.timeout(3600)
def test_verdict_agrees_with_the_visitor_and_no_acknowledged_order_is_lost(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=4) as bed:
        variety.name_by_address(bed)
        (team := Team(bed)).publish_images()
        start_shop(team)
        add_staging(team)
        release_from_both_checkouts(team)
        prune_hosts(team)
        take_back_bad_releases(team)
        patch_hosts(team)
        lose_database_host(team)
        assert team.problems == []


def start_shop(team):
    team.commit("v1")
    team.type("up", "--yes", *team.place(nginx=1, migrate=1, web=12, worker=2, db=3)).ok()
    assert team.bed.do("host1", "docker info -f '{{.Swarm.LocalNodeState}}'") == "active\n"
    assert team.list_running().keys() == {*SERVERS}
    team.bed.do(
        "host4",
        f"touch {VISITS}; echo {shlex.quote(VISITOR)} > /run/visitor; "
        f"systemd-run sh /run/visitor {team.fleet[0].address}:8080",
    )
    team.audit("first start", "v1")


def add_staging(team):
    with team.expect_no_lost_request("staging"):
        places = team.place(nginx=2, migrate=2, web=2, worker=2, db=2)
        team.type("up", "-p", "staging", "--env-file", "staging.env", "--yes", *places).ok()
    assert team.bed.do("host4", f"curl -fsm 20 -d '' {team.fleet[1].address}:8081/0") == "v1"
    assert (team.ask("select n from orders", "staging"), team.ask("select min(n) from orders")) == (
        ["0"],
        ["1"],
    )
    team.audit("staging", "v1")


def release_from_both_checkouts(team):
    with team.expect_no_lost_request("the same commit from the runner"):
        team.type("up", "--yes", folder=team.runner).ok()
    team.commit("v2")
    team.variables["TOKEN"] = "second-token"
    with team.expect_no_lost_request("a release from the runner", ("web@1", "web@2", "worker@2")):
        team.type("up", "--yes", folder=team.runner).ok()
    token = team.type("exec", "-T", "worker", "--", "cat", "/run/secrets/token").ok().out
    team.expect("the changed secret", token, "second-token")
    with team.expect_no_lost_request("the same commit from the laptop"):
        team.type("up", "--yes").ok()
    team.audit("releases", "v2")


def prune_hosts(team):
    with team.expect_no_lost_request("prune"):
        team.prune()
        team.audit("prune", "v2")
        team.type("up", "--yes").ok()


def take_back_bad_releases(team):
    team.commit("crashing")
    with team.expect_no_lost_request("a release that crashes"):
        failed = team.type("up", "--yes", folder=team.runner)
    assert (failed.status, "shop is back at release" in failed.said) == (5, True), failed
    team.audit("a release that crashes", "v2")

    team.commit("buggy")
    with team.expect_no_lost_request("a release with a bug", ("web@1", "web@2")):
        team.type("up", "--yes", folder=team.runner).ok()
    team.prune()
    team.ask("insert into coupons values ('first')")
    for name in ("host1", "host2"):
        sick = "docker ps -qf name=shop-web -f health=unhealthy"
        wait_for(lambda name=name, sick=sick: team.bed.do(name, sick), 90, "a failing health check")
    team.audit("the bug", LOST)
    team.type("rollback", "--yes").ok()
    team.audit("rollback", "v2")
    team.commit("v2")


def patch_hosts(team):
    words = ("runbook.maintain-host", "all", "--move-data", "--run", "echo patched >> /root/patches", "--yes")
    with ThreadPoolExecutor() as pool:
        maintenance = pool.submit(team.type, *words, seconds=2400)
        for host in team.fleet:
            # A lab host that reboots stays off.
            wait_for(lambda host=host: maintenance.done() or not host.running, 900, "the reboot")
            assert not host.running, maintenance.result()
            drill.power_on_hosts([host])
    maintenance.result().ok()
    assert [team.bed.do(host.name, "cat /root/patches") for host in team.fleet] == ["patched\n"] * 3
    assert team.list_running().keys() == {*SERVERS}
    assert team.ask("select n from orders", "staging") == ["0"]
    team.audit("patches", "v2")


def lose_database_host(team):
    *survivors, lost = team.fleet
    saved = team.list_acknowledged()
    (backup := team.bed.folder / "db.sql").write_text(team.type("exec", "-T", "db", "--", "pg_dump").ok().out)
    team.await_answers()
    drill.power_off_hosts([lost])
    team.audit("the loss", LOST, has_database=False)
    team.forgiven = team.list_acknowledged() - saved

    words = (lost.address, "shop/db", survivors[1].address, str(backup), "--restore", RESTORE, "--yes")
    team.type("runbook.fail-over", *words).ok()
    team.named = survivors
    team.audit("the restore", "v2")
    assert team.forgiven - {*map(int, team.ask("select n from orders"))}

    team.named = team.fleet
    drill.power_on_hosts([lost])
    team.type("runbook.fail-over", *words, "--from-step", "return").ok()
    team.audit("the host's return", "v2")
    assert team.list_running().keys() == {*SERVERS} - {"db@3"} | {"db@2"}
    waiting = f"select count(*) from orders where not done and n <= {max(team.list_acknowledged())}"
    wait_for(lambda: team.ask(waiting) == ["0"], 60, "the worker")
