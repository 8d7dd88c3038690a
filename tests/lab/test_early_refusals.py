"""A run that would start a service without its data or its settings is refused before anything stops."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

pytestmark = pytest.mark.lab

EMPTY_DUMP = """\
--
-- PostgreSQL database dump
--
CREATE TABLE public.orders (n integer);
--
-- PostgreSQL database dump complete
--
"""


class Shop(Project):
    """One service on the first host."""

    def define(self, settings):
        self.write({"compose.yaml": f"{SERVER}services: {{app: {{<<: *server, {settings}}}}}\n"})

    def begin(self, settings):
        self.define(settings)
        self.up(*self.place(app=1), "--start-empty=app").ok()
        return self

    def refuse(self, reason, *words):
        with self.expect_restarts():
            ran = self.up(*words)
        assert (ran.status in (2, 4), reason in " ".join(ran.said.split())) == (True, True), ran


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("refusals")) as bed:
        yield bed


def test_env_file_in_utf16_and_a_file_that_one_host_lacks_are_refused(hosts):
    shop = Shop(hosts, "files").begin("command: sleep 1d")
    shop.define("command: sleep 1d, env_file: app.env")
    (shop.folder / "app.env").write_bytes("MODE=live\r\n".encode("utf-16"))
    shop.refuse("UTF-16")

    shop = Shop(hosts, "zones")
    shop.on(1, "echo UTC > /root/zone")
    shop.define("command: sleep 1d, volumes: ['/root/zone:/etc/timezone:ro']")
    shop.refuse("mounts the file /root/zone", *shop.place(app=12))
    assert not shop.on(2, "ls -d /root/zone 2> /dev/null || :")


def test_written_files_are_neither_left_behind_nor_pruned_without_the_users_word(hosts):
    shop = Shop(hosts, "notes").begin("command: sleep 1d")
    shop.on(1, "docker exec notes-app-1 sh -c 'mkdir /app; echo only copy > /app/notes.sqlite'")
    shop.refuse("/app/notes.sqlite", *shop.place(app=2))

    shop.up(*shop.place(app=2), "--start-empty=app").ok()
    shop.fab("data", "--prune", "--yes")
    assert shop.on(1, "grep -rlx 'only copy' /var/lib/docker/volumes").strip()


def test_image_that_keeps_its_data_elsewhere_and_a_backup_without_rows_are_refused(hosts):
    for tag, folder in (("17", "/var/lib/pg/data"), ("18", "/var/lib/pg")):
        commit = f"docker commit -c 'VOLUME {folder}' $id pg:{tag}"
        hosts.do("host1", f"id=$(docker create {hosts.image} sh); {commit}; docker rm $id")
    settings = "command: sleep 1d, pull_policy: never, volumes: ['./data:/var/lib/pg/data'], image: 'pg:{}'"
    shop = Shop(hosts, "pg").begin(settings.format(17))
    shop.on(1, "docker exec pg-app-1 sh -c 'echo 17 > /var/lib/pg/data/PG_VERSION'")
    shop.define(settings.format(18))
    shop.refuse("keeps its data at /var/lib/pg, where it would start empty")

    shop.write({"dump.sql": EMPTY_DUMP})
    lost, spare = (str(host.address) for host in hosts.hosts[:2])
    words = lost, "app", spare, "dump.sql", "--restore=psql -v ON_ERROR_STOP=1", "--yes"
    with shop.expect_restarts():
        ran = shop.type("runbook.fail-over", *words, *shop.hosts)
    assert (ran.status != 0, "no row" in " ".join(ran.said.split())) == (True, True), ran


def test_run_log_has_no_secret_of_the_command_line(hosts, tmp_path):
    shop, state = Shop(hosts, "logs").begin("command: sleep 1d"), {"XDG_STATE_HOME": str(tmp_path)}
    for task in ("exec", "run"):
        words = task, "-e", "TOKEN=sesame-1", "app", "sh", "-c", "test $TOKEN = sesame-2"
        assert shop.type(*shop.hosts, *words, environment=state).status == 1
    logs = [path.read_text() for path in tmp_path.rglob("*.log")]
    assert [("TOKEN" in log, "sesame" in log) for log in logs] == [(True, False)] * 2
