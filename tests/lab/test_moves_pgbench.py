"""PostgreSQL moves there and back under pgbench, on hosts with Ubuntu's rsync."""

from __future__ import annotations

import shutil

import pytest
from benchmarks import stock_image
from benchmarks.release_bed import PROJECTS
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_moves import await_row, read_rows

pytestmark = [pytest.mark.lab, pytest.mark.long]
ROUND_TRIPS = 10
LOAD = """\
services:
  load:
    image: stock:1
    user: nobody
    restart: always
    stop_signal: KILL
    command: sh -c 'while :; do pgbench -h db -U postgres -c 2 -R 50 -T 10 postgres; sleep 0.2; done'
"""
BALANCES = (
    "select (select sum(abalance) from pgbench_accounts) = (select sum(bbalance) from pgbench_branches)"
)
"""Each transaction adds the same to an account and to a branch."""


@pytest.fixture
def hosts(tmp_path):
    with create_project_bed(CURRENT, tmp_path, ["ubuntu"]) as bed:
        yield bed


def test_each_move_succeeds_at_its_first_try_and_loses_no_row(hosts):
    for host in hosts.hosts:
        assert " 3.2.7 " in hosts.do(host.name, "rsync --version")
        assert host.run(("docker", "load"), stdin=stock_image.ensure_archive().read_bytes(), timeout=600).ok
    shutil.copytree(PROJECTS / "ledger", (ledger := Project(hosts, "ledger")).folder)
    ledger.write({"compose.override.yaml": LOAD})
    ledger.up("--open-firewall", *ledger.place(writer=1, load=1, db=3)).ok()
    login = "-h 127.0.0.1 -U postgres"
    ledger.on(3, f"docker exec ledger-db-1 pgbench {login} -i -s 2 postgres")

    def ask(number, statement):
        return ledger.on(number, f"docker exec ledger-db-1 psql {login} -Atc '{statement}'")

    source = 3
    for target in [2, 3] * ROUND_TRIPS:
        before = ask(source, "select sum(abalance) from pgbench_accounts")
        moved = ledger.up("--move-data", *ledger.place(db=target)).ok()
        assert "copying again" not in moved.err, moved
        await_row(ledger)
        assert ask(target, "select sum(abalance) from pgbench_accounts") != before
        source = target
    acknowledged = read_rows(ledger)
    assert {*acknowledged} <= {*ask(3, "table entries").split()}
    assert ask(3, BALANCES) == "t\n"
