"""Can an overlay that runs move into the tunnel?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.engine_versions import parse_docker_version
from overweave.core.findings import Finding, error, note, warning
from overweave.core.model import WIREGUARD_OVERHEAD
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.interface.lookup import backend_of, describe_control_plane
from overweave.network.tunnel.move import is_overlay_outside_tunnel
from overweave.network.tunnel.mtu import WIREGUARD_OVERHEAD_IPV4, compute_max_inner_packet
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

MIN_KERNEL_FOR_PORT_RULES = (4, 17)
REDEPLOY_HINT = "run `overweave destroy-overlay`, then `overweave deploy-overlay --encrypt`"


def check_whole_fleet_moves(facts: FleetFacts) -> Iterator[Finding]:
    """Report an error if a run that encrypts an existing overlay omits some of its hosts."""
    if not facts.fleet.tunnel or not is_overlay_outside_tunnel(facts):
        return
    backend = backend_of(facts.fleet)
    if unnamed_hosts := describe_control_plane(facts).unnamed_engines:
        yield error(
            f"tunnel.{backend.traits.noun}",
            f"the overlay has more hosts than were named: {abbreviate_names(unnamed_hosts)}",
            matters="they would be cut off when its ports are closed",
            fix=NAME_ALL_HOSTS,
        )


def check_hosts_can_move(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts whose overlay packets can't be routed into the tunnel."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return
    for name in facts.fleet.names:
        host = facts.hosts[name]
        release = host.tunnel.tools.release
        if release and parse_docker_version(release) < MIN_KERNEL_FOR_PORT_RULES:
            seen = f"Linux {release} can't route by ports, as 4.17 and later can"
            yield error("tunnel.move", seen, fix=f"boot a newer kernel; or {REDEPLOY_HINT}", host=name)
        if host.tunnel.settings or name not in facts.fleet.tunnel.keeping:
            continue
        if host.member.active:
            swarm_addresses = dict.fromkeys((host.member.address, host.advertised))
            if len(swarm_addresses) > 1 or not host.interfaces.find_by_address(host.advertised):
                yield error(
                    "tunnel.swarm",
                    f"its swarm knows it by {' and '.join(swarm_addresses)}",
                    matters="only a node with one address, which is its own, can move into the tunnel",
                    fix="let it leave the swarm, and join with one address; or leave the tunnel out",
                    host=name,
                )


def check_tunnel_fragmentation(facts: FleetFacts) -> Iterator[Finding]:
    """Report a tunnel whose full packets are too large for the interfaces or the paths below it."""
    tunnel, underlay = facts.fleet.tunnel, choose_underlay_addresses(facts)[0]
    if not tunnel or not underlay:
        return
    name = min(underlay, key=lambda host: underlay[host].mtu)
    mtu, bottleneck_text = underlay[name].mtu, f"{underlay[name].interface} of {name}"
    if (path := facts.bottleneck) and path.mtu < mtu:
        mtu, bottleneck_text = path.mtu, f"the path from {path.source} to {path.target}"
    size = compute_max_inner_packet(facts)
    if size + WIREGUARD_OVERHEAD_IPV4 <= mtu:
        return
    max_inner_size = mtu - WIREGUARD_OVERHEAD
    wanted = max_inner_size if tunnel.keeping else mtu
    subject = f"network {facts.fleet.network.name}" if tunnel.keeping else "the tunnel"
    seen = (
        f"{subject} has the MTU {size}, and {max_inner_size} fit into one packet on "
        f"{bottleneck_text} (MTU {mtu})"
    )
    fix = f"when no container is on the network: `overweave deploy-overlay --replace-network --mtu {wanted}`"
    if facts.fleet.network.mtu:
        fix += "; change `network: mtu:` in the inventory, too, if it is there"
    if tunnel.keeping and size <= mtu and not is_overlay_outside_tunnel(facts):
        # The move has warned of it, and its proof has shown that the fragments arrive.
        matters = "full packets travel as two, as in every overlay that was encrypted while it ran"
        yield note("tunnel.mtu", seen, matters=matters, fix=f"none is needed. For more speed, {fix}")
        return
    # Each fragment has an IP header of its own.
    fragments = -(-(size + WIREGUARD_OVERHEAD_IPV4 - 20) // (mtu - 20))
    matters = f"a full packet travels as {fragments} fragments, which is slower, and some routers drop those"
    yield warning("tunnel.mtu", seen, matters=matters, fix=fix)
