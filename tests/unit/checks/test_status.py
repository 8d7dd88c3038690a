"""The fleet summary that `overweave status` shows."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.checks.status import HostState, summarize
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.facts.swarm.nodes import SwarmFacts


def summarize_site(site):
    return summarize(site.facts())


def test_deployed_fleet_is_healthy():
    found = summarize_site(make_deployed_site())
    assert found.healthy
    assert found.hosts == tuple(
        HostState(f"host{n}", "20.10.5+dfsg1 up", f"10.0.0.1{n}", True, 2, store)
        for n, store in ((1, "consul:1.8.7 up"), (2, "-"), (3, "-"))
    )
    assert found.store == "Consul on host1, leader 10.0.0.11:8300, 3 engines registered"
    assert found.islands == (("host1", "host2", "host3"),)
    assert found.networks == ("overweave 10.211.0.0/16 (global, id id of overwe)",)


def test_undeployed_fleet_has_no_store_or_networks():
    found = summarize_site(Site())
    assert not found.healthy
    assert (found.store, found.islands, found.networks) == ("none runs", (), ())


@pytest.mark.parametrize(
    ("change", "attribute", "expected"),
    [
        ({"running": False}, "engine", "20.10.5+dfsg1 DOWN"),
        ({"installed": False, "running": False}, "engine", "no Docker"),
        ({"registered": False}, "registered", False),
        ({"gossips": False}, "sees", 0),
        ({"interfaces": {"lo": [1, "10.9.9.9/32"]}}, "advertise", ""),
    ],
)
def test_single_unhealthy_host_makes_fleet_unhealthy(change, attribute, expected):
    site = make_deployed_site()
    for key, value in change.items():
        setattr(site.boxes["host3"], key, value)
    found = summarize_site(site)
    assert not found.healthy
    assert getattr(found.hosts[2], attribute) == expected


def test_status_reports_gossip_partitions_and_leaderless_store():
    site = make_deployed_site()
    site.islands, site.leader = [["host1"], ["host2", "host3"]], False
    found = summarize_site(site)
    assert not found.healthy
    assert found.store == "Consul on host1, no leader"
    assert found.islands == (("host2", "host3"), ("host1",))
    assert [host.sees for host in found.hosts] == [0, 1, 1]


def test_status_lists_which_hosts_have_a_network_when_some_hosts_lack_it():
    site = make_deployed_site()
    site.boxes["host3"].arguments = ["dockerd"]
    assert summarize_site(site).networks == (
        "overweave 10.211.0.0/16 (global, id id of overwe), only on host1, host2",
    )


def test_status_reports_stopped_store():
    site = make_deployed_site()
    site.boxes["host1"].containers["consul"][1] = False
    found = summarize_site(site)
    assert (found.hosts[0].store, found.store) == ("consul:1.8.7 STOPPED", "none runs")


def deploy_swarm_site(count=3, **swarm):
    return make_deployed_site(inventory_of(count, backend="swarm", store={}, swarm=swarm))


def test_deployed_swarm_is_healthy():
    found = summarize_site(deploy_swarm_site(3, managers=1))
    assert found.healthy
    assert found.hosts == tuple(
        HostState(f"host{n}", "20.10.5+dfsg1 up", f"10.0.0.1{n}", True, 2, role)
        for n, role in ((1, "manager leads"), (2, "worker ready"), (3, "worker ready"))
    )
    assert found.store == "swarm, leader host1, 3 of 3 nodes ready"
    assert found.islands == ()
    assert found.networks == (
        "ingress 10.240.0.0/24 (swarm, id id of ingres)",
        "overweave 10.211.0.0/16 (swarm, id id of overwe)",
    )


def test_status_reports_expiry_date_of_unrenewed_node_certificate():
    site = deploy_swarm_site(3, managers=1)
    facts, day = site.facts(), timedelta(days=1)
    begins = datetime(2026, 1, 1, tzinfo=UTC)
    hosts = dict(facts.hosts)
    for name, days_left in (("host1", 40), ("host2", 2), ("host3", 5)):
        certificate = NodeCertificate(begins, begins + 90 * day, begins + (90 - days_left) * day)
        hosts[name] = replace(hosts[name], node_certificate=certificate)
    found = summarize(replace(facts, hosts=hosts))
    assert found.store.endswith("3 of 3 nodes ready, the certificate of host2 expires on 2026-04-01")
    hosts["host3"] = replace(hosts["host3"], node_certificate=NodeCertificate(begins, begins, begins + day))
    found = summarize(replace(facts, hosts=hosts))
    assert found.store.endswith("nodes ready, the certificate of host3 expired on 2026-01-01")


def test_status_reports_stopped_manager():
    site = deploy_swarm_site()
    assert [host.store for host in summarize_site(site).hosts] == [
        "manager leads",
        "manager reachable",
        "manager reachable",
    ]
    site.boxes["host1"].running = False
    found = summarize_site(site)
    assert not found.healthy
    assert found.store == "swarm, leader host2, 2 of 3 nodes ready"
    assert [(host.engine, host.registered, host.sees, host.store) for host in found.hosts] == [
        ("20.10.5+dfsg1 DOWN", False, 0, "-"),
        ("20.10.5+dfsg1 up", True, 1, "manager leads"),
        ("20.10.5+dfsg1 up", True, 1, "manager reachable"),
    ]


def test_status_reports_locked_manager():
    site = deploy_swarm_site()
    site.boxes["host1"].member["state"] = "locked"
    found = summarize_site(site)
    assert not found.healthy
    assert [(host.registered, host.store) for host in found.hosts] == [
        (False, "manager LOCKED"),
        (True, "manager leads"),
        (True, "manager reachable"),
    ]


def test_nodes_outside_fleet_count_in_swarm_total_but_not_as_peers():
    site = deploy_swarm_site(2, managers=1)
    site.nodes |= {
        "x": {"name": "elsewhere", "role": "worker"},
        "y": {"name": "z", "role": "worker", "gone": 1},
    }
    found = summarize_site(site)
    assert found.store == "swarm, leader host1, 3 of 4 nodes ready"
    assert [host.sees for host in found.hosts] == [1, 1]


def test_swarm_without_responding_manager_is_unhealthy():
    site = deploy_swarm_site(2, managers=1)
    site.boxes["host1"].running = False
    found = summarize_site(site)
    assert not found.healthy
    assert found.store == "no manager of a swarm answers"
    assert [host.store for host in found.hosts] == ["-", "-"]


def test_undeployed_swarm_has_no_manager_or_networks():
    found = summarize_site(Site(inventory_of(2, backend="swarm", store={})))
    assert not found.healthy
    assert (found.store, found.networks) == ("no manager of a swarm answers", ())


def summarize_with_nodes(site, **changes):
    """Return a site's status after applying ``changes``, by node id, to the managers' node list."""
    facts = site.facts()
    nodes = {i: replace(node, **changes.get(i, {})) for i, node in facts.swarm.nodes.items()}
    return summarize(replace(facts, swarm=SwarmFacts(nodes)))


def test_status_reports_leaderless_swarm():
    found = summarize_with_nodes(deploy_swarm_site(), n1={"leader": False})
    assert found.store == "swarm, no leader, 3 of 3 nodes ready"
    assert [host.store for host in found.hosts] == ["manager reachable"] * 3


def test_unreachable_manager_does_not_count_as_ready():
    found = summarize_with_nodes(deploy_swarm_site(), n2={"manager": "unreachable"})
    assert not found.healthy
    assert found.store == "swarm, leader host1, 2 of 3 nodes ready"
    assert [(host.registered, host.sees, host.store) for host in found.hosts] == [
        (True, 1, "manager leads"),
        (False, 0, "manager unreachable"),
        (True, 1, "manager reachable"),
    ]


def test_status_reports_worker_marked_down_by_managers():
    found = summarize_with_nodes(deploy_swarm_site(3, managers=1), n3={"state": "down"})
    assert (found.hosts[2].registered, found.hosts[2].store) == (False, "worker down")
    assert [host.sees for host in found.hosts] == [1, 1, 0]


def test_status_reports_host_outside_swarm():
    site = deploy_swarm_site(3, managers=1)
    site.boxes["host3"].member = {}
    found = summarize_site(site)
    assert not found.healthy
    assert [(host.registered, host.sees, host.store) for host in found.hosts] == [
        (True, 1, "manager leads"),
        (True, 1, "worker ready"),
        (False, 0, "-"),
    ]
    assert "overweave 10.211.0.0/16 (swarm, id id of overwe), only on host1, host2" in found.networks


def test_host_without_docker_has_no_swarm_role():
    site = deploy_swarm_site(3, managers=1)
    site.boxes["host3"].installed = False
    host = summarize_site(site).hosts[2]
    assert (host.engine, host.registered, host.store) == ("no Docker", False, "-")


def test_single_host_swarm_is_healthy():
    found = summarize_site(deploy_swarm_site(1))
    assert found.healthy
    assert (found.store, found.hosts[0].sees) == ("swarm, leader host1, 1 of 1 nodes ready", 0)
