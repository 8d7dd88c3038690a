"""Mounted files that a clone lacks, that a commit removes, and that a way back takes back."""

from __future__ import annotations

import pytest
from tests.kernel.project_fleet.clones import run_git
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

pytestmark = pytest.mark.lab

COMPOSE = """\
name: site
services:
  web:
    image: IMAGE
    command: [sh, -c, 'for f in /conf.d/*; do . $$f; done; echo $$PAGE > /tmp/page; exec httpd -f -h /tmp']
    stop_signal: KILL
    healthcheck: {test: wget -qO- 127.0.0.1/page, interval: 1s, retries: 30}
    volumes: ["./conf.d:/conf.d", "./certs:/certs:ro"]
"""
FILES = {
    "compose.yaml": COMPOSE,
    ".gitignore": "*.key\n",
    "conf.d/a.conf": "PAGE=shop\n",
    "certs/.gitkeep": "",
    "certs/tls.key": "secret\n",
}


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("shipped")) as bed:
        yield bed


def commit(project, files):
    project.write(files)
    run_git(project.folder, "add", ".")
    run_git(project.folder, "commit", "-m", "change")


def visit(project, number):
    """Return the page that the service serves on a host, and the key that it sees."""
    return project.on(
        number, "docker exec site-web-1 sh -c 'wget -qO- 127.0.0.1/page; cat /certs/tls.key'"
    ).split()


def test_service_runs_with_the_files_of_its_release(hosts):
    site, clone = Project(hosts, "site"), Project(hosts, "clone")
    site.write(FILES)
    run_git(site.folder, "init")
    commit(site, {})
    site.up(*site.place(web=1)).ok()

    commit(site, {"conf.d/maintenance.conf": "PAGE=maintenance\n"})
    site.up().ok()
    assert visit(site, 1) == ["maintenance", "secret"]
    assert "site is back at release 1" in site.fab("rollback", "--yes").ok().err
    assert visit(site, 1) == ["shop", "secret"]

    commit(site, {"conf.d/b.conf": "exit 1\n"})
    failed = site.up("--timeout", "30")
    assert (failed.status, "site is back at release 1" in failed.err) == (5, True), failed
    assert visit(site, 1) == ["shop", "secret"]

    (site.folder / "conf.d/b.conf").unlink()
    commit(site, {})
    site.up().ok()
    run_git(site.folder, "clone", ".", str(clone.folder))
    (clone.folder / "conf.d/maintenance.conf").unlink()
    commit(clone, {})
    released = clone.up().ok()
    assert "certs/tls.key" in released.out + released.err
    assert visit(site, 1) == ["shop", "secret"]

    clone.up(*clone.place(web=2)).ok()
    assert visit(site, 2) == ["shop", "secret"]
