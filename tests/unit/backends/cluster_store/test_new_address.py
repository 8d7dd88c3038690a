"""A host of a cluster store gets another address."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.steps.etcd_servers import MoveMember
from overweave.deploy.plan import plan_deployment
from overweave.remote.steps import RestartEngine

ETCD_INVENTORY = inventory_of(3, store={"kind": "etcd", "servers": 3})


def test_engine_with_new_ip_restarts_first_and_its_step_carries_old_ip_and_peer_ips():
    site = make_deployed_site(ETCD_INVENTORY)
    site.boxes["host2"].interfaces = {"eth0": [1500, "10.0.0.12/24", "10.0.0.99/24"]}
    site.wanted["hosts"]["host2"]["advertise"] = "10.0.0.99"
    site.wanted = dict(site.wanted)
    restarts = [step for step in plan_deployment(site.facts()).steps if isinstance(step, RestartEngine)]
    assert [(step.host, step.former) for step in restarts] == [
        ("host2", "10.0.0.12"),
        ("host1", ""),
        ("host3", ""),
    ]
    assert restarts[0].peers == {"host1": "10.0.0.11", "host3": "10.0.0.13"}


def test_stale_etcd_member_address_is_corrected_without_restart():
    facts = make_deployed_site(ETCD_INVENTORY).facts()
    store = replace(facts.part(ClusterFacts).store, members={"host1": "10.0.0.99", "host2": "10.0.0.12"})
    steps = plan_deployment(facts.with_part(ClusterFacts, store=store)).steps
    assert [(s.host, s.via, s.address) for s in steps if isinstance(s, MoveMember)] == [
        ("host1", "host2", "10.0.0.11")
    ]
    assert not any(step.restarts for step in steps)
