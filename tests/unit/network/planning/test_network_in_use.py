"""Containers that block a network's removal and that only the store knows. tests/golden covers the rest."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeEngine
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.facts.cluster import ClusterFacts, StoreFacts
from overweave.backends.cluster_store.removal import check_store_only_containers
from overweave.backends.cluster_store.teardown import plan_teardown
from overweave.core.errors import Refused
from overweave.network.planning.network_in_use import check_removed_network_unused


@pytest.fixture
def engine():
    fake = FakeEngine()
    fake.create_network({"Name": "overweave", "Driver": "overlay", "IPAM": {}})
    return fake


def list_teardown_refusals(engine, **more):
    site = make_deployed_site(inventory_of(2, **more))
    site.boxes["host2"].containers["known"] = ["nginx", True, {}]
    facts = site.facts()
    return check_store_only_containers(facts, plan_teardown(facts), lambda host: engine)


def test_user_containers_still_registered_on_overlay_by_dead_host_block_teardown(engine):
    engine.left_behind |= {("overweave", n) for n in ("overweave-anchor-overweave-host3", "known")}
    assert list_teardown_refusals(engine) == [], (
        "ours are taken off it, and those of hosts that answer are named by them"
    )
    engine.left_behind |= {("overweave", "web"), ("other", "db")}
    (refused,) = list_teardown_refusals(engine)
    assert isinstance(refused, Refused)
    assert refused.message == "containers on the overlay are on none of these hosts: web"


@pytest.mark.parametrize("silent", [None, StoreFacts("", frozenset())])
def test_attached_containers_block_teardown_while_store_is_down(silent):
    """Engines don't list the overlay without their store, and its containers would not start again without
    it."""
    site = make_deployed_site(inventory_of(2))
    site.boxes["host2"].containers["web"] = ["nginx", True, {}, ("overweave",)]
    del site.shared["overweave"]
    facts = site.facts().with_part(ClusterFacts, store=silent)
    (refused,) = check_removed_network_unused(facts, plan_teardown(facts))
    assert str(refused) == (
        "host2: containers are on the overlay here: web\n"
        "  -> take them off it with `docker stop web; docker network disconnect -f overweave web` there, or "
        "remove them"
    )
    site.boxes["host2"].containers.pop("web")
    assert (
        check_removed_network_unused(site.facts().with_part(ClusterFacts, store=silent), plan_teardown(facts))
        == []
    )


def test_failed_network_lookup_does_not_block_teardown(engine):
    engine.remove_network("overweave")
    assert list_teardown_refusals(engine) == []
