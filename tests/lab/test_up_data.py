"""`up` and `data` with the data of a real PostgreSQL, and with projects that a release has started."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess
from pathlib import Path

import pytest
from tests.lab import drill
from tests.lab.bed import CHECKOUT, OVERWEAVE
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.test_released import extract_release
from tests.lab.test_up import load_clients

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PAGE = (CHECKOUT / "docs/fail-over.md").read_text()
IMAGE, PGDATA = "postgres:17-alpine", "/var/lib/postgresql/data"
ENTRY = f"""\
mkdir -p /var/run/postgresql; chown -R nobody {PGDATA} /var/run/postgresql; chmod 700 {PGDATA}
as_nobody="start-stop-daemon -S -c nobody -x {clients.POSTGRESQL}/bin"
[ -e {PGDATA}/PG_VERSION ] || $as_nobody/initdb -- --no-sync -U postgres {PGDATA}
exec $as_nobody/postgres -- -D {PGDATA} -F
"""
"""Like the official image, it initializes an empty folder."""
DATABASE = f"""\
services:
  db:
    image: {IMAGE}
    restart: always
    stop_signal: INT
    healthcheck: {{test: psql -h 127.0.0.1 -U postgres -l, interval: 1s, retries: 60}}
    volumes: ["SOURCE:{PGDATA}"]
volumes: {{data: }}
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    """Each host has its own build of the database's image, as if they had pulled its tag at different
    times."""
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("data")) as bed:
        load_clients(bed)
        for host in bed.hosts:
            create = f"docker create -e BUILD={host.name} {clients.IMAGE} sh -ec {shlex.quote(ENTRY)}"
            bed.do(host.name, f"id=$({create}); docker commit $id {IMAGE}; docker rm $id")
        yield bed


@pytest.fixture
def create_project(hosts):
    """Return a function that writes a project. Its containers and records go at the end of the test."""
    names = []

    def create(name, files):
        names.append(name)
        (project := Project(hosts, name)).write(files)
        return project

    yield create
    for name in names:
        hosts.run("down", *Project(hosts, name).hosts, "--project", name, "--yes", "--volumes").ok()
    for host in hosts.hosts:
        hosts.do(host.name, "rm -rf /srv/overweave /mnt/*")


def start_database(create_project, name, source="data", more=""):
    text = DATABASE.replace("SOURCE", source).replace("    restart", f"{more}    restart")
    project = create_project(name, {"compose.yaml": text})
    project.up("--backend=routed", *project.place(db=3)).ok()
    ask(project, 3, "create table t as select 42")
    return project


def ask(project, number, query="select * from t"):
    return project.on(number, f"docker exec {project.name}-db-1 psql -U postgres -Atc '{query}'").strip()


def list_states(project, *words):
    rows = json.loads(project.fab("data", *words, "--json").ok().out)["data"]
    return sorted((int(row["host"][-1]), row["state"]) for row in rows)


def run_shell(project, command):
    """Type a command in the project's folder."""
    command = re.sub(r"^(overweave|fab)\b", str(OVERWEAVE), command)
    return project.bed.run("-c", command, program=Path("/bin/sh"), cwd=project.folder)


@pytest.mark.parametrize("names_lost_host", [True, False], ids=["as written", "without the lost host"])
def test_backup_is_restored_onto_another_host_as_the_manual_says(hosts, create_project, names_lost_host):
    shop = start_database(create_project, "shop")
    refused = shop.up(*shop.place(db=23))
    assert (refused.status, "would serve a separate copy" in refused.said) == (4, True)

    section = PAGE.partition("## Without a dump")[2].partition("\n#")[0]
    backup, unpack, up = re.findall(r"(?m)^    (.*)", section)
    if not names_lost_host:
        up = up.replace(",db1 --skip-unreachable", "")
    run_shell(shop, backup.replace("exec", f"exec {shlex.join(shop.hosts)}")).ok()
    shop.on(3, "sync")
    drill.power_off_hosts(hosts.hosts[2:])
    try:
        web1, db2, db1 = (f"root@{host.address}" for host in hosts.hosts)
        ssh = f"ssh -i {hosts.wanted()['ssh']['key']} -o UserKnownHostsFile={hosts.lab.known_hosts}"
        subprocess.run(unpack.replace("ssh db2", f"{ssh} {db2}"), shell=True, cwd=shop.folder, check=True)
        ran = run_shell(shop, up.replace("web1", web1).replace("db2", db2).replace("db1", db1)).ok()
        assert ("is removed from the networks as dead" in ran.out + ran.err) == names_lost_host
        assert ask(shop, 2) == "42"
    finally:
        drill.power_on_hosts(hosts.hosts[2:])
    wait_for(lambda: hosts.hosts[2].run(("docker", "exec", "shop-db-1", "true")).ok, 120, "the old database")
    if names_lost_host:
        hosts.run("add-host", db1, *shop.hosts, "--yes").ok()
    shop.up().ok()
    assert (list(shop.list_containers()), list_states(shop)) == (
        ["db@2"],
        [(2, "in use"), (3, "only copy")],
    )
    kept = shop.fab("data", "--prune", "--yes").ok()
    assert list_states(shop) == [(2, "in use"), (3, "only copy")], "it was never copied"
    shop.fab("data", *re.search("`(--prune [^`]*)`", kept.out)[1].split(), "--yes").ok()
    assert (shop.on(3, "docker volume ls -q"), ask(shop, 2)) == ("", "42")
    shop.on(2, "docker compose down; docker volume rm shop_data")


def test_database_that_was_moved_by_hand_after_ctrl_c_is_kept(hosts, create_project):
    ledger = start_database(create_project, "ledger", "/mnt/pg")
    words = ledger.command("up", "--yes", "--move-data", *ledger.place(db=2))
    interrupted = hosts.broken_off("copy and verify", signal.SIGINT, *words, inventory=None)
    is_back = f"running again on {hosts.hosts[2].address}" in interrupted.err
    assert (interrupted.status, is_back, ask(ledger, 3)) == (130, True, "42"), interrupted

    hosts.broken_off("copy and verify", signal.SIGKILL, *words, inventory=None)
    wait_for(
        lambda: not ledger.on(3, "ls /var/lib/overweave/undo 2> /dev/null || :"), 60, "the host's own undo"
    )
    ledger.on(3, "docker stop ledger-db-1")
    assert "its move is unfinished" in ledger.fab("check").out
    source, target = (f"/proc/{host.pid}/root/mnt/pg" for host in hosts.hosts[:0:-1])
    hosts.machine("sh", "-ec", f"mkdir -p {target}; cp -a {source}/. {target}; rm -r {source}/*")
    refused = ledger.up(*ledger.place(db=2), "--wait-lock=60")
    assert (refused.status, "`--use-data db`" in refused.said) == (4, True), refused
    ledger.up(*ledger.place(db=2), "--use-data", "db").ok()
    assert ask(ledger, 2) == "42"


def test_adopted_files_that_equal_the_checkout_stay_the_hosts(hosts, create_project):
    services = 'services: {app: {<<: *server, volumes: ["./www:/www", "./uploads:/uploads", "./db:/db"]}}'
    files = {"www/index.html": "old", "uploads/photo": "cat", "db/app.sqlite": "rows"}
    site = create_project("site", {"compose.yaml": SERVER + services, **files})
    hosts.machine("cp", "-r", str(site.folder), f"/proc/{hosts.hosts[1].pid}/root/mnt/")
    site.on(2, "cd /mnt/site; docker compose up -d")
    site.up("--backend=routed").ok()
    (site.folder / "uploads/photo").unlink()
    site.write({"db/app.sqlite": "test", "www/index.html": "new"})
    planned = site.up("--dry-run", "--verbose").ok().out
    assert re.findall(r"(?m)^(\w[\w ]+) on [\d.]+: (\S+)$", planned) == [
        ("differs", "db/app.sqlite"),
        ("left over", "uploads/photo"),
        ("replaced", "www/index.html"),
    ]
    site.up().ok()
    read = "docker exec site-app-1 cat /www/index.html /uploads/photo /db/app.sqlite"
    assert site.on(2, f"{read}; cat /mnt/site/www.before-*/*") == "newcatrowsold"
    site.up("--replace-files", "db/app.sqlite", "--delete-files", "uploads").ok()
    assert site.on(2, "cd /mnt/site; cat db/* db.before-*/* uploads.before-*/*; ls uploads") == "testrowscat"


RELEASED = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www", /anonymous, "/mnt/logs:/logs"]}
  cache: {<<: *server, volumes: ["cache:/www"], environment: {SIZE: "${SIZE:-1}"}}
  web: {<<: *server, volumes: ["./www:/www"]}
volumes: {data: , cache: }
"""
)


def test_project_of_the_release_is_taken_over_with_nothing_recreated(create_project, tmp_path):
    former = extract_release("91e414cd", tmp_path)
    blog = create_project("blog", {"compose.yaml": RELEASED, "www/index.html": "old"})
    blog.up("--backend=routed", *blog.place(db=1, cache=23), **former).ok()
    blog.on(1, "docker exec blog-db-1 touch /www/row /anonymous/row")
    blog.up("--move-data", *blog.place(db=3, web=2), **former).ok()
    for number in (2, 3):
        blog.on(number, "docker exec blog-cache-1 touch /www/entry")
    with blog.expect_restarts():
        blog.up().ok()
        assert not json.loads(blog.up("--json").ok().out)["changed"]
    assert list_states(blog, "db") == [(1, "only copy"), *[(3, "in use")] * 3]

    blog.write({"www/index.html": "new"})
    assert "variables that change in blog: SIZE\n" in blog.up(environment={"SIZE": "2"}).ok().out
    assert blog.on(2, "docker exec blog-web-1 cat /www/index.html") == "new"


def test_move_is_refused_for_a_taken_port_and_keeps_the_image(hosts, create_project):
    books = start_database(create_project, "books", more='    ports: ["5432:5432"]\n')
    move = ("--move-data", "db", *books.place(db=2))
    for holder, start, stop in (
        (
            "the container other",
            f"docker run -d --name other -p 5432:80 {clients.IMAGE}",
            "docker rm -f other",
        ),
        ("the program python3", "systemd-run -u other python3 -m http.server 5432", "systemctl stop other"),
    ):
        books.on(2, f"{start}; until ss -tln | grep -q :5432; do sleep 0.1; done")
        with books.expect_restarts():
            assert f"port 5432/tcp here: {holder}" in books.up(*move).said
        books.on(2, stop)
    books.up(*move).ok()
    assert not json.loads(books.up("--json").ok().out)["changed"]
    builds = f"(docker exec books-db-1 env; docker run --rm {IMAGE} env) | sed -n s/^BUILD=//p"
    assert (ask(books, 2), books.on(2, builds)) == ("42", "host3\nhost2\n")


def test_anonymous_volume_outlasts_down_and_moves_into_a_named_one(create_project):
    text = DATABASE.replace("SOURCE:", "")
    notes = create_project("notes", {"compose.yaml": text})
    notes.up("--backend=routed", *notes.place(db=3)).ok()
    ask(notes, 3, "create table t as select 42")
    notes.fab("down", "--yes").ok()
    notes.up().ok()
    assert ask(notes, 3) == "42"

    notes.write({"compose.yaml": DATABASE.replace("SOURCE", "data")})
    assert "would start on the volume notes_data" in notes.up().said
    notes.up("--move-data", "db").ok()
    assert (ask(notes, 3), list_states(notes)) == ("42", [(3, "in use"), (3, "left behind")])
    assert "warn" not in notes.on(3, "docker compose up -d 2>&1").lower()

    notes.on(3, "docker compose down --volumes")
    assert "was in use on" in notes.up().said
    notes.up("--start-empty", "db").ok()


def test_saved_inventory_pins_the_name_and_a_clone_is_recognized(hosts, create_project):
    app = start_database(create_project, "app")
    app.type("up", *app.hosts, "--save-inventory").ok()
    clone = Project(hosts, "clone")
    hosts.machine("cp", "-r", str(app.folder), str(clone.folder))
    with app.expect_restarts():
        assert re.search(
            rf"app was last deployed on .* from {app.folder}\n",
            clone.type("up").ok().out.replace("\n/", " /"),
        )
        assert "`--project app`" in clone.up().said
