"""What a host has in its swarm that it loses when it leaves. It keeps a record until it is back."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, field
from typing import Any

from overweave.core.command import query_file
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.before import REJOIN
from overweave.remote.facts.engine import MANAGED_LABELS, Engine
from overweave.remote.facts.parsing import reading_answer, text

from .migration import parse_container
from .nodes import ACTIVE, Node

Seats = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""The settings of ``EndpointConfig``, by container and network."""


@frozen
class Rejoin:
    """``node`` is the id that the host had, "" if nobody knows one. ``stand_in`` is the id of a worker that
    manages the swarm meanwhile, "" if others do."""

    node: str = ""
    manager: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    stand_in: str = ""
    seats: Seats = field(default_factory=dict)
    availability: str = ACTIVE

    @classmethod
    def of(cls, node: Node) -> Rejoin:
        return cls(node.id, bool(node.manager), node.spec.get("Labels") or {}, availability=node.availability)

    def text(self) -> str:
        return json.dumps(asdict(self), indent=1, sort_keys=True)


def read_record(reader: Reader) -> Rejoin:
    """Raises `Refused` if the record can't be read."""
    (result,) = reader.ask(query_file('cat "$1"', REJOIN))
    hint = "remove it, run `fab deploy-overlay`, and connect the host's containers again by hand"
    with reading_answer(f"{REJOIN} can't be read", error=Refused, host=reader.host.name, hint=hint):
        raw = json.loads(result.stdout)
        seats = {text(c): {text(n): dict(s) for n, s in on.items()} for c, on in raw["seats"].items()}
        return Rejoin(
            text(raw["node"]),
            raw["manager"] is True,
            dict(raw["labels"]),
            text(raw["stand_in"]),
            seats,
            text(raw.get("availability", ACTIVE)),
        )


def gather_connections(reader: Reader, engine: Engine) -> Seats:
    """How the users' running containers are on the swarm's networks. Stopped ones find them again by name."""
    networks = {network.name for network in engine.networks if network.scope == "swarm"}
    users = (c for c in engine.containers if (c.running or c.paused) and not MANAGED_LABELS & c.labels.keys())
    with reading_answer("the engine's answer about its containers can't be read", "`docker inspect`"):
        connected = [
            parse_container(reader.engine.container(c.name), networks)
            for c in users
            if networks & {*c.networks}
        ]
    return {one.name: {network: to.settings for network, to in one.seats.items()} for one in connected}
