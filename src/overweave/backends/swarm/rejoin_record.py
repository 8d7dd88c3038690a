"""What a host has in its swarm that it loses when it leaves. It keeps a record until it is back."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, field
from typing import Any

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.core.command import query_file
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.base.parsing import require_text, translate_parse_errors
from overweave.remote.facts.docker.engine import MANAGED_LABELS, Container, Engine
from overweave.remote.facts.swarm.migration import parse_container
from overweave.remote.facts.swarm.nodes import ACTIVE, Node
from overweave.remote.facts.system.before import REJOIN_FILE

EndpointConfigs = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""The settings of ``EndpointConfig``, by container and network."""


@frozen
class RejoinRecord:
    """The state that a host saves before it leaves its swarm, to restore when it joins again.

    - ``node``: the node ID that the host had; "" if it is unknown.
    - ``stand_in``: the ID of the worker that is promoted to manager while the host is away; "" if the
      swarm has other managers.
    - ``seats``: the network settings of the host's containers, by container and network.
    """

    node: str = ""
    manager: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    stand_in: str = ""
    seats: EndpointConfigs = field(default_factory=dict)
    availability: str = ACTIVE

    @classmethod
    def from_node(cls, node: Node) -> RejoinRecord:
        """Build a record from a node's id, role, labels and availability."""
        return cls(node.id, bool(node.manager), node.spec.get("Labels") or {}, availability=node.availability)

    def text(self) -> str:
        """Serialize the record as the JSON file that the host keeps."""
        return json.dumps(asdict(self), indent=1, sort_keys=True)


def read_rejoin_record(reader: Reader) -> RejoinRecord:
    """Read the node settings and container connections that a host saved before it left its swarm. Raises
    `Refused` if the file can't be read."""
    (result,) = reader.ask(query_file('cat "$1"', REJOIN_FILE))
    hint = "remove it, run `overweave deploy-overlay`, and connect the host's containers again by hand"
    with translate_parse_errors(
        f"{REJOIN_FILE} can't be read", error=Refused, host=reader.host.name, hint=hint
    ):
        raw = json.loads(result.stdout)
        endpoint_configs = {
            require_text(container): {
                require_text(network): dict(settings) for network, settings in networks.items()
            }
            for container, networks in raw["seats"].items()
        }
        return RejoinRecord(
            require_text(raw["node"]),
            raw["manager"] is True,
            dict(raw["labels"]),
            require_text(raw["stand_in"]),
            endpoint_configs,
            require_text(raw.get("availability", ACTIVE)),
        )


def list_returning_containers(engine: Engine) -> list[Container]:
    """List the containers that get their addresses back in a rejoin: users' and holders that run."""
    alive = (c for c in engine.containers if c.running or c.paused)
    return [c for c in alive if HOLD_LABEL in c.labels or MANAGED_LABELS.isdisjoint(c.labels)]


def gather_connections(reader: Reader, engine: Engine) -> EndpointConfigs:
    """Return the endpoint settings of the users' running containers on the swarm's networks. Stopped
    containers are skipped, because they find the networks again by name."""
    networks = {network.name for network in engine.networks if network.scope == "swarm"}
    with translate_parse_errors("the engine's answer about its containers can't be read", "`docker inspect`"):
        connected = [
            parse_container(reader.engine.container(c.name), networks)
            for c in list_returning_containers(engine)
            if networks & {*c.networks}
        ]
    return {
        container.name: {network: connection.settings for network, connection in container.seats.items()}
        for container in connected
    }
