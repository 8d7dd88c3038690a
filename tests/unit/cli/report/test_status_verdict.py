"""The verdict of `overweave status`, and what a dry run of `overweave repair` can't fix."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site
from tests.golden.test_plans import make_deployed_site
from tests.unit.checks.test_status import deploy_swarm_site, summarize_site, summarize_with_nodes

from overweave.checks.doctor.plan import list_unfixable_errors
from overweave.checks.status import summarize
from overweave.cli.report.status_verdict import format_status_verdict
from overweave.core.errors import Unreachable
from overweave.core.findings import error, warning
from overweave.core.not_asked import UnreachableHosts
from overweave.fleet.fault import Checkup, Fault
from overweave.remote.steps import Plan, RestartEngine, Stage


def summarize_without_host(site, name):
    """Remove a host from the site's inventory and return the fleet's status."""
    hosts = {other: settings for other, settings in site.wanted["hosts"].items() if other != name}
    site.wanted = site.wanted | {"hosts": hosts}
    return summarize_site(site)


@pytest.mark.parametrize("make", [make_deployed_site, deploy_swarm_site])
def test_status_is_unhealthy_when_engine_is_down(make):
    site = make()
    assert (
        format_status_verdict(summarize_site(site), UnreachableHosts())
        == "healthy: nothing is down on 3 hosts"
    )
    site.boxes["host3"].running = False
    assert format_status_verdict(summarize_site(site), UnreachableHosts()).startswith(
        "NOT healthy: host3: the engine is down."
    )


def test_status_reports_fresh_hosts_as_not_deployed():
    assert format_status_verdict(summarize_site(Site()), UnreachableHosts()).startswith("not deployed: ")


def test_status_reports_no_leader_when_sole_manager_is_down():
    site = deploy_swarm_site(2, managers=1)
    site.boxes["host1"].running = False
    assert summarize_site(site).down == ("host1: the engine is down", "no manager answers with a leader")


@pytest.mark.parametrize(
    ("managers", "changes", "down"),
    [
        (1, {"n3": {"state": "down"}}, "host3: the worker is down"),
        (3, {"n2": {"manager": "unreachable"}}, "host2: the manager is unreachable"),
        (3, {"n1": {"leader": False}}, "the swarm has no leader"),
    ],
)
def test_status_reports_down_worker_unreachable_manager_or_missing_leader(managers, changes, down):
    found = summarize_with_nodes(deploy_swarm_site(3, managers=managers), **changes)
    assert (found.down, found.healthy) == ((down,), False)


def test_status_reports_partitioned_docker_gossip_and_stopped_consul_container():
    site = make_deployed_site()
    site.islands = [["host1"], ["host2", "host3"]]
    assert summarize_site(site).down == ("host1, host2, host3: the gossip lacks some engines",)
    site.boxes["host1"].containers["consul"][1] = False
    assert summarize_site(site).down[0] == "host1: its part of the store is stopped"


def test_status_is_unhealthy_when_host_is_unreachable():
    missing = UnreachableHosts(("web9",), {"web9": Unreachable("no answer")})
    assert (
        format_status_verdict(summarize_site(make_deployed_site()), missing)
        == "NOT healthy: web9 was not asked"
    )


def test_status_shows_swarm_leader_by_inventory_name():
    found = summarize_with_nodes(deploy_swarm_site(), n1={"name": "ip-10-0-0-11"})
    assert found.store.startswith("swarm, leader host1, ")


def test_status_is_healthy_when_worker_lacks_unused_network():
    facts = deploy_swarm_site(3, managers=1).facts()
    manager = facts.hosts["host1"]
    side = replace(manager.engine.network("overweave"), name="side")
    engine = replace(manager.engine, networks=(*manager.engine.networks, side))
    found = summarize(replace(facts, hosts={**facts.hosts, "host1": replace(manager, engine=engine)}))
    assert found.healthy
    assert [line for line in found.networks if "only on" in line] == []


def test_status_lists_members_missing_from_inventory():
    assert summarize_without_host(deploy_swarm_site(), "host3").unlisted == (
        "host3 (10.0.0.13, manager) is in the swarm and not in the inventory",
    )
    assert summarize_without_host(make_deployed_site(), "host3").unlisted == (
        "10.0.0.13 is in the store and not in the inventory",
    )


def test_repair_dry_run_lists_errors_without_remedy_as_unfixable():
    restart = RestartEngine("a", "it hangs", ())
    fixable, lasting = Fault(error("x", "one"), (restart,)), Fault(error("y", "two"))
    checkup = Checkup(("a",), (fixable, lasting, Fault(warning("z", "three"))), 0)
    assert list_unfixable_errors(checkup, Plan((Stage("engine", (restart,)),))) == [lasting]
