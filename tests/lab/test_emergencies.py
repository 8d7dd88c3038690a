"""`rollback`, `drain` and a fail-over on a swarm, with a real PostgreSQL and a client that keeps writing."""

from __future__ import annotations

import json
import re
import signal
from typing import NamedTuple

import pytest
from tests.lab import drill
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.test_conformance import is_monitor_healthy
from tests.lab.test_moves import LAST_PASS
from tests.lab.test_released import extract_release
from tests.lab.test_up import load_clients

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

ORDERS = 10_000
INSERT = (
    "insert into writes values ($$n) "
    "returning n, (select count(*) from orders), (select system_identifier from pg_control_system())"
)
LEDGER = f"""\
x-client: &client
  image: {clients.IMAGE}
  environment: &login {{PGHOST: database, PGUSER: postgres, PGCONNECT_TIMEOUT: 2}}
services:
  DATABASE:
    image: {clients.IMAGE}
    user: "65534"
    restart: always
    stop_signal: INT
    environment: {{PGHOST: 127.0.0.1}}
    command: >
      sh -ec '[ -d /tmp/data ] || initdb --no-sync -U postgres /tmp/data;
      echo host all all all trust > /tmp/data/pg_hba.conf; exec postgres -F -D /tmp/data -h 0.0.0.0 -k ""'
    healthcheck: {{test: psql -U postgres -l, interval: 1s, retries: 60}}
    networks: {{default: {{aliases: [database]}}}}
    volumes: ["data:/tmp"]
  migrate:
    <<: *client
    # It has one try, and on a busy machine, a swarm takes seconds to announce a new container.
    environment: {{<<: *login, PGCONNECT_TIMEOUT: 20, VERSION: "${{VERSION}}"}}
    command: >
      psql -c "create table if not exists orders (n int primary key);
      create table if not exists writes (n int primary key)"
    depends_on: {{DATABASE: {{condition: service_healthy}}}}
  client:
    <<: *client
    command: >
      sh -c 'while sleep 0.1; do n=$$((n+1)); timeout 5 psql -qAtc "{INSERT}" 2> /dev/null; done'
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  web: {{image: {clients.IMAGE}, environment: [VERSION]}}
volumes: {{data: }}
"""
IDENTITY = "select system_identifier from pg_control_system()"
RESTORE = "psql -U postgres -v ON_ERROR_STOP=1"


class Write(NamedTuple):
    """A row that a database has acknowledged, the number of orders that it had then, and its identity."""

    row: int
    orders: int
    database: int


class Ledger(Project):
    """The client and the job are on host 1, web is on host 2, and the database begins on host 3."""

    def write_release(self, version, database="db"):
        self.write({"compose.yaml": LEDGER.replace("DATABASE", database), ".env": f"VERSION={version}\n"})

    def run(self, *words):
        return self.type(*words, *self.hosts, "--yes")

    def ask(self, query, options=""):
        return self.on(1, f"docker exec ledger-client-1 psql {options} -Atc '{query}'").split()

    def reaches(self, server):
        return self.bed.hosts[0].run(("docker", "exec", "ledger-client-1", "psql", "-l", "-h", server)).ok

    def list_writes(self):
        return [
            Write(*map(int, line.split("|"))) for line in self.on(1, "docker logs ledger-client-1").split()
        ]

    def await_writes(self, count=3):
        wanted = len(self.list_writes()) + count
        wait_for(lambda: len(self.list_writes()) >= wanted, 90, "more writes")

    def list_databases(self):
        return [name for name in self.list_containers() if name.startswith(("db@", "postgres@"))]

    def assert_single_database(self, name):
        """Assert that only this server exists, that it takes writes, and that it has all earlier ones."""
        assert self.list_databases() == [name]
        self.await_writes()
        acknowledged = {write.row for write in self.list_writes()}
        assert acknowledged - {*map(int, self.ask("select n from writes"))} == set()

    def list_drained(self):
        return json.loads(self.type("status", *self.hosts, "--json").out)["drained"]

    def list_copies(self):
        rows = json.loads(self.fab("data", "--json").ok().out)["data"]
        return sorted((int(row["host"][-1]), row["state"]) for row in rows)


@pytest.fixture
def current_hosts(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        yield bed


def test_rollback_drain_and_fail_over_keep_one_database_with_all_its_rows(current_hosts):
    """Each stage goes on from the state that the one before has left, as in the life of a project."""
    load_clients(current_hosts)
    (ledger := Ledger(current_hosts, "ledger")).write_release(1)
    ledger.up("--backend=swarm", *ledger.place(db=3, migrate=1, client=1, web=2)).ok()
    ledger.ask(f"insert into orders select generate_series(1, {ORDERS})")
    client = ledger.list_containers()["client@1"]
    roll_back_renamed_database(ledger)
    drain_database_and_return(ledger)
    fail_database_over(ledger)
    # Or its log would lack the earlier writes.
    assert ledger.list_containers()["client@1"] == client


def roll_back_renamed_database(ledger):
    ledger.write_release(1, "postgres")
    ledger.up("--use-data", "postgres").ok()
    ledger.assert_single_database("postgres@3")
    with ledger.expect_restarts():
        refused = ledger.run("rollback")
    assert (refused.status, "--use-data db" in refused.said) == (4, True), refused
    ledger.run("rollback", "--use-data", "db").ok()
    ledger.assert_single_database("db@3")


def drain_database_and_return(ledger):
    third = str(ledger.bed.hosts[2].address)
    ledger.run("drain", third, "--move-data", "--to", str(ledger.bed.hosts[1].address)).ok()
    ledger.assert_single_database("db@2")
    assert ledger.list_drained() == [third]
    ledger.run("drain", third, "--undo", "--move-data").ok()
    ledger.assert_single_database("db@3")
    assert ledger.list_drained() == []


def fail_database_over(ledger):
    *others, lost = ledger.bed.hosts
    ledger.write_release(2)
    ledger.up().ok()
    ledger.run("rollback").ok()
    dump = ledger.fab("exec", "db", "--", "pg_dump", "-U", "postgres").ok().out
    old_database = ledger.list_writes()[-1].database
    old_address = ledger.on(3, "docker exec ledger-db-1 hostname -i").split()[0]
    before = ledger.list_containers()
    lost.run(("iptables", "-w", "-I", "INPUT", "-i", "eth0", "-j", "DROP"))
    faults.cut_off_peers(lost, *(str(host.address) for host in others))

    def run_runbook(backup, *more):
        ledger.write({"dump.sql": backup})
        arguments = (str(lost.address), "db", str(others[0].address), "dump.sql", "--restore", RESTORE)
        return ledger.run("runbook.fail-over", *arguments, *more)

    with ledger.expect_restarts():
        assert run_runbook("").status == 2
        half = dump[: dump.index(f"\n{ORDERS // 2}\n") + 1]
        assert "dump.sql is cut off" in run_runbook(half, "--dry-run").said
        assert run_runbook(half).status == 2
    count = len(ledger.list_writes())
    # This restore fails when it has made the tables, so the client could write.
    failed = run_runbook(dump.replace(f"\n{ORDERS // 2}\n", "\ndamaged\n", 1))
    assert (failed.status != 0, "damaged" in failed.out + failed.err) == (True, True), failed
    assert (ledger.reaches("database"), ledger.reaches("db")) == (False, False)

    assert "--from-step return" in run_runbook(dump).ok().err
    ledger.await_writes()
    assert max(int(ledger.on(number, "docker info --format '{{.Swarm.Nodes}}'")) for number in (1, 2)) == 2
    assert {name for name, _ in before.items() ^ ledger.list_containers().items()} == {"db@1"}
    assert ledger.on(2, "docker exec ledger-web-1 sh -c 'echo $VERSION'") == "1\n"

    lost.run(("iptables", "-w", "-D", "INPUT", "-i", "eth0", "-j", "DROP"))
    faults.clear_faults(lost)
    ledger.await_writes(50)
    assert ledger.list_databases() == ["db@1", "db@3"]
    # A client that remembers the old address reaches the new database.
    assert ledger.ask(IDENTITY, f"-h {old_address}") == ledger.ask(IDENTITY) != [str(old_database)]

    before = ledger.list_containers()
    run_runbook(dump, "--from-step", "return").ok()
    assert {name for name, _ in before.items() ^ ledger.list_containers().items()} == {"db@3"}
    ledger.type("check", *ledger.hosts).ok()
    assert ledger.list_databases() == ["db@1"]
    ledger.await_writes()
    writes = ledger.list_writes()[count:]
    assert {(write.orders, write.database == old_database) for write in writes} == {(ORDERS, False)}
    assert {write.row for write in writes} <= {*map(int, ledger.ask("select n from writes"))}

    # The old copy has rows that the backup lacks.
    ledger.fab("data", "--prune", "--yes").ok()
    assert {(1, "in use"), (3, "only copy")} <= {*ledger.list_copies()}
    ledger.on(3, "test -s /var/lib/docker/volumes/ledger_data/_data/data/PG_VERSION")


@pytest.mark.long
def test_hosts_die_during_moves_and_a_bad_restore_is_replaced(current_hosts):
    load_clients(current_hosts)
    (ledger := Ledger(current_hosts, "ledger")).write_release(1)
    ledger.up("--backend=swarm", *ledger.place(db=2, migrate=1, client=1, web=1)).ok()
    ledger.ask(f"insert into orders select generate_series(1, {ORDERS})")
    lose_target_after_the_start(ledger)
    dump = dump_during_unfinished_move(ledger)
    fail_over_from_source_twice(ledger, dump)


def lose_target_after_the_start(ledger):
    """The job waits for the database for ever."""
    files = (ledger.folder / "compose.yaml").read_text()
    waiting = "sh -c 'sleep 5; until psql -l; do sleep 1; done'"
    ledger.write({"compose.yaml": re.sub(r'(?s)psql -c "create.*?"', waiting, files)})
    words = ledger.command("up", "--yes", "--move-data", *ledger.place(db=3))
    with ledger.bed.start(*words) as process:
        next(line for line in process.stderr if "wait for migrate" in line)
        drill.power_off_hosts(target := ledger.bed.hosts[2:])
        said = process.stderr.read()
    drill.power_on_hosts(target)
    assert f"{target[0].address}: it no longer answers" in said
    assert "service migrate" not in said
    ledger.await_writes()
    ledger.write_release(1)
    ledger.up("--wait-lock=90").ok()
    ledger.assert_single_database("db@3")


def dump_during_unfinished_move(ledger):
    words = ledger.command("up", "--yes", "--move-data", *ledger.place(db=2))
    ledger.on(3, "head -c 100M /dev/urandom > /var/lib/docker/volumes/ledger_data/_data/ballast")
    ledger.bed.broken_off(LAST_PASS, signal.SIGKILL, *words, inventory=None)
    ledger.await_writes()
    assert "NOT PLACED HERE" in ledger.fab("ps").out
    return ledger.fab("exec", "-T", "db", "--", "pg_dump", "-U", "postgres").ok().out


def fail_over_from_source_twice(ledger, dump):
    _, target, source = ledger.bed.hosts
    drill.power_off_hosts([source])
    ledger.write({"half.sql": dump[: dump.index(f"\n{ORDERS // 2}\n") + 1], "whole.sql": dump})

    def run_runbook(backup, *more):
        arguments = (str(source.address), "db", str(target.address), backup, "--restore", RESTORE)
        return ledger.run("runbook.fail-over", *arguments, *more)

    def count_orders():
        wait_for(lambda: ledger.reaches("database"), 60, "the database")
        return int(*ledger.ask("select count(*) from orders"))

    first = run_runbook("half.sql", "--skip-backup-check").ok()
    assert "keeps the unfinished copy" in first.out + first.err
    assert count_orders() == ORDERS // 2 - 1
    ledger.on(1, f"iptables-save | grep FENCE | grep -F {source.address}")
    refused = run_runbook("whole.sql")
    assert refused.status == 4
    consent = "--set-aside", ledger.on(2, "docker ps -qf name=ledger-db-1").strip()
    assert f"`{' '.join(consent)}` restores" in refused.said
    run_runbook("whole.sql", *consent).ok()
    assert count_orders() == ORDERS
    assert run_runbook("whole.sql", *consent).status == 4

    drill.power_on_hosts([source])
    run_runbook("whole.sql", "--from-step", "return").ok()
    assert ledger.list_databases() == ["db@2"]
    ledger.type("check", *ledger.hosts).ok()
    volume = "/var/lib/docker/volumes/ledger_data"
    ledger.on(2, f"test -d {volume}/_data.overweave-unfinished/copy/data")
    assert len(ledger.on(2, f"ls {volume}/_data.before-*/data/PG_VERSION").split()) == 2


SHOP = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"]}
  web: {<<: *server, volumes: ["./www:/www:ro"], environment: [VERSION]}
volumes: {data: }
"""
)


@pytest.mark.parametrize("runs_up_first", [True, False], ids=["after-up", "at-once"])
def test_fleet_with_releases_and_a_drained_host_is_taken_over(current_hosts, tmp_path_factory, runs_up_first):
    former = extract_release("3113de0b", tmp_path_factory.mktemp("release"))
    bed, shop = current_hosts, Project(current_hosts, "shop")
    drain = ("drain", str(bed.hosts[2].address), *shop.hosts, "--move-data", "--yes")
    read_web = "docker exec shop-web-1 sh -c 'echo $VERSION; cat /www/index.html'"
    shop.write({"compose.yaml": SHOP, ".env": "VERSION=1\n", "www/index.html": "one"})
    shop.up("--backend=swarm", "--monitor", *shop.place(db=3, web=1), **former).ok()
    shop.on(3, "docker exec shop-db-1 sh -c 'echo row > /www/row'")
    shop.write({".env": "VERSION=2\n", "www/index.html": "two"})
    shop.up(**former).ok()
    bed.run(*drain, **former).ok()

    with shop.expect_restarts():
        shop.fab("check").ok()
        if runs_up_first:
            shop.up().ok()
            shop.fab("check").ok()
        assert json.loads(bed.run("status", *shop.hosts, "--json").out)["drained"] == [drain[1]]
    with shop.expect_restarts("web@1"):
        shop.fab("rollback", "--yes").ok()
    assert shop.on(1, read_web) == "1\none"
    bed.run(*drain, "--undo").ok()
    assert shop.list_containers().keys() == {"db@3", "web@1"}
    assert (shop.on(3, "docker exec shop-db-1 cat /www/row"), shop.on(1, read_web)) == ("row\n", "1\none")
    bed.run("check", *shop.hosts).ok()
    wait_for(lambda: all(map(is_monitor_healthy, bed.hosts)), 90, "healthy monitors")

    with shop.expect_restarts():
        refused = shop.up(**former)
    assert (refused.status != 0, "a newer Overweave" in refused.said) == (True, True), refused
