"""Finding the network that two containers share, or the reason why no path connects them."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.traffic.trace.sides import ID, make_container

from overweave.core.errors import UsageError
from overweave.remote.facts.docker.containers import ContainerEndpoint
from overweave.traffic.trace.common_network import find_shared_endpoints
from overweave.traffic.trace.model import NoPathReason


def make_endpoint(network, network_id, n):
    return ContainerEndpoint(network, network_id, "e", f"172.17.0.{n}", 16, "", "172.17.0.254")


def make_bridge_container(n, network="bridge", network_id="b" * 64, **more):
    return make_container(n, mode=network, endpoints=(make_endpoint(network, network_id, n),), **more)


def expect_no_path(source, target):
    found = find_shared_endpoints(source, target)
    assert isinstance(found, NoPathReason)
    return found


def test_shared_overlay_is_found():
    (found,) = find_shared_endpoints(make_container(1), make_container(2))
    assert found.network_id == ID
    assert found.address == "10.211.0.1"


def test_shared_networks_are_sorted_by_name_or_limited_to_requested():
    ends = [
        replace(
            make_container(n), endpoints=(*make_container(n).endpoints, make_endpoint("shop", "c" * 64, n))
        )
        for n in (1, 2)
    ]
    assert [e.network for e in find_shared_endpoints(*ends)] == ["overweave", "shop"]
    assert [e.network for e in find_shared_endpoints(*ends, "shop")] == ["shop"]
    with pytest.raises(UsageError) as caught:
        find_shared_endpoints(*ends, "bridge")
    assert str(caught.value) == (
        "--network bridge: web and db are not both on it\n  -> they share overweave, shop"
    )


def test_same_named_bridges_on_two_hosts_are_not_shared():
    found = expect_no_path(make_bridge_container(1), make_bridge_container(2, network_id="d" * 64))
    assert found.seen == (
        "web and db have no network in common, and are on two hosts: bridge is another network on each, for "
        "a bridge ends at its host"
    )
    assert found.fix == "connect both to one overlay network: `docker network connect overweave CONTAINER`"
    assert found.networks == (
        ("web on host1", "bridge (172.17.0.1)"),
        ("db on host2", "bridge (172.17.0.2)"),
    )


def test_different_bridges_on_same_host_suggest_network_connect():
    found = expect_no_path(make_bridge_container(1), make_bridge_container(2, "shop", "c" * 64, host="host1"))
    assert found.fix == "`docker network connect shop web` on host1"
    # Nothing can be connected to the default bridge under that name for the sake of names: the other way.
    found = expect_no_path(make_bridge_container(1, "shop", "c" * 64), make_bridge_container(2, host="host1"))
    assert found.fix == "`docker network connect shop db` on host1"


@pytest.mark.parametrize(
    ("changes", "seen", "fix"),
    [
        (
            {"running": False, "pid": 0},
            "db on host2 does not run: without a process there is no sandbox and no address",
            "`docker start db` on host2",
        ),
        (
            {"mode": "host", "endpoints": ()},
            "db uses the network of host2 itself (--network host): it has no sandbox, no eth0 and no address "
            "of its own, and no network that it could share",
            "reach it at an address of host2, at the port that it listens on; or run it again without "
            "--network host",
        ),
        (
            {"mode": "none", "endpoints": ()},
            "db on host2 has a sandbox with nothing but loopback (--network none)",
            "run it again with --network overweave",
        ),
    ],
)
def test_trace_finds_no_path_if_container_is_stopped_or_uses_network_host_or_none(changes, seen, fix):
    for ends in (
        (make_container(1), make_container(2, **changes)),
        (make_container(2, **changes), make_container(1)),
    ):
        found = expect_no_path(*ends)
        assert (found.seen, found.fix) == (seen, fix)
        assert [who for who, _ in found.networks] == [f"{end.name} on {end.host}" for end in ends]


def test_trace_between_containers_sharing_a_network_namespace_points_to_localhost():
    sidecar = make_container(2, host="host1", shares="web", endpoints=make_container(1).endpoints)
    assert expect_no_path(make_container(1), sidecar).seen == (
        "web and db share one sandbox: they reach each other at 127.0.0.1"
    )
