"""Tests that work which needs a container on a drained or paused swarm node is refused up front."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.swarmed import SwarmOverlay
from tests.unit.sessions import FakeSessionFleet

from overweave.backends.swarm.services import probe as services
from overweave.backends.swarm.services.matrix import (
    HOST_PORT,
    MESH_PORT,
    ROUND_ROBIN,
    VIRTUAL_ADDRESS,
    ServiceProof,
)
from overweave.backends.swarm.services.site import build_swarm_site
from overweave.checks import validate
from overweave.checks.gather import gather_facts
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.choice import Choice
from overweave.core.declared_networks import WantedNetwork
from overweave.core.errors import Refused
from overweave.deploy.declared import run as declared_run
from overweave.remote.steps import CreateNetwork, Stage, make_plan

ACTIVATE_NODE_HINT = "`docker node update --availability active host2` on host1"


@pytest.fixture
def fleet():
    """A swarm of two hosts, the second of which is drained."""
    swarm_fleet = FakeSessionFleet(2, backend="swarm", store={}).begin()
    (node,) = (
        candidate
        for candidate in swarm_fleet.engines["host1"].nodes()
        if candidate["Description"]["Hostname"] == "host2"
    )
    spec = node["Spec"] | {"Availability": "drain"}
    swarm_fleet.engines["host1"].change_node(node["ID"], node["Version"]["Index"], spec)
    return swarm_fleet


@pytest.mark.parametrize("fresh", [True, False], ids=["asked for", "as none stands there"])
def test_validate_refuses_drained_node_before_creating_containers(fleet, fresh):
    with pytest.raises(Refused) as caught:
        validate.validate(fleet.session(), Choice(fresh=fresh))
    assert (caught.value.host, caught.value.hint) == ("host2", ACTIVATE_NODE_HINT)
    assert not any("creating container" in call for engine in fleet.engines.values() for call in engine.calls)


def test_creating_inventory_overlay_is_refused_with_fewer_than_two_active_swarm_nodes():
    overlay = SwarmOverlay()
    overlay.nodes[2] = {"availability": "drain"}
    network = WantedNetwork("blue", "overlay", ("host1", "host2", "host3"))
    declared_fleet = replace(overlay.site.fleet, networks=(network,))
    plan = make_plan(Stage("networks", (CreateNetwork("host1", "listed", "blue", {}),)))
    assert (
        declared_run._refuse_unschedulable_nodes(overlay.live().facts.with_fleet(declared_fleet), plan) == []
    ), "a pair is left"
    overlay.nodes[3] = {"availability": "pause"}
    refused, _ = declared_run._refuse_unschedulable_nodes(
        overlay.live().facts.with_fleet(declared_fleet), plan
    )
    assert (refused.host, refused.hint) == ("host2", ACTIVATE_NODE_HINT)
    assert (
        declared_run._refuse_unschedulable_nodes(overlay.live().facts.with_fleet(declared_fleet), make_plan())
        == []
    )


def test_drained_node_is_named_as_reason_for_missing_replica(fleet):
    closed = build_swarm_site(gather_facts(fleet.session())).closed
    assert closed == {
        "host2": ("the swarm runs no replica on host2: its node is ready, drain", ACTIVATE_NODE_HINT)
    }


def test_service_check_without_ingress_network_publishes_no_routing_mesh_port_and_fails():
    specs = {
        mode: services.build_probe_spec("a", "busybox", "n", "r", mode=mode, mesh=False)
        for mode in ("vip", "dnsrr")
    }
    assert {mode: len(service_spec["EndpointSpec"]["Ports"]) for mode, service_spec in specs.items()} == {
        "vip": 0,
        "dnsrr": 1,
    }
    checks = {
        kind: Verdict(kind != MESH_PORT, "") for kind in (ROUND_ROBIN, VIRTUAL_ADDRESS, HOST_PORT, MESH_PORT)
    }
    found = ServiceProof("overweave", ("a",), {"a": checks}, without_ingress=True)
    assert not found.green, "what was not proven is not green"
    (cause,) = found.causes
    assert cause.startswith(
        "the swarm has no ingress network, which the routing mesh needs: run `docker network c"
    )
