"""The verdict of `fab status`, and what a dry run of `fab repair` can't fix."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site
from tests.golden.test_plans import deployed
from tests.unit.overlay.test_status import in_a_swarm, seen_by_managers, state

from overweave.cli.report.verdict import verdict
from overweave.core.errors import Unreachable
from overweave.core.findings import error, warning
from overweave.core.not_asked import NotAsked
from overweave.overlay.doctor.fault import Checkup, Fault
from overweave.overlay.doctor.plan import unfixable
from overweave.overlay.status import summarize
from overweave.remote.steps import Plan, RestartEngine, Stage


def without(site, name):
    """The state of a fleet whose inventory lacks a host."""
    hosts = {other: its for other, its in site.wanted["hosts"].items() if other != name}
    site.wanted = site.wanted | {"hosts": hosts}
    return state(site)


@pytest.mark.parametrize("make", [deployed, in_a_swarm])
def test_an_engine_that_is_down_is_the_verdict(make):
    site = make()
    assert verdict(state(site), NotAsked()) == "healthy: nothing is down on 3 hosts"
    site.boxes["host3"].running = False
    assert verdict(state(site), NotAsked()).startswith("NOT healthy: host3: the engine is down.")


def test_hosts_without_a_deployment_are_not_down():
    assert verdict(state(Site()), NotAsked()).startswith("not deployed: ")


def test_a_swarm_without_its_manager():
    site = in_a_swarm(2, managers=1)
    site.boxes["host1"].running = False
    assert state(site).down == ("host1: the engine is down", "no manager answers with a leader")


@pytest.mark.parametrize(
    ("managers", "changes", "down"),
    [
        (1, {"n3": {"state": "down"}}, "host3: the worker is down"),
        (3, {"n2": {"manager": "unreachable"}}, "host2: the manager is unreachable"),
        (3, {"n1": {"leader": False}}, "the swarm has no leader"),
    ],
)
def test_what_the_managers_miss_is_down(managers, changes, down):
    found = seen_by_managers(in_a_swarm(3, managers=managers), **changes)
    assert (found.down, found.healthy) == ((down,), False)


def test_a_store_that_is_stopped_and_a_gossip_that_is_split():
    site = deployed()
    site.islands = [["host1"], ["host2", "host3"]]
    assert state(site).down == ("host1, host2, host3: the gossip lacks some engines",)
    site.boxes["host1"].containers["consul"][1] = False
    assert state(site).down[0] == "host1: its part of the store is stopped"


def test_a_host_that_was_not_asked_is_not_healthy():
    missing = NotAsked(("web9",), {"web9": Unreachable("no answer")})
    assert verdict(state(deployed()), missing) == "NOT healthy: web9 was not asked"


def test_the_leader_has_the_name_that_the_table_has():
    found = seen_by_managers(in_a_swarm(), n1={"name": "ip-10-0-0-11"})
    assert found.store.startswith("swarm, leader host1, ")


def test_a_worker_need_not_list_a_network_that_it_does_not_use():
    facts = in_a_swarm(3, managers=1).facts()
    manager = facts.hosts["host1"]
    side = replace(manager.engine.network("overweave"), name="side")
    engine = replace(manager.engine, networks=(*manager.engine.networks, side))
    found = summarize(replace(facts, hosts={**facts.hosts, "host1": replace(manager, engine=engine)}))
    assert found.healthy
    assert [line for line in found.networks if "only on" in line] == []


def test_members_that_the_inventory_lacks_are_named():
    assert without(in_a_swarm(), "host3").unlisted == (
        "host3 (10.0.0.13, manager) is in the swarm and not in the inventory",
    )
    assert without(deployed(), "host3").unlisted == ("10.0.0.13 is in the store and not in the inventory",)


def test_a_dry_run_of_a_repair_leaves_the_errors_without_a_remedy():
    restart = RestartEngine("a", "it hangs", ())
    fixable, lasting = Fault(error("x", "one"), (restart,)), Fault(error("y", "two"))
    checkup = Checkup(("a",), (fixable, lasting, Fault(warning("z", "three"))), 0)
    assert unfixable(checkup, Plan((Stage("engine", (restart,)),))) == [lasting]
