"""An engine that balances with nftables needs no IPVS, and its tasks don't take turns."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.backends.swarm.test_endpoints import replace_host_facts

from overweave.backends.swarm.services.probe import count_connections
from overweave.remote.facts.swarm.balancer import select_hosts_needing_ipvs


@pytest.mark.parametrize("replicas", [2, 3, 5])
def test_random_balancer_gets_enough_connections_to_reach_every_replica(replicas):
    times, needed = count_connections(replicas, at_random=True)
    assert needed == replicas
    assert (1 - 1 / replicas) ** times < 1e-5


@pytest.mark.parametrize(("replicas", "counts"), [(3, (6, 3)), (50, (64, 32))])
def test_ipvs_gets_two_connections_for_each_replica(replicas, counts):
    assert count_connections(replicas, at_random=False) == counts


def test_missing_ipvs_is_no_cause_on_a_host_that_balances_with_nftables():
    facts = Site(inventory_of(3, backend="swarm", store={})).facts()
    for name, version, firewall in (
        ("host1", "29.9.3", "nftables"),
        ("host2", "29.10.0", "nftables+firewalld"),
    ):
        engine = replace(facts.engines[name], version=version, firewall=firewall)
        facts = replace_host_facts(facts, name, engine=engine)
    assert select_hosts_needing_ipvs(facts, facts.hosts) == ["host1", "host3"]
