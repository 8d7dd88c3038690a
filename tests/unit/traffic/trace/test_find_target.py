"""Tests how a trace finds its target on another host, where a network may have another id."""

from __future__ import annotations

import pytest
from tests.unit.sessions import FakeSessionFleet

from overweave.agent.model.compose_insides import SERVICE_LABEL
from overweave.agent.model.labels import ROUTED_LABEL
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.traffic.trace.find_container import list_alias_replicas

ENDPOINT = ContainerEndpoint("net", "id-of-host1", "e1", "10.64.0.2", 24, "", "")
CLIENT = ContainerFact("host1", "app", "a" * 64, "", running=True, pid=1, mode="", endpoints=(ENDPOINT,))
DATABASE = {
    "Id": "b" * 64,
    "Names": ["/shop-db-1"],
    "State": "running",
    "Labels": {SERVICE_LABEL: "db"},
    "NetworkSettings": {"Networks": {"net": {"NetworkID": "id-of-host2", "IPAddress": "10.64.1.2"}}},
}


def make_session(*ranges):
    """Return a session with a bridge on each host, as a slice of that routed range or, for "", of none."""
    fleet = FakeSessionFleet(2)
    for (host, engine), routed in zip(fleet.engines.items(), ranges, strict=True):
        labels = {ROUTED_LABEL: routed} if routed else {}
        engine.overlays["net"] = {"Name": "net", "Id": f"id-of-{host}", "Driver": "bridge", "Labels": labels}
    fleet.engines["host2"].there.append(DATABASE)
    return fleet.session()


def test_dns_alias_is_found_in_another_hosts_subnet_of_same_routed_network():
    replicas = list_alias_replicas(make_session("10.64.0.0/16", "10.64.0.0/16"), CLIENT, "db")
    assert [replica.word for replica in replicas] == ["host2:shop-db-1"]


@pytest.mark.parametrize("ranges", [("", ""), ("10.64.0.0/16", ""), ("10.64.0.0/16", "10.65.0.0/16")])
def test_alias_is_ignored_on_unrelated_network_with_same_name(ranges):
    assert list_alias_replicas(make_session(*ranges), CLIENT, "db") == []
