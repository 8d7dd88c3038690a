"""Asks an engine what it knows of a swarm's overlays: peers, names and addresses."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from ipaddress import ip_address, ip_network

from overweave.agent.model.docker_insides import BALANCER_PREFIX
from overweave.core.frozen import frozen
from overweave.core.protocols import EngineReader, Json, call_ignoring_404
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.base.parsing import get_nested, require_list, require_text, translate_parse_errors
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.docker.networks import parse_network_endpoints
from overweave.remote.facts.store.records import EndpointRecord
from overweave.remote.facts.swarm.records import is_user_overlay


@frozen
class EngineOverlayState:
    """A Docker engine's own state on the swarm overlays that its containers use.

    - ``endpoints``: the endpoints of the engine's load balancers, which answer for services.
    - ``peers``: the addresses that the engine sees in each network's gossip, by network ID.
    """

    endpoints: tuple[EndpointRecord, ...] = ()
    peers: Mapping[str, frozenset[str]] = field(default_factory=dict)


def gather_engine_overlay_state(
    engine: EngineReader, engine_facts: Engine | Absent, locator: str
) -> EngineOverlayState:
    """Gather an engine's load balancer endpoints and gossip peers on each of the users' overlays.

    ``locator`` is the address that the engine advertises. Raises `EngineError`, also for an answer that
    makes no sense.
    """
    endpoints: list[EndpointRecord] = []
    peers = {}
    for network in engine_facts.networks if isinstance(engine_facts, Engine) else ():
        if not is_user_overlay(network):
            continue
        # A worker has a network only while a container uses it.
        if (answer := call_ignoring_404(engine.network, network.id)) is None:
            continue
        with translate_parse_errors(
            f"the engine's answer about network {network.name} can't be read",
            f"`docker network inspect {network.name}`",
        ):
            peers[network.id] = frozenset(
                require_text(peer.get("IP")) for peer in require_list(answer.get("Peers"))
            )
            endpoints += _parse_balancer_endpoints(answer, network.id, locator)
    return EngineOverlayState(tuple(endpoints), peers)


def fetch_gossiped_names(engine: EngineReader, network: str) -> frozenset[str]:
    """Return the names of the plain containers on a network that the engine has learned of through gossip."""
    answer = engine.network(network, verbose=True)
    with translate_parse_errors(
        f"the engine's answer about network {network} can't be read", f"`docker network inspect -v {network}`"
    ):
        # Plain containers are the tasks of a service without a name.
        return frozenset(
            require_text(task["Name"]) for task in require_list(get_nested(answer, "Services", "", "Tasks"))
        )


def is_address_free(engine: EngineReader, network: str, address: str, container: str) -> bool:
    """Return whether a container can have an address on a network that its engine is on.

    Only the gossip also knows the addresses of the nodes' load balancers.
    """
    answer = engine.network(network, verbose=True)
    with translate_parse_errors(
        f"the engine's answer about network {network} can't be read", f"`docker network inspect -v {network}`"
    ):
        services = (answer.get("Services") or {}).values()
        holders = [(e.name, e.address.partition("/")[0]) for e in parse_network_endpoints(answer)]
        holders += [(t["Name"], t["EndpointIP"]) for s in services for t in require_list(s.get("Tasks"))]
        holders += [("", service.get("VIP")) for service in services]
        subnets = (
            ip_network(pool["Subnet"], strict=False)
            for pool in require_list(get_nested(answer, "IPAM", "Config"))
        )
        is_taken = any(held == address and name != container for name, held in holders)
        return not is_taken and any(ip_address(address) in subnet for subnet in subnets)


def _parse_balancer_endpoints(answer: Json, network_id: str, locator: str) -> list[EndpointRecord]:
    """Return the load balancer endpoints of an inspected network. ``locator`` is the address that their
    engine advertises."""
    return [
        EndpointRecord(
            endpoint.id, endpoint.name, network_id, endpoint.address.partition("/")[0], endpoint.mac, locator
        )
        for endpoint in parse_network_endpoints(answer)
        if endpoint.holder.startswith(BALANCER_PREFIX)
    ]
