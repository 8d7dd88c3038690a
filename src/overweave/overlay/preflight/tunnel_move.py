"""Can an overlay that runs move into the tunnel?"""

from __future__ import annotations

from overweave.core.engine_versions import version
from overweave.core.findings import Finding, error, warning
from overweave.core.model import WIREGUARD_OVERHEAD
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.network import existing_overlay, underlay_mtu
from overweave.overlay.tunnel.move import is_outside
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import some

FIRST_WITH_RULES_BY_PORT = (4, 17)
ANEW = "run `fab destroy-overlay`, then `fab deploy-overlay --encrypt`"


def unnamed(facts: FleetFacts) -> list[str]:
    """Engines of the overlay that are on none of the hosts given."""
    if facts.fleet.in_swarm:
        own = {facts.node_id(name) for name in facts.fleet.names}
        nodes = facts.swarm.nodes.values() if facts.swarm else ()
        return sorted(node.name or node.id for node in nodes if node.id not in own)
    own = {str(a.ip) for host in facts.hosts.values() for i in host.interfaces.all for a in i.addresses}
    return sorted({node.rpartition(":")[0] for node in facts.store.nodes} - own) if facts.store else []


def whole_fleet(facts: FleetFacts) -> list[Finding]:
    """All hosts of the overlay have to move, and no host can come that needs the tunnel from its start."""
    if not facts.fleet.tunnel or not is_outside(facts):
        return []
    findings = [
        error(
            "tunnel.move",
            "it can join the overlay only when that is in the tunnel",
            fix="run `fab deploy-overlay --encrypt` with the other hosts first, and then with all",
            host=name,
        )
        for name in facts.fleet.names
        if name not in facts.fleet.tunnel.keeping
    ]
    if others := unnamed(facts):
        findings.append(
            error(
                "tunnel.swarm" if facts.fleet.in_swarm else "tunnel.store",
                f"the overlay has more hosts than were named: {some(others)}",
                matters="they would be cut off when its ports are closed",
                fix="name all of them; `fab remove-host NAME --dead` removes one that is gone",
            )
        )
    return findings


def hosts(facts: FleetFacts) -> list[Finding]:
    """Hosts whose packets no route can lead into the tunnel."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return []
    findings = []
    for name in facts.fleet.names:
        host = facts.hosts[name]
        release = host.tunnel.tools.release
        if release and version(release) < FIRST_WITH_RULES_BY_PORT:
            seen = f"Linux {release} can't route by ports, as 4.17 and later can"
            findings.append(error("tunnel.move", seen, fix=f"boot a newer kernel; or {ANEW}", host=name))
        if host.tunnel.settings or name not in facts.fleet.tunnel.keeping:
            continue
        if isinstance(host.engine, Engine) and host.engine.member.active:
            known = dict.fromkeys((host.engine.member.address, host.advertised))
            if len(known) > 1 or not host.interfaces.holding(host.advertised):
                findings.append(
                    error(
                        "tunnel.swarm",
                        f"its swarm knows it by {' and '.join(known)}",
                        matters="only a node with one address, which is its own, can move into the tunnel",
                        fix="let it leave the swarm, and join with one address; or leave the tunnel out",
                        host=name,
                    )
                )
    return findings


def split_packets(facts: FleetFacts) -> list[Finding]:
    """An overlay whose full packets are too large for the cards below the tunnel."""
    fleet = facts.fleet
    if not fleet.tunnel:
        return []
    network, cards = existing_overlay(facts), underlay_addresses(facts)[0]
    if network is None or not cards:
        return []
    name = min(cards, key=lambda host: cards[host].mtu)
    card = cards[name]
    fits = card.mtu - WIREGUARD_OVERHEAD
    if underlay_mtu(network) <= fits:
        return []
    return [
        warning(
            "tunnel.mtu",
            f"network {network.name} has the MTU {underlay_mtu(network)}, and {fits} fit into one packet of "
            f"the tunnel on {card.interface} of {name}",
            matters="full packets travel as two, which is slower, and some routers drop those",
            fix="when no container is on it: `fab deploy-overlay --replace-network "
            f"--mtu {fits if fleet.tunnel.keeping else card.mtu}`",
        )
    ]
