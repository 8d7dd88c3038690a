"""Updates without downtime, releases that fail, rollbacks, and Compose's daily commands."""

from __future__ import annotations

import json
import signal
import subprocess

import pytest
from benchmarks.site import BROKEN, count_answers, start_clients, write_site
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.test_released import extract_release
from tests.lab.traefik import ensure_traefik

from overweave.lab.program_image import create_program_image
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab


def list_releases(project):
    (found,) = json.loads(project.fab("releases", "--json").ok().out)["projects"]
    return found["current"], {release["number"]: release["changes"] for release in found["releases"]}


def roll_back(project, *words):
    """Run it where the project's files are not."""
    return project.bed.run("rollback", *project.hosts, "--yes", "--project", project.name, *words)


@pytest.mark.parametrize(("backend", "replicas", "hosts"), [("routed", 1, 2), ("swarm", 2, 23)])
def test_update_broken_release_and_rollback_lose_no_request(tmp_path, backend, replicas, hosts):
    with create_project_bed(CURRENT, tmp_path) as bed:
        site, edge = Project(bed, "site"), bed.hosts[0]
        create_program_image(edge, ensure_traefik(3), bed.image, "traefik")
        write_site(site.folder, bed.image, "one", {"replicas": replicas})
        site.up(f"--backend={backend}", "--fleet-socket=proxy", *site.place(web=hosts)).ok()
        start_clients(edge)
        with count_answers(edge) as counts:
            write_site(site.folder, bed.image, "two", {"replicas": replicas})
            assert "updated without downtime: web" in site.up().ok().out
            write_site(site.folder, bed.image, BROKEN, {"replicas": replicas})
            with site.expect_restarts():
                said = site.up().said
                site.on(2, "docker compose up -d")
            assert "this release is broken" in said
            assert "site is back at release 2" in said
            assert list_releases(site) == (2, {1: {"proxy": "new", "web": "new"}, 2: {"web": "image"}})
            assert "undoes no migration" in roll_back(site).ok().out
        assert {way: {*answers} for way, answers in counts.items()} == {way: {"one", "two"} for way in counts}
        assert (
            site.on(2, "docker compose exec -T web cat /www/index.html; docker images -qf dangling=true")
            == "one"
        )
        assert list_releases(site)[0] == 1


@pytest.fixture(scope="module", params=["26", CURRENT])
def hosts(request, tmp_path_factory):
    """Docker 26 comes with Compose 2.26."""
    with create_project_bed(request.param, tmp_path_factory.mktemp("releases")) as bed:
        bed.run(
            "deploy-overlay", "-H", ",".join(str(h.address) for h in bed.hosts), "--backend=routed", "--yes"
        ).ok()
        yield bed


SHOP = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"], environment: {V: "${DB}", PASSWORD: "${PASSWORD:?}"}}
  migrate:
    <<: *server
    command: sh -c 'date +%s%N >> /tmp/runs'
    depends_on: [db]
  web:
    build: web
    command: sh /start
    stop_signal: KILL
    ports: ["8090:80"]
    env_file: web.env
    volumes: ["./start:/start:ro"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker: {<<: *server, command: sleep 1d, scale: 2, environment: {V: "${WORKER}"}}
volumes: {data: }
"""
)
SHOP_FILES = {
    "compose.yaml": SHOP,
    ".env": "DB=1\nWORKER=1\nPASSWORD='pa$s word'\n",
    "web.env": "V=1\n",
    "start": "exec httpd -f -h /app\n",
    "web/Dockerfile": "FROM IMAGE\nCOPY index.html /app/\n",
    "web/index.html": "1",
}


def read_variable(project, number, service, name="V"):
    return project.on(number, f"docker compose exec -T {service} env | sed -n s/^{name}=//p").strip()


def test_services_that_stop_first_are_restored_also_with_data(hosts):
    shop = Project(hosts, "shop")
    shop.write(SHOP_FILES)
    subprocess.run(
        "git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm a",
        shell=True,
        cwd=shop.folder,
        check=True,
    )
    shop.up(*shop.place(worker=2)).ok()

    shop.write(
        {"start": "echo no such table; exit 4", "web/index.html": "2", ".env": "DB=2\nWORKER=2\nPASSWORD=b\n"}
    )
    failed = shop.up()
    assert (
        "stopped first: db (it has data and has no health check), web (it publishes a fixed port and "
        "has no health check)"
    ) in " ".join(failed.out.split())
    assert "no such table" in failed.said
    assert "shop is back at release 1" in failed.said
    assert "PASSWORD has its former value again" in failed.said
    assert [read_variable(shop, 1, "db"), read_variable(shop, 2, "worker")] == ["1", "1"]
    before = shop.list_containers()
    shop.on(1, "docker compose up -d db; docker compose up -d --no-deps --no-recreate web")
    assert shop.list_containers()["db@1"] == before["db@1"]
    assert shop.on(1, "curl -s 127.0.0.1:8090") == "1"
    assert read_variable(shop, 1, "db", "PASSWORD") == "pa$s word"

    for version in "234":
        shop.write(SHOP_FILES | {"web/index.html": version, "web.env": f"V={version}\n"})
        shop.up().ok()
    assert [*list_releases(shop)[1]] == [2, 3, 4]
    assert "-dirty" in shop.fab("releases").ok().out
    built = "docker images -aq -f label=com.docker.compose.project=shop | sort -u | wc -l"
    assert shop.on(1, built) == "3\n"

    shop.write({".env": "DB=1\nWORKER=5\nPASSWORD='pa$s word'\n"})
    shop.up().ok()
    with shop.expect_restarts("web@1"):
        roll_back(shop, "web").ok()
    assert [shop.on(1, "curl -s 127.0.0.1:8090"), read_variable(shop, 1, "web")] == ["3", "3"]
    assert read_variable(shop, 2, "worker") == "5"
    assert "has no earlier version of web" in roll_back(shop, "web").said
    shop.up().ok()
    assert shop.on(1, "curl -s 127.0.0.1:8090") == "4"
    assert not json.loads(shop.up("--json").ok().out)["changed"]

    shop.fab("down", "--volumes", "--yes").ok()
    assert (
        shop.on(
            1, f"docker images -q 0.invalid/overweave-releases:shop.*; docker images -q {hosts.image} | wc -l"
        )
        == "1\n"
    )


DAILY = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"], environment: [V]}
  cache: {<<: *server, command: sleep 1d}
  web:
    <<: *server
    command: sleep 1d
    environment: [V]
    depends_on: {cache: {condition: service_started, restart: true}}
  tool: {<<: *server, command: sleep 1d, profiles: [tools]}
volumes: {data: }
"""
)


def test_daily_commands_reach_the_right_hosts(hosts):
    app = Project(hosts, "daily", "ops")
    app.write({"compose.yaml": DAILY, "in/a": "copied"})
    app.up(*app.place(web=12, cache=3), environment={"V": "1"}).ok()
    app.fab("stop", "db").ok()
    with app.expect_restarts("web@1", "web@2"):
        app.up("web", environment={"V": "2"}).ok()
    assert app.on(1, "docker compose ps --services; docker compose config db | grep V:").split() == [
        "web",
        "V:",
        '"1"',
    ]
    app.fab("start", "db").ok()
    assert read_variable(app, 1, "db") == "1"
    with app.expect_restarts("cache@3", "web@1", "web@2"):
        app.fab("restart", "cache").ok()
    with app.expect_restarts("web@1", "web@2"):
        app.up("web", "--force-recreate", environment={"V": "2"}).ok()
    with app.expect_restarts("tool@1"):
        app.up("tool").ok()

    with (app.folder / "in/a").open() as text:
        ran = app.type(
            "run", *app.hosts, "--rm", "-e", "A=b", "web", "sh", "-c", 'cat; echo "$A$V"; exit 7', stdin=text
        )
    assert (ran.status, ran.out) == (7, "copiedb2\n"), ran
    assert app.on(1, "docker ps -aqf label=com.docker.compose.oneoff=True") == ""

    app.type("cp", *app.hosts, "in", "web:/new").ok()
    app.type("cp", *app.hosts, "in/.", "web:/tmp").ok()
    assert app.on(2, "docker compose exec -T web cat /new/a /tmp/a") == "copiedcopied"
    for source, target, path in (
        ("/new", "out", "out/a"),
        ("/new", "out", "out/new/a"),
        ("/new/.", "all", "all/a"),
        ("/new/a", "b", "b"),
    ):
        app.type("cp", *app.hosts, f"web:{source}", target).ok()
        assert (app.folder / path).read_text() == "copied"


GATED = (
    SERVER
    + """\
services:
  web:
    <<: *server
    restart: always
    command: sh -c 'echo $V > /tmp/index.html; until [ -e /gate/$V ]; do sleep 0.1; done; httpd -fh /tmp'
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, retries: 300}
    environment: [V]
    volumes: ["/srv/gate:/gate:ro"]
    deploy: {update_config: {failure_action: "${ACTION:-rollback}"}}
  client: {<<: *server, command: sleep 1d, restart: always}
"""
)
KILL_PROGRAM = "pkill -KILL -f '[p]ython.* -I -S -c import _signal'"


@pytest.mark.long
def test_update_that_is_cut_off_at_any_phase_leaves_a_generation_that_serves(hosts):
    site = Project(hosts, "gated")
    site.write({"compose.yaml": GATED})

    def open_gate(version):
        for number in (2, 3):
            site.on(number, f"mkdir -p /srv/gate; touch /srv/gate/{version}")

    def count_containers():
        return int(site.on(2, "docker ps -qf name=gated-web | wc -l"))

    def ask_site():
        return site.on(1, "docker exec gated-client-1 wget -qT 3 -O- web || :").strip()

    def start_update(version):
        words = site.command("up", "--yes", "--drain=600")
        process = hosts.start(*words, environment={"V": version})
        wait_for(lambda: count_containers() == 2, 90, "the new container")
        return process

    def assert_half_done_and_served(*versions):
        wait_for(lambda: ask_site() in versions, 90, "an answer")
        wait_for(lambda: "half done" in site.fab("check", "--wait-lock=60").out, 90, "check's report")

    open_gate(1)
    site.up(*site.place(web=23), environment={"V": "1"}).ok()

    # Before any container, and between two hosts.
    open_gate(2)
    for line, number in (("copy the Compose", signal.SIGKILL), ("wait for web", signal.SIGINT)):
        words = site.command("up", "--yes", "--wait-lock=60", "--drain=1")
        assert hosts.broken_off(line, number, *words, inventory=None, environment={"V": "2"}).status
        assert_half_done_and_served("1", "2")
    roll_back(site, "--drain=1").ok()
    assert {read_variable(site, number, "web") for number in (2, 3)} == {"1"}

    # The power fails while the new container starts.
    with start_update("3") as process:
        drill.power_off_hosts(hosts.hosts[1:2])
        process.kill()
    drill.power_on_hosts(hosts.hosts[1:2])
    assert_half_done_and_served("1")
    roll_back(site, "--drain=1").ok()
    assert count_containers() == 1

    # The host's program is killed while the old container drains.
    with start_update("4") as process:
        open_gate(4)
        wait_for(lambda: ask_site() == "4", 60, "the switch")
        site.on(2, KILL_PROGRAM)
        assert process.wait(120)
    assert_half_done_and_served("1", "4")
    site.up("--drain=1", environment={"V": "4"}).ok()
    assert (count_containers(), {read_variable(site, number, "web") for number in (2, 3)}) == (1, {"4"})

    # The operator wants to look at a failure.
    said = site.up("--timeout=2", environment={"V": "5", "ACTION": "pause"}).said
    assert "failure_action: pause" in said
    assert_half_done_and_served("4")


def test_first_update_of_a_project_of_the_release_can_be_rolled_back(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Project(bed, "shop")
        shop.write(SHOP_FILES)
        shop.up(*shop.place(web=2), **extract_release("91e414cd", tmp_path)).ok()
        with shop.expect_restarts():
            shop.up().ok()
        shop.write({"web/index.html": "2", "web.env": "V=2\n", "start": "true; exec httpd -f -h /app\n"})
        shop.up().ok()
        assert list_releases(shop)[1][2] == {"web": "image, settings, files"}
        with shop.expect_restarts("web@2"):
            roll_back(shop).ok()
        assert [shop.on(2, "curl -s 127.0.0.1:8090; cat start"), read_variable(shop, 2, "web")] == [
            f"1{SHOP_FILES['start']}",
            "1",
        ]


BLOG_FILES = {
    "compose.yaml": """\
services:
  web:
    build: .
    container_name: web
    restart: unless-stopped
    ports: ["80:80"]
    environment: [PASSWORD]
    volumes: ["uploads:/uploads"]
volumes: {uploads: }
""",
    "Dockerfile": 'FROM IMAGE\nCOPY start /\nSTOPSIGNAL KILL\nCMD ["sh", "/start"]\n',
}
SERVE = "exec httpd -f -h /uploads"


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_service_with_uploads_goes_back_unless_it_has_changed_one(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        (blog := Project(bed, "blog")).write(BLOG_FILES)

        def release(script, password="old"):
            blog.write(
                {"start": f"echo ok > /uploads/index.html\n{script}\n", ".env": f"PASSWORD={password}\n"}
            )
            return blog.up(f"--backend={backend}", *blog.place(web=1))

        def describe():
            return blog.on(1, "docker exec web sh -c 'tail -1 /start; echo $PASSWORD'").splitlines()

        release(f"{SERVE} # 1").ok()
        blog.on(1, "docker exec web sh -c 'echo one > /uploads/photo'")

        assert "blog is back at release 1" in (failed := release("touch /uploads/new; exit 3")).said, failed
        assert describe() == [f"{SERVE} # 1", "old"]

        # It loses a lock once.
        said = release(f"[ -e /lost ] || {{ touch /lost; exit 1; }}\n{SERVE} # 2", "new").ok().said
        assert describe() == [f"{SERVE} # 2", "new"], said

        blog.fab("rollback", "--keep-settings", "--yes").ok()
        assert describe() == [f"{SERVE} # 1", "new"]

        said = release("rm -f /uploads/photo; exit 3", "new").said
        assert "blog is still broken: web stays at the new version, because /uploads/photo has been" in said
        assert "is back at" not in said
        blog.fab("rollback", "--yes").ok()
        assert describe() == [f"{SERVE} # 1", "new"]
