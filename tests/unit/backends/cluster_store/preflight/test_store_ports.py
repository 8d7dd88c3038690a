"""Tests the ports of a store: those that its version needs, and a port that would have two uses."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.preflight.store import check_port_collisions
from overweave.network.required_ports import plan_port_listeners
from overweave.remote.facts.between.report import Port

GRPC = Port("tcp", 8503)
CONSUL = "hashicorp/consul"


def make_store_facts(version="", **store):
    site = Site(inventory_of(3, store=store)).facts()
    return site.with_part(ClusterFacts, programs=dict.fromkeys(site.fleet.names, version))


@pytest.mark.parametrize(
    ("store", "version", "is_needed"),
    [
        ({}, "", True),
        ({"image": f"{CONSUL}:1.13.9"}, "", False),
        ({"image": f"{CONSUL}:1.14.0"}, "", True),
        ({"image": f"{CONSUL}:latest"}, "", True),
        ({"options": {"ports": {"grpc_tls": -1}}}, "", False),
        ({"run_as": "service"}, "1.8.7", False),
        ({"run_as": "service"}, "1.21.0", True),
    ],
)
def test_consul_servers_need_grpc_port_from_1_14(store, version, is_needed):
    found = {
        host: [listen.address for listen in listeners if listen.port == GRPC and listen.address]
        for host, listeners in plan_port_listeners(make_store_facts(version, servers=1, **store)).items()
    }
    assert found == {"host1": ["127.0.0.1"] if is_needed else [], "host2": [], "host3": []}


@pytest.mark.parametrize(
    ("store", "port", "fix"),
    [
        ({"port": 8502}, "TCP 8503", "; Consul also takes the next one, for HTTPS"),
        ({"port": 8503}, "TCP 8503", "; Consul also takes the next one, for HTTPS"),
        ({"port": 8599}, "TCP 8600", "; Consul also takes the next one, for HTTPS"),
        ({"port": 7945}, "TCP 7946", "; Consul also takes the next one, for HTTPS"),
        ({"kind": "etcd", "port": 2380}, "TCP 2380", ""),
        ({"port": 8502, "image": f"{CONSUL}:1.8.7"}, "", ""),
        ({"port": 8502, "options": {"ports": {"grpc_tls": 8510}}}, "", ""),
        ({}, "", ""),
    ],
)
def test_store_port_colliding_with_other_needed_port_is_refused(store, port, fix):
    found = [
        (finding.check, finding.seen, finding.fix)
        for finding in check_port_collisions(make_store_facts(**store))
    ]
    seen = f"with `port: {store.get('port')}` the store needs {port} for two things"
    assert found == ([("store.ports", seen, f"give `store: port:` another number{fix}")] if port else [])
