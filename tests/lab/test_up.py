"""`up`, `ps`, `logs`, `exec` and `down`, with the real Compose."""

from __future__ import annotations

import json
import os
import pty
import select
import signal
import termios

import pytest
from tests.lab import drill
from tests.lab.bed import OVERWEAVE
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import PLUGIN, SERVER, Project, create_project_bed
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_conformance import is_monitor_healthy
from tests.lab.test_images import extract_rootfs_tar

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PASSWORD, KEY = "correct-horse-battery", "staple-of-the-api"
SHELL = {"environment": {"GREETING": 'it\'s "$5" \\ #1\nand more'}}
SHOP = (
    SERVER
    + """\
services:
  db:
    <<: *server
    environment: {PASSWORD: "${PASSWORD:?}"}
    command: sh -c 'sleep 1; echo rows > /www/index.html; exec httpd -f -h /www'
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, retries: 30}
    volumes: ["data:/www"]
  migrate:
    <<: *server
    command: wget -O- db
    depends_on: {db: {condition: service_healthy}}
  api:
    build: api
    stop_signal: KILL
    environment: [GREETING]
    secrets: [key]
    volumes: ["./start:/start:ro"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  web:
    <<: *server
    volumes: ["./www:/www"]
    links: [api]
  tool: {<<: *server, profiles: [tools], depends_on: [db]}
volumes: {data: }
secrets: {key: {file: key.txt}}
"""
)
START = "echo serving; exec httpd -f -h /etc\n"
SHOP_FILES = {
    "compose.yaml": SHOP,
    ".env": f"PASSWORD={PASSWORD}\n",
    "key.txt": KEY,
    "notes.txt": "private",
    "start": START,
    "api/Dockerfile": 'FROM IMAGE\nCOPY . /app\nCMD ["sh", "/start"]\n',
    "api/.dockerignore": "*.tmp\n",
    "api/a.tmp": "",
    "www/index.html": "one",
    "www/seed": "seed",
    "www/old": "",
}
BLOG = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www", /anonymous, "./files:/files", "./one.db:/one.db"], env_file: .env}
  metrics: {<<: *server, command: sleep 1d, network_mode: "service:db", volumes_from: [db]}
  web: {<<: *server, volumes: ["./www:/www"]}
volumes: {data: }
"""
)
BLOG_DATA = "/var/lib/docker/volumes/blog_data/_data"


def list_errors(ran):
    return sorted(f["check"] for f in json.loads(ran.out)["findings"] if f["severity"] == "error")


@pytest.fixture(
    params=[("26", "swarm"), pytest.param((CURRENT, "routed"), marks=pytest.mark.long)], ids="-".join
)
def hosts_and_backend(request, tmp_path):
    """Docker 26 comes with Compose 2.26, the oldest that distributions have and that `up` takes."""
    engine, backend = request.param
    with create_project_bed(engine, tmp_path) as bed:
        yield bed, f"--backend={backend}"


def test_project_starts_in_order_and_updates_only_what_changed(hosts_and_backend):
    bed, backend = hosts_and_backend
    shop = Project(bed, "shop", "ops")
    shop.write(SHOP_FILES)
    first = shop.type(
        "up",
        "-d",
        *("-i", bed.wanted()["ssh"]["key"]),
        *shop.hosts,
        backend,
        "--monitor",
        *shop.place(db=3, api=12),
        "--save-inventory",
        "-v",
        **SHELL,
    ).ok()
    started = shop.list_containers()
    assert started.keys() == {"db@3", "migrate@1", "api@1", "api@2", "web@1"}
    assert started["db@3"] < started["migrate@1"] < started["api@2"] < started["web@1"]
    assert first.out.count("plan, in this order") == 1
    assert len({shop.on(n, "docker images -q shop-api") for n in (1, 2)}) == 1
    assert shop.on(2, f"ls; grep -r {PASSWORD} /srv/overweave || docker exec shop-api-1 ls /app").split() == [
        "compose.override.yml",
        "compose.overweave.yaml",
        "compose.yaml",
        "key.txt",
        "start",
        "Dockerfile",
    ]
    shop.on(2, "! setpriv --reuid nobody --regid nogroup --clear-groups cat $PWD/key.txt")

    assert bed.wanted()["ssh"]["key"] in (shop.folder / "inventory/overweave.yml").read_text()
    assert "shop-db-1" in shop.type("ps").ok().out
    assert {" ".join(line.split()) for line in shop.fab("logs", "api").ok().out.splitlines()} == {
        f"{host.address} api-1 | serving" for host in bed.hosts[:2]
    }
    with (shop.folder / "notes.txt").open() as text:
        ran = shop.type(
            "exec",
            "-e",
            "A=b",
            "api",
            "sh",
            "-c",
            'cat; echo "$A$GREETING"; wget -qO- db; exit 7',
            stdin=text,
        )
    assert (ran.status, ran.out) == (7, f"privateb{SHELL['environment']['GREETING']}\nrows\n"), ran

    with shop.expect_restarts():
        shop.on(
            2,
            "docker compose up -d; docker compose run --rm api true; docker compose run db true && exit 1; "
            "! docker compose --env-file /dev/null up -d",
        )
        assert not json.loads(shop.up("--json", **SHELL).ok().out)["changed"]
        shop.write(
            {
                "compose.yaml": SHOP.replace("links:", "image: 127.0.0.1:1/private\n    links:"),
                "start": "exit 1",
            }
        )
        assert "docker login" in shop.up(**SHELL).said

    shop.write({"compose.yaml": SHOP, "start": "echo refused $(cat /run/secrets/key); exit 3"})
    with shop.expect_restarts("migrate@1", "api@1", "web@1"):
        failed = shop.up(**SHELL)
        assert "service api has exited with code 3:\n    refused [redacted]" in failed.said
    assert [shop.on(number, "cat start") for number in (1, 2)] == [START] * 2
    printed = "".join(
        (first.out, first.err, failed.err, *(path.read_text() for path in bed.home.rglob("*.log")))
    )
    assert [secret for secret in (PASSWORD, KEY) if secret in printed] == []

    shop.on(1, "docker stop shop-api-1")
    shop.on(2, "docker compose -f compose.yaml up -d db")
    assert list_errors(shop.fab("check", "--json")) == ["placement.stray"]
    # The api on the second host stands in for the stopped one.
    for number, check in ((1, 'placement.missing",severity="warning'), (2, "placement.stray")):
        wait_for(lambda: check in shop.on(number, "curl -s 127.0.0.1:9789/metrics"), 60, check)  # noqa: B023
    shop.on(2, "docker rm -f shop-db-1")

    shop.on(1, "docker exec shop-web-1 sh -c 'echo written > /www/seed; touch /www/upload'")
    shop.write({"start": START, "www/index.html": "two", "www/seed": "other"})
    (shop.folder / "www/old").unlink()
    with shop.expect_restarts("migrate@1", "api@1", "web@1"):
        held = shop.up(**SHELL)
    assert (held.status, "--replace-files=www/seed" in held.out) == (1, True), held
    assert shop.on(1, "cd www; echo *; cat *") == "index.html seed upload\ntwowritten\n"

    shop.on(2, "echo 'cat /run/secrets/key; echo; exit 3' > start")
    shop.on(2, "docker update --restart always $(docker compose ps -q api)")
    shop.on(2, "docker restart $(docker compose ps -q api)")
    crashing = 'placement.crashing",severity="error'
    wait_for(lambda: crashing in shop.on(2, "curl -s 127.0.0.1:9789/metrics"), 60, "a crash loop")
    for task in ("status", "doctor"):
        judged = shop.type(task, "--json")
        (loop,) = (f for f in json.loads(judged.out)["findings"] if f["check"] == "placement.crashing")
        assert (judged.status, loop["log"][-1], "with code 3" in loop["seen"]) == (1, "[redacted]", True)

    shop.fab("down", "--yes").ok()
    assert (shop.list_containers(), shop.on(3, "docker volume ls -q")) == ({}, "shop_data\n")
    wait_for(lambda: all(map(is_monitor_healthy, bed.hosts)), 90, "healthy monitors")


@pytest.fixture
def moving_hosts(request, tmp_path):
    engine, like = request.param
    with create_project_bed(engine, tmp_path, like) as bed:
        yield bed


@pytest.mark.parametrize(
    ("moving_hosts", "backend"),
    [
        pytest.param((CURRENT, ("debian", "ubuntu", "rhel")), "swarm", id="ubuntu-rhel-swarm"),
        pytest.param(("26", ()), "swarm", id="26-swarm"),
        pytest.param((CURRENT, ()), "routed", id="28-routed", marks=pytest.mark.long),
    ],
    indirect=["moving_hosts"],
)
def test_running_project_is_adopted_and_moves_with_its_data(moving_hosts, backend):
    bed = moving_hosts
    blog, files = (
        Project(bed, "blog"),
        {"compose.yaml": BLOG, ".env": "A=1\n", "one.db": "", "www/index.html": "hi"},
    )
    blog.write(files)
    bed.machine("cp", "-r", str(blog.folder), f"/proc/{bed.hosts[1].pid}/root/root/")
    paths = "/www/row /anonymous/row /files/row /one.db"
    write, read = (
        f"docker exec blog-db-1 sh -c '{script}'"
        for script in (f"echo $0 | tee {paths}", f"cat {paths}; env | grep ^[AC]")
    )
    blog.on(
        2, f"cd /root/blog; docker compose up -d; {write} first; docker exec blog-web-1 touch /www/upload"
    )
    # Before 3.3.0, rsync can leave old bytes where a file's end has turned to zeros, as that of a .gz does.
    pack = f"seq {{}} | gzip > {BLOG_DATA}/numbers.gz; printf '{{}}' > {BLOG_DATA}/map"
    blog.on(2, pack.format(50_000, "AAAA"))
    blog.up(f"--backend={backend}", "--open-firewall").ok()
    assert blog.list_containers().keys() == {"db@2", "metrics@2", "web@2"}
    assert (
        blog.on(2, f"{read}; docker exec blog-web-1 ls /www; cat /root/blog/.env")
        == "first\n" * 4 + "A=1\nindex.html\nupload\nA=1\n"
    )

    away = blog.place(db=3, metrics=3)
    with blog.expect_restarts():
        assert "db and metrics need the same host" in blog.up(*blog.place(db=3)).said
        assert blog.up(*away).said.count("would stay behind") == 4
    assert (
        bed.broken_off(
            "comparing the copy",
            signal.SIGINT,
            *blog.command("up", "--yes", "--move-data", *away),
            inventory=None,
        ).status
        == 130
    )
    blog.up("--move-data", *away).ok()
    assert blog.list_containers().keys() == {"db@3", "metrics@3", "web@2"}
    assert blog.on(3, f"{read}; {write} second") == "first\n" * 4 + "A=1\nsecond\n"
    assert blog.on(3, "docker exec blog-metrics-1 cat /anonymous/row") == "second\n"
    assert blog.on(2, f"cat {BLOG_DATA}/row") == "first\n"

    blog.on(3, pack.format(40_000, r"AAA\0"))
    assert "copying again" not in blog.up("--move-data", *blog.place(db=2, metrics=2)).ok().err
    assert blog.on(2, f"{read}; cat /root/blog/files.before-*/row") == "second\n" * 4 + "A=1\nfirst\n"
    assert blog.on(2, f"zcat {BLOG_DATA}/numbers.gz | wc -l; cat {BLOG_DATA}/map") == "40000\nAAA\0"


@pytest.fixture
def current_hosts(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        yield bed


def test_hosts_of_a_swarm_that_never_had_the_project_do_not_start_it_a_second_time(current_hosts):
    solo = Project(current_hosts, "solo")
    solo.write({"compose.yaml": SERVER + "services: {db: {<<: *server, volumes: ['/mnt/db:/www']}}"})
    current_hosts.run("deploy-overlay", *solo.hosts, "--backend=swarm", "--yes").ok()
    a, b, c = (host.address for host in current_hosts.hosts)
    solo.type("up", "-H", c, "--yes", "--start-empty", "db").ok()
    assert "may have data on the fleet's other hosts" in solo.type("up", "-H", f"{a},{b}", "--yes").said
    solo.up().ok()
    assert list(solo.list_containers()) == ["db@3"]


def test_first_up_takes_images_from_the_archives_of_the_inventory(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        shop, wanted = Project(bed, "shop"), bed.wanted()
        services = "services: {web: {<<: *server, command: httpd -f}, app: {image: app, command: sleep 1d}}"
        shop.write({"compose.yaml": SERVER + services})
        shop.on(1, f"docker rmi {bed.image}")
        wanted["images"]["archives"]["app:latest"] = str(tmp_path / "app.tar")
        up = ("up", "--yes", "--inventory", str(bed.write("archives.yml", wanted)))
        refused = shop.type(*up)
        assert refused.status == 4
        assert "app.tar for app: no such file" in refused.said
        assert shop.on(1, "docker images -q") == ""
        extract_rootfs_tar(bed).rename(tmp_path / "app.tar")
        assert "next: " in shop.type(*up).ok().err
        assert set(shop.list_containers()) == {"web@1", "app@1"}


def load_clients(bed):
    for host in bed.hosts:
        assert host.run(("docker", "load"), stdin=clients.ensure_archive().read_bytes(), timeout=600).ok


LEDGER = f"""\
services:
  db:
    image: {clients.IMAGE}
    user: "65534"
    restart: always
    stop_signal: INT
    command: >
      sh -ec '[ -d /tmp/data ] || initdb --no-sync -U postgres /tmp/data;
      echo host all all all trust > /tmp/data/pg_hba.conf; exec postgres -D /tmp/data -h 0.0.0.0 -k ""'
    healthcheck: {{test: psql -h 127.0.0.1 -U postgres -l, interval: 1s, retries: 60}}
    volumes: ["data:/tmp"]
  client:
    image: {clients.IMAGE}
    environment: {{PGHOST: db, PGUSER: postgres, PGCONNECT_TIMEOUT: 2}}
    command: >
      sh -c 'psql -qc "create table t (n int)"; while sleep 0.05; do n=$$((n+1));
      timeout 5 psql -qc "insert into t values ($$n)" 2> /dev/null && echo $$n; done'
    depends_on: {{db: {{condition: service_healthy}}}}
volumes: {{data: }}
"""


@pytest.mark.long
def test_postgresql_keeps_every_row_when_its_move_is_interrupted_at_each_stage(current_hosts):
    ledger = Project(current_hosts, "ledger")
    ledger.write({"compose.yaml": LEDGER})
    load_clients(current_hosts)
    ledger.up("--backend=routed", *ledger.place(db=3)).ok()
    stages = (
        "record the placement",
        "stop db",
        "copy and verify",
        "comparing the copy",
        "remove db",
        "start db",
        "wait for db",
    )
    acknowledged = set()
    for turn, stage in enumerate(stages):
        words = ledger.command("up", "--yes", "--move-data", *ledger.place(db=2 + turn % 2))
        assert current_hosts.broken_off(
            stage, (signal.SIGINT, signal.SIGKILL)[turn % 2], *words, inventory=None
        ).status
        current_hosts.run(*words, "--wait-lock=60").ok()
        count = len(ledger.on(1, "docker logs ledger-client-1").split())
        wait_for(lambda: len(ledger.on(1, "docker logs ledger-client-1").split()) > count, 60, "more rows")  # noqa: B023
        acknowledged = set(ledger.on(1, "docker logs ledger-client-1").split())
        assert acknowledged <= set(
            ledger.on(1, "docker exec ledger-client-1 psql -Atc 'select n from t'").split()
        )
        assert ledger.list_containers().keys() == {"client@1", f"db@{2 + turn % 2}"}
    print(len(acknowledged), "rows")


REPLICAS = f"""\
services:
  api:
    image: {clients.IMAGE}
    stop_signal: TERM
    command: sh -c 'trap "sleep 3; exit" TERM; echo $V > /www/index.html; sleep 2; httpd -f -h /www & wait'
    healthcheck: {{test: wget -qO- 127.0.0.1, interval: 1s, retries: 30}}
  client:
    image: {clients.IMAGE}
    command: >
      sh -c 'while sleep 0.05; do for server in SERVERS; do
      timeout 2 wget -qO- $$server 2> /dev/null && continue 2; done; echo lost; done'
    depends_on: {{api: {{condition: service_healthy}}}}
"""


@pytest.mark.long
@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_replicas_are_updated_without_a_lost_request(current_hosts, backend):
    """A swarm gives out the address of a container that is still starting, so its client tries the next."""
    site = Project(current_hosts, "site")
    site.write(
        {
            "compose.yaml": REPLICAS.replace(
                "SERVERS", "api" if backend == "routed" else "$$(glibc-lookup api)"
            )
        }
    )
    load_clients(current_hosts)
    for version in "123":
        site.up(f"--backend={backend}", *site.place(api=23), environment={"V": version}).ok()
    answers = site.on(1, "docker logs site-client-1").split()
    print(len(answers), "requests,", answers.count("lost"), "lost")
    assert set(answers) == {"1", "2", "3"}


def read_until(descriptor, text):
    seen = b""
    while text not in seen:
        assert select.select([descriptor], [], [], 60)[0], seen
        seen += os.read(descriptor, 4096)


OFFER_COMPOSE = f"""\
mkdir -p /srv/debs/p/DEBIAN; cd /srv/debs; cp --parents {PLUGIN} p; dpkg --purge docker-compose
printf 'Package: docker-compose-v2\\nVersion: 2.40.3\\nArchitecture: all\\n' > p/DEBIAN/control
dpkg-deb -Znone --build p p.deb
{{ cat p/DEBIAN/control; stat -c 'Size: %s' p.deb; echo Filename: ./p.deb; }} > Packages
echo SHA256: $(sha256sum p.deb | cut -c -64) >> Packages
rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] file:/srv/debs ./' > /etc/apt/sources.list
"""
SMALL = (
    SERVER
    + """\
services:
  web: {<<: *server, command: "sh -c 'while sleep 1; do echo tick; done'", volumes: ["../shared:/www:ro"]}
  seed: {<<: *server, command: "true"}
networks: {default: {enable_ipv6: true}}
"""
)


@pytest.mark.long
def test_compose_is_installed_and_tasks_work_at_a_terminal_and_without_a_host(current_hosts):
    bed, small = current_hosts, Project(current_hosts, "small", "ops")
    small.write({"compose.yaml": SMALL, "../shared/a": "above"})
    small.on(2, OFFER_COMPOSE)
    assert "it has no `docker compose`" in small.fab("preflight").ok().out
    assert "--install-docker" in small.up(*small.place(web=23)).said
    assert "install Compose" in small.up(*small.place(web=23), "--install-docker", "--dry-run").ok().out
    small.on(1, "test ! -e /srv/overweave")
    assert "no other backend has the IPv6" in small.up(*small.place(web=23), "--install-docker").ok().err

    terminal, inner = pty.openpty()
    termios.tcsetwinsize(terminal, (31, 99))
    with bed.start(
        *small.command("exec", "web", "--", "sh"), program=OVERWEAVE, stdin=inner, stdout=inner
    ) as shell:
        read_until(terminal, b"# ")
        os.write(terminal, b"until stty size; do :; done; cat /www/a\n")
        read_until(terminal, b"31 99\r\nabove")
        os.write(terminal, b"exit 9\n")
        assert shell.wait(60) == 9
    os.close(terminal)
    os.close(inner)

    drill.power_off_hosts(bed.hosts[2:])
    listed = small.fab("ps", "web", "--json")
    assert (listed.status, [row["state"] for row in json.loads(listed.out)["containers"]]) == (
        3,
        ["running", "unknown"],
    )
    with bed.start(*small.command("logs", "-f", "-n", "0", "web"), program=OVERWEAVE) as logs:
        read_until(logs.stdout.fileno(), b"tick")
        logs.kill()
        assert f"{bed.hosts[2].address} was not asked" in logs.stderr.read()
    wait_for(lambda: not small.on(2, "pgrep docker-compose || :"), 30, "the end of the logs on the host")
    assert small.fab("down", "--yes").status == 3
    assert "small-web" not in small.on(2, "docker ps -a")


TANGLED = {
    "compose.yml": """\
include: [parts/cache.yml]
services:
  app:
    extends: {file: parts/base.yml, service: base}
    build: {context: ., args: [FLAVOUR]}
    env_file: [.env, conf/app.env]
    volumes: [".:/app", "~/home:/home"]
    depends_on: {cache: {condition: service_started, restart: true}}
  worker: {extends: {file: parts/base.yml, service: base}, image: tangled-app, pull_policy: never, scale: 2}
""",
    "compose.override.yml": "services: {app: {environment: [OVERRIDDEN=yes]}}",
    "parts/base.yml": "services: {base: {command: sleep 1d, stop_signal: KILL}}",
    "parts/cache.yml": SERVER + "services: {cache: {<<: *server, command: sleep 1d, configs: [c]}}\n"
    "configs: {c: {content: '${TEXT:-one}'}}",
    "Dockerfile": "FROM IMAGE\nARG FLAVOUR\nENV FLAVOUR=$FLAVOUR\nCOPY .env /\n",
    ".env": "FLAVOUR=mild\r\n",
    "conf/app.env": "COPY=$FLAVOUR\n",
}


@pytest.mark.long
def test_project_that_mounts_its_own_folder_moves_while_it_is_adopted(current_hosts):
    bed, project = current_hosts, Project(current_hosts, "tangled", "ops")
    project.write(TANGLED)
    bed.machine("cp", "-r", str(project.folder), f"/proc/{bed.hosts[0].pid}/root/root/")
    project.on(
        1,
        "export HOME=/root; cd ~/tangled; docker compose build; docker compose up -d; echo a | tee row "
        "~/home/row",
    )
    project.up("--backend=routed", "--move-data", *project.place(app=2, worker=3)).ok()
    show = "docker exec tangled-app-1 sh -c 'cat /app/row /home/row /.env; echo $OVERRIDDEN $COPY'"
    assert project.on(2, show).split() == ["a", "a", "FLAVOUR=mild", "yes", "mild"]
    assert project.on(3, "docker compose ps -q | wc -l") == "2\n"
    assert json.loads(project.up("--json").ok().out)["stages"] == []
    with project.expect_restarts("cache@1", "app@2"):
        project.up(environment={"TEXT": "two"}).ok()
    assert project.on(1, "docker exec tangled-cache-1 cat /c") == "two"
    project.write({"conf/new": "unused by the image"})
    with project.expect_restarts("app@2"):
        project.up(environment={"TEXT": "two"}).ok()
    assert "this data stays" in project.fab("down", "--yes", "--volumes").ok().err
    assert project.on(2, "cat row ~ops/home/row") == "a\na\n"
