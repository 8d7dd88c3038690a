"""The swarm's ingress network, and removed ones that engines still have. Pure.

An engine tries once to delete its instance of a removed ingress network. That fails while a task is on it,
and only a restart of the engine removes it then (moby, daemon/network.go: releaseIngress).
"""

from __future__ import annotations

from overweave.core.findings import Finding, error
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import READY

SECONDS = 10.0
"""How long engines may take to follow the removal."""
MATTERS = "a new one can't take its name or subnet there, so no task that publishes a port starts on the node"
FIX = "`fab repair` restarts the engine, and asks first if containers stop with it"


def current(facts: FleetFacts) -> frozenset[str] | None:
    """The id of the swarm's ingress network, none if it has none. None if no manager can tell."""
    managers = [host for name, host in facts.hosts.items() if facts.manager((name,))]
    if not managers or not facts.led_swarm:
        return None
    return frozenset(n.id for host in managers for n in host.networks if n.is_ingress and not n.instance)


def left_over(facts: FleetFacts) -> list[Finding]:
    """The nodes that still have an ingress network which their swarm has removed."""
    ids = current(facts)
    findings = []
    for name, host in facts.hosts.items():
        node = facts.node(name)
        if ids is None or node is None or node.state != READY:
            continue
        for network in host.networks:
            if network.is_ingress and network.id not in ids:
                which = f"{network.name} (id {network.id[:12]})"
                seen = f"its engine still has the ingress network {which}, which the swarm has removed"
                findings.append(error("swarm.former-ingress", seen, matters=MATTERS, fix=FIX, host=name))
    return findings
