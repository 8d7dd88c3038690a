"""Dry runs get their plans from real hosts without a writing request, and any such request is refused."""

from __future__ import annotations

from functools import partial

import fabric
import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

from overweave.backends.cluster_store.connection import make_store_client
from overweave.checks.gather import gather_facts
from overweave.cli.execution.fleet import load_fleet
from overweave.cli.execution.session import describe_current_run
from overweave.core.errors import FleetError, WriteInDryRun
from overweave.fleet.session import connect

pytestmark = pytest.mark.lab

SHOP = """\
services:
  web:
    image: IMAGE
    command: httpd -f -h /site
    container_name: web
    ports: ["80:80"]
    volumes: ["./site:/site:ro"]
    stop_signal: KILL
  db:
    image: IMAGE
    command: sh -c 'touch /data/rows; exec sleep 1d'
    volumes: ["data:/data"]
    stop_signal: KILL
volumes: {data: {}}
"""


def preview(bed, *words):
    """Run a dry run that has something to show, and return its output."""
    return bed.run(*words, "--dry-run").ok().out


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_dry_runs_of_networks_and_projects_change_nothing(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, (_, second, third) = Project(bed, "shop"), (host.address for host in bed.hosts)
        shop.write({"compose.yaml": SHOP, "site/index.html": "one"})
        first = (f"--backend={backend}", *shop.place(web=1, db=2))
        before = bed.state()
        assert "plan, in this order" in preview(bed, "deploy-overlay", *shop.hosts, first[0])
        assert "db" in preview(bed, *shop.command("up", *first))
        assert bed.state() == before
        assert bed.do("host1", "ls -d /srv/overweave /var/log/overweave 2> /dev/null || :") == ""

        shop.up(*first).ok()
        shop.write({"site/index.html": "two"})
        shop.up().ok()
        shop.write({"site/index.html": "three"})
        before = bed.state()
        with shop.expect_restarts():
            for words in (
                shop.command("up", *shop.place(db=3), "--move-data"),
                shop.command("rollback"),
                shop.command("restart"),
                shop.command("down", "--files"),
                ("drain", second, "--to", third, "--move-data", *shop.hosts),
                ("runbook.maintain-host", second, "--move-data", *shop.hosts),
                ("remove-host", third, *shop.hosts),
                ("repair", *shop.hosts),
                ("deploy-overlay", "--encrypt", *shop.hosts),
            ):
                assert preview(bed, *words), words
        assert (bed.state(), shop.on(1, "cat site/index.html")) == (before, "two")


def test_dry_runs_of_a_store_change_nothing(deployed):
    before = deployed.state()
    for line in (
        "deploy-overlay",
        "rotate-certificates",
        "store-rebuild",
        "repair",
        "migrate --to swarm",
        "remove-host host3",
        "destroy-overlay",
    ):
        assert deployed.fab(*line.split(), "--dry-run").ok().out, line
    assert deployed.state() == before


def test_dry_run_refuses_writes_to_a_real_engine_and_store_and_the_exclusive_lock(deployed):
    with connect(load_fleet([], str(deployed.inventory)), fabric.Config(), is_dry_run=True) as session:
        gather_facts(session)
        engine, store = session.hosts["host1"].engine, make_store_client(session)
        for write in (
            partial(engine.create_network, {"Name": "written"}),
            partial(store.put, "written", b"1"),
            session.locked(describe_current_run("test"), 0).__enter__,
        ):
            with pytest.raises((WriteInDryRun, FleetError), match="a dry run changes nothing"):
                write()
        assert "written" not in [network["Name"] for network in engine.networks()]
        assert store.get("written") is None
