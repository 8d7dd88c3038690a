"""Can an overlay that runs move into the tunnel?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.engine_versions import version
from overweave.core.findings import Finding, error, note, warning
from overweave.core.model import WIREGUARD_OVERHEAD
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.tunnel.move import is_outside
from overweave.overlay.tunnel.mtu import WIREGUARD_OVERHEAD_IPV4, largest_inner_packet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import some

FIRST_WITH_RULES_BY_PORT = (4, 17)
REDEPLOY = "run `fab destroy-overlay`, then `fab deploy-overlay --encrypt`"


def whole_fleet(facts: FleetFacts) -> Iterator[Finding]:
    """All hosts of the overlay have to move, and no host can come that needs the tunnel from its start."""
    if not facts.fleet.tunnel or not is_outside(facts):
        return
    for name in facts.fleet.names:
        if name not in facts.fleet.tunnel.keeping:
            yield error(
                "tunnel.move",
                "it can join the overlay only when that is in the tunnel",
                fix="run `fab deploy-overlay --encrypt` with the other hosts first, and then with all",
                host=name,
            )
    backend = backend_of(facts.fleet)
    if others := backend.checks.unnamed_engines(facts):
        yield error(
            f"tunnel.{backend.noun}",
            f"the overlay has more hosts than were named: {some(others)}",
            matters="they would be cut off when its ports are closed",
            fix="name all of them; `fab remove-host NAME --dead` removes one that is gone",
        )


def hosts(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts whose packets no route can lead into the tunnel."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return
    for name in facts.fleet.names:
        host = facts.hosts[name]
        release = host.tunnel.tools.release
        if release and version(release) < FIRST_WITH_RULES_BY_PORT:
            seen = f"Linux {release} can't route by ports, as 4.17 and later can"
            yield error("tunnel.move", seen, fix=f"boot a newer kernel; or {REDEPLOY}", host=name)
        if host.tunnel.settings or name not in facts.fleet.tunnel.keeping:
            continue
        if host.member.active:
            known = dict.fromkeys((host.member.address, host.advertised))
            if len(known) > 1 or not host.interfaces.holding(host.advertised):
                yield error(
                    "tunnel.swarm",
                    f"its swarm knows it by {' and '.join(known)}",
                    matters="only a node with one address, which is its own, can move into the tunnel",
                    fix="let it leave the swarm, and join with one address; or leave the tunnel out",
                    host=name,
                )


def split_packets(facts: FleetFacts) -> Iterator[Finding]:
    """A tunnel whose full packets are too large for the interfaces or the paths below it."""
    tunnel, own = facts.fleet.tunnel, underlay_addresses(facts)[0]
    if not tunnel or not own:
        return
    name = min(own, key=lambda host: own[host].mtu)
    mtu, where = own[name].mtu, f"{own[name].interface} of {name}"
    if (path := facts.bottleneck) and path.mtu < mtu:
        mtu, where = path.mtu, f"the path from {path.source} to {path.target}"
    size = largest_inner_packet(facts)
    if size + WIREGUARD_OVERHEAD_IPV4 <= mtu:
        return
    fits = mtu - WIREGUARD_OVERHEAD
    wanted = fits if tunnel.keeping else mtu
    what = f"network {facts.fleet.network.name}" if tunnel.keeping else "the tunnel"
    seen = f"{what} has the MTU {size}, and {fits} fit into one packet on {where} (MTU {mtu})"
    fix = f"when no container is on the network: `fab deploy-overlay --replace-network --mtu {wanted}`"
    if facts.fleet.network.mtu:
        fix += "; change `network: mtu:` in the inventory, too, if it is there"
    if tunnel.keeping and size <= mtu and not is_outside(facts):
        # The move has warned of it, and its proof has shown that the fragments arrive.
        matters = "full packets travel as two, as in every overlay that was encrypted while it ran"
        yield note("tunnel.mtu", seen, matters=matters, fix=f"none is needed. For more speed, {fix}")
        return
    # Each fragment has an IP header of its own.
    fragments = -(-(size + WIREGUARD_OVERHEAD_IPV4 - 20) // (mtu - 20))
    matters = f"a full packet travels as {fragments} fragments, which is slower, and some routers drop those"
    yield warning("tunnel.mtu", seen, matters=matters, fix=fix)
