"""A move that can't succeed is refused while it is planned."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of

from overweave.network.planning.network import build_request
from overweave.network.planning.replacement import check_moves
from overweave.remote.steps.endpoints import DetachContainer

POOL = {"Subnet": "172.28.0.0/24", "IPRange": "172.28.0.224/27", "Gateway": "172.28.0.225"}


def list_refusals(containers, driver="bridge", *, running=True):
    """Check the move of ``containers``, each a host, a name and a fixed address or ""."""
    site, steps = Site(inventory_of(2)), []
    for host, name, address in containers:
        site.boxes[host].containers[name] = ["nginx", running, {}, ("shop",)]
        steps.append(DetachContainer(host, "", name, "shop", {"IPAMConfig": {"IPv4Address": address}}))
    successors = {(host, "shop"): build_request("shop", driver, [POOL], {}) for host in site.boxes}
    return [refusal.message for refusal in check_moves(site.facts(), successors, steps)]


def make_replicas(count, host="host1"):
    return [(host, f"web-{host}-{number}", "") for number in range(count)]


def test_block_must_hold_the_running_containers_and_the_anchor():
    assert (
        list_refusals([*make_replicas(29), ("host1", "db", "172.28.0.2"), *make_replicas(29, "host2")]) == []
    )
    assert list_refusals(make_replicas(40), running=False) == []
    assert list_refusals(make_replicas(30)) == [
        "30 containers run on network shop, and the new network has addresses for 29 on this host"
    ]


def test_overlay_must_hold_the_containers_of_all_hosts():
    assert list_refusals(make_replicas(15) + make_replicas(15, "host2"), "overlay") == [
        "30 containers run on network shop, and the new network has addresses for 28"
    ]


@pytest.mark.parametrize(
    ("address", "problem"),
    [
        ("172.29.0.2", "which the new network lacks on this host"),
        ("172.28.0.225", "which is the new network's gateway"),
        ("172.28.0.2", "and so has db on host1"),
    ],
)
def test_fixed_address_must_be_free_on_the_new_network(address, problem):
    containers = [("host1", "db", "172.28.0.2"), ("host2", "web", address)]
    assert list_refusals(containers) == [f"web has the fixed address {address}, {problem}"]


def test_cluster_store_takes_each_name_once():
    (refusal,) = list_refusals([("host1", "web", ""), ("host2", "web", "")], "overlay")
    assert refusal.startswith("host1, host2 each have a container web")
