"""Tests what hosts remember of their overlays, from engines with 20.10.5 and from malformed answers."""

from __future__ import annotations

import copy
from dataclasses import replace

import pytest
from tests.golden.test_plans import make_deployed_site
from tests.unit.remote.facts.lost import ANONYMOUS_ID, CAPTURED, NETWORK, parse_captured_endpoints

from overweave.backends.cluster_store.facts import local_overlays
from overweave.backends.cluster_store.facts.local_overlays import (
    LocalOverlayState,
    OverlayConnection,
    OverlaySubnet,
    parse_overlay_connections,
)
from overweave.core.command import CommandResult
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.model import Access, Host
from overweave.remote.facts.net.namespaces import Link, Namespace
from overweave.remote.facts.swarm.nodes import SwarmMembership

WEB = CAPTURED["containers"]["host1"][0]
VXLAN = Link("vxlan0", 5, "vxlan", "", 1450, True, True, "br0", 0, 256, 4789, "", (), 0, 0)
BRIDGE = Link("br0", 2, "bridge", "", 1450, True, True, "", 0, 0, 0, "", ("10.211.0.1/16",), 0, 0)


def test_endpoint_is_parsed_with_aliases_and_fixed_address():
    web = next(container for container in parse_captured_endpoints("host1") if container.container == "web")
    assert web == OverlayConnection(
        host="host1",
        container="web",
        network=NETWORK,
        network_name="overweave",
        endpoint="9d259d7bf10ec04a109a46b1e5ad6942d1d544f7c84b36f243f2a2938c458108",
        sandbox="6ca483f1fc4a7faa646808cd3e504a9318b958da60bc49274f27625e6f228e01",
        address="10.211.5.5",
        mac="02:42:0a:d3:05:05",
        aliases=("www", "site", "eed6f02c1d08"),
        created="2026-11-22T02:02:44.648054072Z",
    )
    assert str(web) == "web on host1"


def test_own_helper_containers_are_flagged_as_ours_and_unnamed_containers_as_anonymous():
    assert {container.container for container in parse_captured_endpoints("host3") if container.ours} == {
        "overweave-anchor-overweave-host3"
    }
    assert {
        container.container for container in parse_captured_endpoints("host3") if container.anonymous
    } == {"cool_tharp"}
    assert ANONYMOUS_ID.startswith("6aece622d47f")


def test_container_without_overlay_endpoint_is_skipped():
    stopped = copy.deepcopy(WEB)
    stopped["NetworkSettings"]["Networks"]["overweave"]["EndpointID"] = ""
    assert list(parse_overlay_connections(stopped, "host1", [NETWORK])) == []
    assert list(parse_overlay_connections(WEB, "host1", ["b" * 64])) == []


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("EndpointID", "../../nodes"),
        ("EndpointID", ["x"]),
        ("IPAddress", "10.211.5"),
        ("IPAddress", ""),
        ("MacAddress", 7),
        ("Aliases", "www"),
    ],
)
def test_malformed_endpoint_field_raises_parse_error(key, value):
    raw = copy.deepcopy(WEB)
    raw["NetworkSettings"]["Networks"]["overweave"][key] = value
    with pytest.raises((ValueError, LookupError, TypeError, AttributeError)):
        list(parse_overlay_connections(raw, "host1", [NETWORK]))


def test_invalid_creation_time_is_dropped():
    raw = copy.deepcopy(WEB) | {"Created": "yesterday"}
    assert [container.created for container in parse_overlay_connections(raw, "host1", [NETWORK])] == [""]


def test_subnet_gateway_and_vni_come_from_newest_namespace():
    old = Namespace("1-ff28f29359", 1, (replace(VXLAN, vni=300), BRIDGE), (), (), (), "ff28f29359")
    new = Namespace("2-ff28f29359", 2, (VXLAN, BRIDGE), (), (), (), "ff28f29359")
    spaces = {space.name: space for space in (old, new)}
    (segment,) = local_overlays.list_overlay_subnets(spaces, NETWORK)
    assert segment == OverlaySubnet(segment.subnet, "10.211.0.1", 256, 1450)
    assert str(segment.subnet) == "10.211.0.0/16"


@pytest.mark.parametrize(
    "links",
    [(), (BRIDGE,), (VXLAN,), (replace(VXLAN, port=8472), BRIDGE), (replace(VXLAN, vni=0), BRIDGE)],
)
def test_namespace_without_both_bridge_and_docker_vxlan_device_yields_no_overlay_subnets(links):
    spaces = {"1-ff28f29359": Namespace("1-ff28f29359", 1, links, (), (), (), "ff28f29359")}
    assert list(local_overlays.list_overlay_subnets(spaces, NETWORK)) == []


class CannedHost:
    """A host whose script prints the given parts, and whose engine has the given containers."""

    def __init__(self, *parts, status=0, containers=()):
        self.host, self._parts, self._status = Host("h", Access("10.0.0.1")), parts, status
        self.engine = self
        self._containers = containers

    def ask(self, *queries):
        mark = queries[0].words[4]
        output = "".join(f"{part}\n{mark}\n" for part in self._parts)
        first, *others = (CommandResult(query, self._status, output, "ip: not found") for query in queries)
        return (first, *(replace(result, stdout="") for result in others))

    def containers(self):
        return [answers[0] for answers in self._containers]

    def container(self, name):
        for listed, inspected in self._containers:
            if listed["Names"] == [f"/{name}"] and inspected:
                return inspected
        raise EngineError("no such container", status=404)


HOST_LINKS = ("host 1", '[{"ifname": "lo"}]', "[]", "[]", "[]")
OVERLAY_LINKS = (
    "1-ff28f29359 2\nof ff28f29359",
    '[{"ifname": "br0", "addr_info": [{"family": "inet", "local": "10.211.0.1", "prefixlen": 16}]},'
    ' {"ifname": "vxlan0", "master": "br0", "mtu": 1450,'
    ' "linkinfo": {"info_kind": "vxlan", "info_data": {"id": 256, "port": 4789}}}]',
    "[]",
    "[]",
    "[]",
)
LISTED_WEB = {"Names": ["/web"], "State": "running", "NetworkSettings": WEB["NetworkSettings"]}
FACTS = make_deployed_site().facts().hosts["host1"]


def test_reading_hosts_overlays_returns_subnets_and_skips_containers_removed_meanwhile():
    host = CannedHost(
        *HOST_LINKS, *OVERLAY_LINKS, containers=[(LISTED_WEB, WEB), (LISTED_WEB | {"Names": ["/gone"]}, None)]
    )
    found = local_overlays.gather_local_overlays(host, FACTS)
    assert [str(member) for member in found.joined] == ["web on h"]
    assert [segment.vni for segment in found.segments[NETWORK]] == [256]
    assert (
        local_overlays.gather_local_overlays(CannedHost(*HOST_LINKS, containers=[(LISTED_WEB, WEB)]), FACTS)
        == LocalOverlayState()
    )


def test_no_cluster_store_overlays_are_read_from_docker_that_is_stopped_or_in_a_swarm():
    for changes in ({"running": False}, {"member": SwarmMembership("active")}):
        facts = replace(FACTS, engine=replace(FACTS.engine, **changes))
        assert local_overlays.gather_local_overlays(None, facts) == LocalOverlayState()


@pytest.mark.parametrize(("status", "parts"), [(0, ()), (1, HOST_LINKS)])
def test_failed_namespace_inspection_raises_error(status, parts):
    with pytest.raises(OverweaveError) as caught:
        local_overlays.gather_local_overlays(CannedHost(*parts, status=status), FACTS)
    assert str(caught.value) == (
        "h: its network namespaces could not be inspected: ip: not found\n"
        "  -> is iproute2 4.17 or later there, and nsenter?"
    )


def test_malformed_container_id_raises_error_naming_host():
    host = CannedHost(*HOST_LINKS, *OVERLAY_LINKS, containers=[(LISTED_WEB, WEB | {"Id": "../x"})])
    with pytest.raises(OverweaveError) as caught:
        local_overlays.gather_local_overlays(host, FACTS)
    assert str(caught.value) == (
        "h: the engine's containers make no sense: ValueError: '../x' is no id\n"
        "  -> please report this with the output of `docker ps -a` and `docker inspect`"
    )
