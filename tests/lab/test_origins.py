"""A developer's override stays off the hosts, and production's stays on them, whoever deploys."""

from __future__ import annotations

import re
import shlex
import shutil

import pytest
from tests.kernel.project_fleet.clones import clone_project, commit_files
from tests.lab.marks import CURRENT
from tests.lab.projects import OVERWEAVE, Project, create_project_bed
from tests.lab.terminal import run_in_terminal
from tests.lab.test_released import extract_release

pytestmark = pytest.mark.lab

OVERRIDE = "compose.override.yaml"
COMPOSE = """\
services:
  web:
    image: IMAGE
    command: httpd -f -h /etc
    stop_signal: KILL
    ports: ["PORT:80"]
    environment: {VERSION: "1", API_KEY: "${API_KEY:-changeme}"}
"""
DEVELOPMENT = 'services: {web: {ports: ["5432:80"], environment: {DEBUG: "1"}}}'
PRODUCTION = 'services: {web: {ports: !override ["127.0.0.1:8081:80"], environment: {REQUIRE_LOGIN: "yes"}}}'


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("origins")) as bed:
        yield bed


class Site(Project):
    """One server on the second host, from a repository that ignores the override and `.env`."""

    def begin(self, port, override):
        self.write({"compose.yaml": COMPOSE.replace("PORT", str(port)), OVERRIDE: override})
        commit_files(self.folder, {".gitignore": f"{OVERRIDE}\n.env\n"})

    def type_in(self, folder, *words):
        return self.bed.run(*words, *self.hosts, program=OVERWEAVE, cwd=folder)

    def is_open(self, port):
        """Return whether another host gets an answer at a port."""
        url = f"http://{self.bed.hosts[1].address}:{port}/hostname"
        return bool(self.on(1, f"docker run --rm --net host {self.bed.image} wget -T 2 -qO- {url} || :"))

    def read_variables(self):
        return self.on(2, f"docker exec {self.name}-web-1 env")

    def refuse(self, folder, reason, *words):
        """Type a command that must be refused, and return the first one that it prints."""
        with self.expect_restarts():
            ran = self.type_in(folder, *words, "--yes")
        said = " ".join(ran.said.split())
        assert (ran.status, reason in said) == (4, True), ran
        return shlex.split(re.search("`overweave (.*?)`", said)[1])


def test_override_that_an_earlier_release_has_merged_stays_and_no_clone_drops_it(hosts, tmp_path):
    (site := Site(hosts, "shop")).begin(8081, PRODUCTION)
    site.write({".env": "API_KEY=first\n"})
    former = extract_release("965001e4", tmp_path)
    named = ("--compose", str(site.folder / "compose.yaml"))
    hosts.run("up", *site.hosts, *named, "--yes", "--backend=routed", *site.place(web=2), **former).ok()
    assert "REQUIRE_LOGIN" in site.read_variables()

    remedy = site.refuse(site.folder, f"runs with {OVERRIDE}", "up", "-f", "compose.yaml")
    with site.expect_restarts():
        site.type(*remedy, "--yes").ok()

    clone = clone_project(site.folder, tmp_path / "ci")
    shutil.copy(site.folder / ".env", clone)
    site.refuse(clone, "which this checkout lacks", "up")
    assert not site.is_open(8081)

    text = (site.folder / "compose.yaml").read_text()
    commit_files(site.folder, {"compose.yaml": text.replace('"1"', '"2"'), ".env": "API_KEY=second\n"})
    site.type_in(site.folder, "up", "--yes").ok()
    shutil.copy(site.folder / OVERRIDE, clone)
    site.refuse(clone, "does not have that", "up")

    site.type(*site.refuse(site.folder, "the former API_KEY", "rollback"), "--yes").ok()
    assert "API_KEY=first" in site.read_variables()

    site.type_in(site.folder, "down", "--yes").ok()
    (clone / ".env").unlink()
    site.refuse(clone, "web loses API_KEY", "up")


def test_clone_without_the_override_of_production_opens_no_port(hosts, tmp_path):
    (site := Site(hosts, "wiki")).begin(8083, PRODUCTION.replace("8081", "8083"))
    site.type_in(site.folder, "up", "--yes", *site.place(web=2)).ok()
    clone = clone_project(site.folder, tmp_path / "wiki")
    ran = site.type_in(clone, "up", "--yes")
    assert (site.is_open(8083), "REQUIRE_LOGIN" in site.read_variables(), ran.status) == (False, True, 4), ran


def test_forgotten_env_file_gives_staging_none_of_the_secrets_of_production(hosts):
    (site := Site(hosts, "staging")).begin(8084, "services: {}")
    site.write({".env": "API_KEY=live\n", "staging.env": "API_KEY=test\n"})
    site.type_in(
        site.folder, "-p", "staging", "--env-file", "staging.env", "up", "--yes", *site.place(web=2)
    ).ok()
    remedy = site.refuse(site.folder, "staging.env", "-p", "staging", "up")
    with site.expect_restarts():
        site.type(*remedy, "--yes").ok()
    assert "API_KEY=test" in site.read_variables()

    site.write({"staging.env": "API_KEY=rotated\n"})
    site.type(*remedy, "--yes").ok()
    for answers, key in ((["", ""], "rotated"), (["a", "y"], "test")):
        _, shown = run_in_terminal(
            hosts,
            *("rollback", "-p", "staging", *site.hosts),
            answers=[*zip(("[a/No]", "[y/N]"), answers, strict=True)],
            program=OVERWEAVE,
            cwd=site.folder,
            inventory=None,
        )
        assert ("the former API_KEY" in shown, f"API_KEY={key}" in site.read_variables()) == (True, True), (
            shown
        )


def test_named_file_ships_no_override_of_a_developer(hosts):
    (site := Site(hosts, "blog")).begin(8082, DEVELOPMENT)
    site.type_in(site.folder, "up", "-f", "compose.yaml", "--yes", *site.place(web=2)).ok()
    assert (site.is_open(8082), site.is_open(5432), "DEBUG" in site.read_variables()) == (True, False, False)

    remedy = site.refuse(site.folder, f"runs without {OVERRIDE}", "up")
    with site.expect_restarts():
        site.type(*remedy, "--yes").ok()
    planned = site.type_in(site.folder, "up", "--drop-settings", "--dry-run").ok()
    assert "web opens port 5432 to other machines" in planned.out
