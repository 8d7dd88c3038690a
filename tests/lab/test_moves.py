"""PostgreSQL moves under a client that keeps writing, and the moves are cut off in each pass."""

from __future__ import annotations

import shutil
import signal

import pytest
from benchmarks import stock_image
from benchmarks.release_bed import PROJECTS
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
VOLUME = "/var/lib/docker/volumes/ledger_data/_data"
FIRST_PASS, LAST_PASS = "while it is in use", "copy and verify"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("moves")) as bed:
        yield bed


def read_rows(ledger):
    return ledger.on(1, "docker logs ledger-writer-1").split()


def await_row(ledger):
    count = len(read_rows(ledger))
    wait_for(lambda: len(read_rows(ledger)) > count, 120, "a new row")


def test_no_acknowledged_row_is_lost_and_the_source_runs_again_after_each_interruption(hosts):
    for host in hosts.hosts:
        assert host.run(("docker", "load"), stdin=stock_image.ensure_archive().read_bytes(), timeout=600).ok
    shutil.copytree(PROJECTS / "ledger", (ledger := Project(hosts, "ledger")).folder)
    ledger.up(*ledger.place(writer=1, db=3)).ok()
    ledger.on(3, f"head -c 300M /dev/urandom > {VOLUME}/ballast")
    words = ledger.command("up", "--yes", "--wait-lock=90", "--move-data", *ledger.place(db=2))

    def cut_off(line, number):
        outcome = hosts.broken_off(line, number, *words, inventory=None)
        await_row(ledger)
        assert ledger.list_containers().keys() == {"writer@1", "db@3"}
        return outcome

    with ledger.expect_restarts():
        assert cut_off(FIRST_PASS, signal.SIGINT).status == 130
    assert cut_off(LAST_PASS, signal.SIGHUP).status == 130
    ledger.fab("check").ok()
    cut_off(LAST_PASS, signal.SIGKILL)

    with hosts.start(*words, inventory=None) as process:
        next(line for line in process.stderr if LAST_PASS in line)
        drill.power_off_hosts(hosts.hosts[1:2])
        try:
            said = process.stderr.read()
            await_row(ledger)
        finally:
            drill.power_on_hosts(hosts.hosts[1:2])
    assert f"running again on {hosts.hosts[2].address}, with all data: db" in said

    hosts.run(*words).ok()
    await_row(ledger)
    acknowledged = read_rows(ledger)
    stored = ledger.on(2, "docker exec ledger-db-1 psql -h 127.0.0.1 -U postgres -Atc 'table entries'")
    assert {*acknowledged} <= {*stored.split()}
    assert ledger.on(2, f"md5sum {VOLUME}/ballast") == ledger.on(3, f"md5sum {VOLUME}/ballast")


def test_built_image_with_another_volume_is_refused_before_the_stop(hosts):
    notes = Project(hosts, "notes")
    service = "services: {db: {build: ., command: httpd -f -h /www, stop_signal: KILL%s}}\n"
    notes.write({"compose.yaml": SERVER + service % "", "Dockerfile": "FROM IMAGE\nVOLUME /www/\n"})
    notes.up(*notes.place(db=3)).ok()
    notes.on(3, "docker exec notes-db-1 sh -c 'echo row > /www/row'")
    notes.write({"Dockerfile": "FROM IMAGE\nVOLUME /state\n"})
    with notes.expect_restarts():
        refused = notes.up()
    assert (refused.status, "no longer mount the anonymous volume at /www" in refused.said) == (4, True), (
        refused
    )
    notes.fab("check").ok()
    notes.write({"compose.yaml": SERVER + service % ', volumes: ["data:/www"]' + "volumes: {data: }"})
    notes.up("--move-data", "db").ok()
    assert notes.on(3, "docker exec notes-db-1 cat /www/row") == "row\n"


def test_container_that_mounts_the_project_cannot_give_itself_privileges(hosts):
    site = Project(hosts, "site")
    site.write({"compose.yaml": SERVER + "services: {web: {<<: *server, volumes: ['.:/www']}}\n"})
    site.up(*site.place(web=2)).ok()
    change = "sed -i 's/volumes:/privileged: true, volumes:/' /www/compose.yaml"
    site.on(2, f"docker exec site-web-1 {change}; grep privileged compose.yaml")
    capabilities = "grep", "CapEff", "/proc/self/status"
    usual = site.on(2, f"docker exec site-web-1 {' '.join(capabilities)}")
    assert usual in site.fab("run", "-T", "web", "--", *capabilities).ok().out
    site.fab("restart", "web").ok()
    site.up().ok()
    assert "privileged" not in site.on(2, "cat compose.yaml")
