"""Released code still reads and sets the facts that now belong to a backend."""

from dataclasses import replace

import pytest
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.backends.cluster_store.steps.store_keys import PutKeys
from overweave.backends.routed.facts.routed import RoutedFacts
from overweave.remote import steps
from overweave.remote.facts.fleet import FleetFacts


def test_released_constructor_and_replace_fill_the_part_of_the_store():
    facts = make_deployed_site().facts()
    store = facts.part(ClusterFacts).store
    made = replace(FleetFacts(facts.fleet, facts.hosts, store, facts.views), store_at="host2")
    assert made.part(ClusterFacts) == ClusterFacts(store, store_at="host2")
    assert (made.led_store, made.store_at, made.views) == (store, "host2", facts.views)
    assert (facts.has_engine_without_token, made.has_engine_without_token) == (False, True)
    assert facts.hosts["host1"].store_config == facts.hosts["host1"].part(StoreHost).store_config != ""


def test_released_field_of_a_host_is_the_whole_part_of_the_routed_backend():
    agent = RoutedFacts(there=True)
    host = replace(make_deployed_site().facts().hosts["host1"], routed=agent)
    assert host.routed is host.part(RoutedFacts) is host.network_agent is agent


def test_step_that_moved_to_a_backend_keeps_its_short_import():
    with pytest.warns(DeprecationWarning, match="PutKeys is now overweave.backends"):
        assert steps.PutKeys is PutKeys
    assert not hasattr(steps, "Missing")
