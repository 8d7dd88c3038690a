"""Who is on a network that is to go, as far as the store alone knows it; the rest is in tests/golden."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.contract.fakes import FakeEngine
from tests.golden.site import inventory_of
from tests.golden.test_plans import deployed

from overweave.backends.cluster_store.removal import unreached
from overweave.backends.cluster_store.teardown import teardown
from overweave.core.errors import Refused
from overweave.overlay.occupied import in_use
from overweave.remote.facts.fleet import StoreFacts


@pytest.fixture
def engine():
    fake = FakeEngine()
    fake.create_network({"Name": "overweave", "Driver": "overlay", "IPAM": {}})
    return fake


def found(engine, **more):
    site = deployed(inventory_of(2, **more))
    site.boxes["host2"].containers["known"] = ["nginx", True, {}]
    facts = site.facts()
    return unreached(facts, teardown(facts), lambda host: engine)


def test_containers_of_an_engine_that_died_hold_the_network(engine):
    engine.left_behind |= {("overweave", n) for n in ("overweave-anchor-overweave-host3", "known")}
    assert found(engine) == [], "ours are taken off it, and those of hosts that answer are named by them"
    engine.left_behind |= {("overweave", "web"), ("other", "db")}
    (refused,) = found(engine)
    assert isinstance(refused, Refused)
    assert refused.message == "containers on the overlay are on none of these hosts: web"


@pytest.mark.parametrize("silent", [None, StoreFacts("", frozenset())])
def test_an_overlay_that_engines_do_not_show_is_in_use_all_the_same(silent):
    """Without their store, engines don't list it. Its containers would not start again without the store."""
    site = deployed(inventory_of(2))
    site.boxes["host2"].containers["web"] = ["nginx", True, {}, ("overweave",)]
    del site.shared["overweave"]
    facts = replace(site.facts(), store=silent)
    (refused,) = in_use(facts, teardown(facts))
    assert str(refused) == (
        "host2: containers are on the overlay here: web\n"
        "  -> take them off it with `docker stop web; docker network disconnect -f overweave web` there, or "
        "remove them"
    )
    site.boxes["host2"].containers.pop("web")
    assert in_use(replace(site.facts(), store=silent), teardown(facts)) == []


def test_a_store_that_can_not_tell_is_no_refusal(engine):
    engine.remove_network("overweave")
    assert found(engine) == []
