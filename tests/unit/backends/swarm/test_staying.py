"""What is said of a swarm that stays; what is done then is in tests/golden."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import begun, deployed, settle

from overweave.backends.swarm.staying import describe_staying, refusals

WANTED = inventory_of(3, backend="swarm", store={})
TASK = ["nginx", True, {"com.docker.swarm.task.id": "x"}]


def test_all_that_users_have_in_a_swarm_keeps_it():
    site = deployed(WANTED)
    assert describe_staying(site.facts()) == []
    site.services, site.secrets = {"api": [], "shop": []}, ["password"]
    site.shared["theirs"] = ["overlay", "swarm", ["10.0.9.0/24"], {}]
    site.nodes["n9"] = {"name": "by-hand", "role": "worker", "address": "10.0.0.99"}
    assert describe_staying(site.facts()) == [
        "host1, host2, host3 stay in the swarm, which has services api, shop; secret password; "
        "network theirs; node by-hand"
    ]


def test_of_a_swarm_that_was_there_before_only_hosts_in_use_stay():
    site = Site(WANTED)
    begun(site, "host1")
    settle(site)
    site.shared["theirs"] = ["overlay", "swarm", ["10.0.9.0/24"], {}]
    site.boxes["host2"].containers["shop.1"] = TASK
    assert describe_staying(site.facts()) == ["host2 stays in the swarm: it runs shop.1"]


@pytest.mark.parametrize(
    ("hosts", "said"),
    [
        (("host1", "host2"), "the swarm has no leader, so nobody knows what users have in it"),
        (("host3",), "host3 can't find out what users have in the swarm: none of its managers answers"),
    ],
)
def test_a_swarm_that_nobody_can_look_into_is_left_alone(hosts, said):
    site = deployed(inventory_of(3, backend="swarm", store={}, swarm={"managers": 1}))
    site.nodes["n8"] = site.nodes["n9"] = {"name": "gone", "role": "manager", "gone": True}
    site.wanted = site.wanted | {"hosts": {n: host for n, host in WANTED["hosts"].items() if n in hosts}}
    (refused,) = refusals(site.facts())
    assert refused.message == said
