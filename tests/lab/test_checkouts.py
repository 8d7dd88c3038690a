"""One project, deployed from the checkouts of several machines."""

from __future__ import annotations

import json
import os
import shlex

import pytest
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_released import extract_release
from tests.lab.test_up import load_clients
from tests.lab.test_up_data import ENTRY, IMAGE, PGDATA
from tests.unit.projects.checkouts import LAPTOP, MAC, RUNNERS, check_out

pytestmark = pytest.mark.lab

COMPOSE = f"""\
name: NAME
services:
  db:
    image: {IMAGE}
    stop_signal: INT
    healthcheck: {{test: psql -h 127.0.0.1 -U postgres -l, interval: 1s, retries: 60}}
    volumes: ["data:{PGDATA}", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
    env_file: db.env
  api:
    build: api
    user: "1000"
    command: sleep 1d
    stop_signal: KILL
    volumes: ["./uploads:/uploads", "./www:/www:ro"]
    secrets: [key]
    configs: [site]
volumes: {{data: }}
secrets: {{key: {{file: key}}}}
configs: {{site: {{file: site}}}}
"""
PLAIN = ("init.sql", "key", "site", "www/page", "uploads/.keep", "api/code")


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("checkouts")) as bed:
        load_clients(bed)
        create = f"docker create {clients.IMAGE} sh -ec {shlex.quote(ENTRY)}"
        bed.do("host3", f"id=$({create}); docker commit $id {IMAGE}; docker rm $id")
        yield bed


@pytest.fixture(autouse=True)
def remove_projects(hosts):
    """An earlier version refuses hosts that have a record of this one."""
    yield
    for host in hosts.hosts:
        hosts.do(host.name, "docker ps -aqf label=com.docker.compose.project | xargs -r docker rm -f")
        hosts.do(host.name, "rm -rf /srv/overweave")


class Shop(Project):
    def check_out(self, machine, dockerfile="Dockerfile"):
        files = dict.fromkeys(PLAIN, "select 1;\n") | {
            "compose.yaml": COMPOSE.replace("NAME", self.name),
            "db.env": "TZ=UTC\n",
            f"api/{dockerfile}": f"FROM {self.bed.image}\nCOPY . /app\n",
        }
        return check_out(self.folder, machine, files, ["api", "www", "uploads"])

    def deploy(self, folder, *words, **more):
        return self.bed.run("up", *self.hosts, "--compose", str(folder), "--yes", *words, **more).ok()

    def list_outcomes(self, folder):
        return json.loads(self.deploy(folder, "--json").out)["outcomes"][self.name]

    def list_allowed(self):
        tests = {"secret": "cat /run/secrets/key", "code": "cat /app/code", "upload": "touch /uploads/new"}
        script = "; ".join(f"{test} > /dev/null 2>&1 && echo {name}" for name, test in tests.items())
        return self.on(1, f"docker compose exec -T api sh -c '{script}; :'").split()


def test_project_of_an_earlier_version_is_neither_restarted_nor_built(hosts, tmp_path):
    blog = Shop(hosts, "blog")
    (laptop := blog.check_out(LAPTOP)).joinpath("api/code").chmod(0o600)
    blog.deploy(laptop, "--backend=routed", *blog.place(api=1, db=3), **extract_release("3113de0b", tmp_path))
    with blog.expect_restarts():
        assert blog.list_outcomes(laptop).keys() == {"unchanged"}
        assert not json.loads(blog.deploy(laptop, "--json").out)["changed"]

    (laptop / "api/code").chmod(0o644)
    with blog.expect_restarts("api@1"):
        blog.deploy(laptop)
    assert "code" in blog.list_allowed()


def test_checkouts_restart_nothing_and_corrections_arrive(hosts):
    shop = Shop(hosts, "shop")
    mac = shop.check_out(MAC, "dockerfile")
    for path in ("key", "api/code"):
        (mac / path).chmod(0o600)
    shop.deploy(mac, "--backend=routed", *shop.place(api=1, db=3))
    assert shop.list_allowed() == []

    os.chown(mac / "uploads", 1000, -1)
    with shop.expect_restarts("api@1"):
        shop.deploy(mac)
    assert shop.list_allowed() == ["upload"]
    for path in ("key", "api/code"):
        (mac / path).chmod(0o644)
    with shop.expect_restarts("api@1"):
        shop.deploy(mac)
    assert shop.list_allowed() == ["secret", "code", "upload"]

    with shop.expect_restarts():
        for machine in (LAPTOP, *RUNNERS):
            folder = shop.check_out(machine, "dockerfile")
            assert not json.loads(shop.deploy(folder, "--json").out)["changed"], machine
        # This builds in any case, and the builder's cache must give the same image.
        compose = folder / "compose.yaml"
        compose.write_text(
            compose.read_text().replace("build: api", "build: {context: api, network: default}")
        )
        assert "api" in shop.list_outcomes(folder)["built"]
