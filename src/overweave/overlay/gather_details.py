"""Gather the facts that only preflight needs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from overweave.core.parallel import meanwhile
from overweave.overlay.preflight.needed_ports import listens
from overweave.overlay.preflight.path_quality import wanted_mtu
from overweave.overlay.preflight.paths import nothing_arrives
from overweave.remote.facts import machine
from overweave.remote.facts.between import measure as pairs
from overweave.remote.facts.between.paths import PairFacts
from overweave.remote.facts.fleet import FleetFacts

from .addresses import Advertise, addresses, vxlan_port
from .chosen import explanations
from .flows import flows, in_vpn
from .install_docker import gather_offers
from .interface.lookup import backend_of
from .monitor import wanted_monitor
from .network import kept_overlay
from .path_mtu import bottleneck
from .session import Session
from .tunnel.connections import connected, is_stale
from .tunnel.move import unrouted
from .tunnel.mtu import with_bottleneck
from .tunnel.survey import gather_before_tunnel

HANDSHAKE_SECONDS = 5
"""WireGuard repeats a handshake after this time."""


def gather_details(session: Session, facts: FleetFacts) -> FleetFacts:
    """What preflight needs beyond `gather_facts`: the hosts' own state, and the paths between them."""
    session.progress("", "running preflight checks, on all hosts and between them")
    machines = meanwhile(partial(gather_machines, session, facts))
    offers = meanwhile(partial(gather_offers, session, facts))
    facts = backend_of(session.fleet).gather_details(session, facts)
    with session.turn():
        facts = replace(_with_paths(session, facts), machines=machines())
        if _vpn_is_silent(facts):
            session.progress("", "nothing arrives through the VPN: measuring again, after its next handshake")
            session.clock.pause(HANDSHAKE_SECONDS)
            facts = _with_paths(session, facts)
    if facts.fleet.open_firewall:
        from .firewall.findings import without_closed_paths

        facts = without_closed_paths(facts)
    for line in explanations(facts):
        session.progress("", line)
    return replace(facts, docker_offers=offers())


def _vpn_is_silent(facts: FleetFacts) -> bool:
    """An idle VPN has no sessions. The measurement makes both hosts start one at the same moment, and two
    handshakes that cross may cancel each other."""
    hosts = in_vpn(facts)
    paths = facts.pairs.paths if facts.pairs and hosts else {}
    return any(nothing_arrives(path) for (host, _), path in paths.items() if host in hosts)


def _with_paths(session: Session, facts: FleetFacts) -> FleetFacts:
    advertise, refused = addresses(facts)
    if refused:
        return facts
    if session.fleet.tunnel and (unrouted(facts) or is_stale(facts) or not connected(facts)):
        return gather_before_tunnel(session, facts)
    if session.fleet.tunnel or session.fleet.network.mtu or kept_overlay(facts):
        facts = with_bottleneck(session, facts)
        return replace(facts, pairs=measure_paths(session, facts, mtu=wanted_mtu(facts)))
    pairs = measure_paths(session, facts, mtu=min(own.mtu for own in advertise.values()))
    if narrowest := bottleneck(session, facts, pairs):
        pairs = measure_paths(session, facts, mtu=narrowest.mtu)
    return replace(facts, pairs=pairs, bottleneck=narrowest)


def gather_machines(session: Session, facts: FleetFacts) -> dict[str, machine.Machine]:
    """The kernels, routes, firewalls and disks of all hosts. No packet is sent between them."""
    by_host, monitor = flows(facts), wanted_monitor(facts)
    textfile = monitor.textfile if monitor else ""
    return session.each(
        session.fleet.names,
        lambda name: machine.gather_machine(
            session.hosts[name],
            facts.hosts[name],
            clock=session.clock,
            flows=by_host[name],
            textfile=textfile,
            tunnel=facts.fleet.tunnel is not None,
        ),
    ).all()


def measure_paths(session: Session, facts: FleetFacts, *, mtu: int) -> PairFacts:
    """Measure the underlay between all hosts, in both directions, with packets of up to ``mtu`` bytes.

    The hosts' advertise addresses must be known.
    """

    def between(own: Mapping[str, Advertise], *, ports: bool, control: bool = False) -> PairFacts:
        return pairs.measure(
            session.hosts,
            {name: a.address for name, a in own.items()},
            listens(facts) if ports else {},
            mtu=min(a.mtu for a in own.values()) if control else mtu,
            vxlan=vxlan_port(facts),
            clock=session.clock,
            cancel=session.cancel,
            routers={name: (address, 0) for name, address in backend.routers(facts, control=control).items()},
            segments=not facts.fleet.tunnel and any(a.mtu > mtu for a in own.values()),
        )

    backend = backend_of(facts.fleet)
    data, control = addresses(facts)[0], backend.control_addresses(facts)
    with session.turn():
        if data == control:
            return between(data, ports=True)
        return between(data, ports=False).with_ports_of(between(control, ports=True, control=True))
