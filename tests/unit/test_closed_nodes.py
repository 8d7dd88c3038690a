"""Where a swarm takes no container, nothing is begun that needs one there."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.overlay.doctor.swarmed import SwarmOverlay
from tests.unit.sessions import Fleet

from overweave.backends.swarm.services import probe as services
from overweave.backends.swarm.services.matrix import HOST_PORT, MESH_PORT, ROBIN, VIRTUAL, ServiceProof
from overweave.backends.swarm.services.site import site_of
from overweave.core.declared_networks import WantedNetwork
from overweave.core.errors import Refused
from overweave.networks.declared import run as declared_run
from overweave.overlay import validate
from overweave.overlay.gather import gather_facts
from overweave.overlay.proof.choice import Choice
from overweave.overlay.proof.matrix import Verdict
from overweave.remote.steps import CreateNetwork, Stage, make_plan

OPENS = "`docker node update --availability active host2` on host1"


@pytest.fixture
def fleet():
    """Of two hosts, the second of which is drained."""
    made = Fleet(2, backend="swarm", store={}).begin()
    (node,) = (its for its in made.engines["host1"].nodes() if its["Description"]["Hostname"] == "host2")
    spec = node["Spec"] | {"Availability": "drain"}
    made.engines["host1"].change_node(node["ID"], node["Version"]["Index"], spec)
    return made


@pytest.mark.parametrize("fresh", [True, False], ids=["asked for", "as none stands there"])
def test_no_proof_begins_whose_containers_could_not_start(fleet, fresh):
    with pytest.raises(Refused) as caught:
        validate.validate(fleet.session(), Choice(fresh=fresh))
    assert (caught.value.host, caught.value.hint) == ("host2", OPENS)
    assert not any("creating container" in call for engine in fleet.engines.values() for call in engine.calls)


def test_no_listed_network_is_made_that_could_not_be_proven():
    overlay = SwarmOverlay()
    overlay.nodes[2] = {"availability": "drain"}
    network = WantedNetwork("blue", "overlay", ("host1", "host2", "host3"))
    its = replace(overlay.site.fleet, networks=(network,))
    plan = make_plan(Stage("networks", (CreateNetwork("host1", "listed", "blue", {}),)))
    assert declared_run._refuse_closed_nodes(overlay.live().facts.with_fleet(its), plan) == [], (
        "a pair is left"
    )
    overlay.nodes[3] = {"availability": "pause"}
    refused, _ = declared_run._refuse_closed_nodes(overlay.live().facts.with_fleet(its), plan)
    assert (refused.host, refused.hint) == ("host2", OPENS)
    assert declared_run._refuse_closed_nodes(overlay.live().facts.with_fleet(its), make_plan()) == []


def test_a_service_without_a_replica_is_told_with_the_nodes_name(fleet):
    closed = site_of(gather_facts(fleet.session())).closed
    assert closed == {"host2": ("the swarm runs no replica on host2: its node is ready, drain", OPENS)}


def test_without_an_ingress_network_no_port_of_the_mesh_is_asked_for():
    made = {mode: services.spec("a", "busybox", "n", "r", mode=mode, mesh=False) for mode in ("vip", "dnsrr")}
    assert {mode: len(its["EndpointSpec"]["Ports"]) for mode, its in made.items()} == {"vip": 0, "dnsrr": 1}
    checks = {kind: Verdict(kind != MESH_PORT, "") for kind in (ROBIN, VIRTUAL, HOST_PORT, MESH_PORT)}
    found = ServiceProof("overweave", ("a",), {"a": checks}, without_ingress=True)
    assert not found.green, "what was not proven is not green"
    (cause,) = found.causes
    assert cause.startswith(
        "the swarm has no ingress network, which the routing mesh needs: run `docker network c"
    )
