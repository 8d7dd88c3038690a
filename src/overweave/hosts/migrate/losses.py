"""What users have added to the swarm and would lose on the way back to the store. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.backends.swarm import nodes as swarm_nodes
from overweave.backends.swarm.staying import list_contents
from overweave.core.errors import Refused
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.swarm.contents import Contents, Service
from overweave.remote.facts.swarm.nodes import SwarmFacts

from .turn import Site

SERVICE = "com.docker.swarm.service.name"


def refusals_for_losses(site: Site, swarm: SwarmFacts | None) -> list[Refused]:
    """Refuses the way back while there are services, configs or foreign nodes: a cluster store has none of
    these. ``swarm`` comes from a manager; without one, services are recognised by their tasks."""
    if not any(host.note for host in site.state.values()) or not any(map(site.joined, site.fleet.names)):
        return []
    contents = swarm.contents if swarm else None
    nodes = swarm_nodes.foreign_nodes(replace(site.facts, swarm=swarm))
    losses = list_contents(
        contents or Contents(services=tuple(map(Service, _served(site)))),
        sorted(_networks(site) - site.networks.keys()),
        [node.name for node in nodes],
    )
    if not losses:
        return []
    return [
        Refused(
            f"the rollback removes the swarm, and with it {'; '.join(losses)}",
            hint="remove them first, or keep the swarm: `fab migrate --finish`",
        )
    ]


def _engines(site: Site) -> list[Engine]:
    return [e for name in site.fleet.names if isinstance(e := site.host(name).engine, Engine)]


def _networks(site: Site) -> set[str]:
    return {
        network.name
        for engine in _engines(site)
        for network in engine.networks
        if network.scope == "swarm" and not network.is_ingress
    }


def _served(site: Site) -> list[str]:
    containers = (c for engine in _engines(site) for c in engine.containers if c.running)
    return sorted({c.labels[SERVICE] for c in containers if SERVICE in c.labels})
