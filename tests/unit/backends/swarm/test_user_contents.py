"""Tests of the messages about a swarm that is kept on removal. The plans are tested in tests/golden."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import converge_site, init_foreign_swarm, make_deployed_site

from overweave.backends.swarm.user_contents import check_hosts_can_leave, describe_staying

INVENTORY = inventory_of(3, backend="swarm", store={})
TASK_CONTAINER = ["nginx", True, {"com.docker.swarm.task.id": "x"}]


def test_swarm_is_kept_for_user_services_secrets_networks_and_nodes():
    site = make_deployed_site(INVENTORY)
    assert describe_staying(site.facts()) == []
    site.services, site.secrets = {"api": [], "shop": []}, ["password"]
    site.shared["theirs"] = ["overlay", "swarm", ["10.0.9.0/24"], {}]
    site.nodes["n9"] = {"name": "by-hand", "role": "worker", "address": "10.0.0.99"}
    assert describe_staying(site.facts()) == [
        "host1, host2, host3 stay in the swarm, which has services api, shop; secret password; "
        "network theirs; node by-hand"
    ]


def test_teardown_keeps_added_hosts_in_preexisting_swarm_only_if_they_run_user_tasks():
    site = Site(INVENTORY)
    init_foreign_swarm(site, "host1")
    converge_site(site)
    site.shared["theirs"] = ["overlay", "swarm", ["10.0.9.0/24"], {}]
    site.boxes["host2"].containers["shop.1"] = TASK_CONTAINER
    assert describe_staying(site.facts()) == ["host2 stays in the swarm: it runs shop.1"]


@pytest.mark.parametrize(
    ("hosts", "said"),
    [
        (("host1", "host2"), "the swarm has no leader, so nobody knows what users have in it"),
        (("host3",), "host3 can't find out what users have in the swarm: none of its managers answers"),
    ],
)
def test_removal_refuses_swarm_that_cannot_be_inspected(hosts, said):
    site = make_deployed_site(inventory_of(3, backend="swarm", store={}, swarm={"managers": 1}))
    site.nodes["n8"] = site.nodes["n9"] = {"name": "gone", "role": "manager", "gone": True}
    site.wanted = site.wanted | {"hosts": {n: host for n, host in INVENTORY["hosts"].items() if n in hosts}}
    (refused,) = check_hosts_can_leave(site.facts())
    assert refused.message == said
