"""The swarm's ingress network, and removed ones that engines still have. Pure.

An engine tries once to delete its instance of a removed ingress network. That fails while a task is on it,
and only a restart of the engine removes it then (moby, daemon/network.go: releaseIngress).
"""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.findings import Finding, error
from overweave.network.engines.restarts import make_restart_step
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import READY
from overweave.remote.steps import Stage

INGRESS_REMOVAL_SECONDS = 10.0
"""How long engines may take to follow the removal."""
LEFTOVER_IMPACT = (
    "a new one can't take its name or subnet there, so no task that publishes a port starts on the node"
)
LEFTOVER_FIX = "`overweave repair` restarts the engine, and asks first if containers stop with it"


def find_ingress_ids(facts: FleetFacts) -> frozenset[str] | None:
    """Return the id of the swarm's ingress network as a set, which is empty if it has none. Returns None if
    no manager can tell."""
    managers = [host for name, host in facts.hosts.items() if facts.manager((name,))]
    if not managers or not facts.led_swarm:
        return None
    return frozenset(n.id for host in managers for n in host.networks if n.is_ingress and not n.instance)


def check_leftover_ingress(facts: FleetFacts) -> list[Finding]:
    """Return an error for each node that still has an ingress network which its swarm has removed."""
    ids = find_ingress_ids(facts)
    findings = []
    for name, host in facts.hosts.items():
        node = facts.node(name)
        if ids is None or node is None or node.state != READY:
            continue
        for network in host.networks:
            if network.is_ingress and network.id not in ids:
                label = f"{network.name} (id {network.id[:12]})"
                message = f"its engine still has the ingress network {label}, which the swarm has removed"
                findings.append(
                    error(
                        "swarm.former-ingress", message, matters=LEFTOVER_IMPACT, fix=LEFTOVER_FIX, host=name
                    )
                )
    return findings


def plan_leftover_ingress_removal(facts: FleetFacts, outside: Collection[str]) -> Stage:
    """Plan to restart those engines that would keep an ingress network, among the deployed hosts that are
    ``outside`` the swarm by then."""
    keeping = {finding.host for finding in check_leftover_ingress(facts)}
    keeping |= {
        name
        for name, host in facts.hosts.items()
        if not host.member.there and any(n.is_ingress and n.scope == "swarm" for n in host.networks)
    }
    why = "nothing else removes the ingress network that it has kept"
    hosts = (facts.hosts[name] for name in outside if name in keeping)
    steps = (make_restart_step(host.name, why, host.engine, same=True) for host in hosts if host.before)
    return Stage("leftover ingress", tuple(steps))
