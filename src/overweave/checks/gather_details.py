"""Gather the facts that only preflight needs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from overweave.core.ip import is_ipv6
from overweave.core.parallel import start_in_background
from overweave.core.protocols import Activity
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.session import Session
from overweave.network.engines.install_docker import gather_offers
from overweave.network.guard.plans import find_unadmitted_addresses
from overweave.network.planning.network import find_matching_overlay
from overweave.network.required_ports import plan_port_listeners
from overweave.network.tunnel.connections import find_valid_peer_entries, has_stale_peers
from overweave.network.tunnel.move import list_unrouted_hosts
from overweave.network.tunnel.mtu import measure_tunnel_bottleneck
from overweave.network.tunnel.survey import survey_tunnel_paths
from overweave.network.underlay.addresses import choose_advertise_addresses, get_vxlan_port
from overweave.network.underlay.expected_routes import find_vpn_interfaces, list_expected_flows
from overweave.network.underlay.path_mtu import ETHERNET_MTU, MIN_PATH_MTU, assume_router_bottleneck
from overweave.network.units.monitor import get_wanted_monitor
from overweave.remote.facts import machine
from overweave.remote.facts.between import measure as pairs
from overweave.remote.facts.between.path_mtu import Bottleneck, find_bottleneck
from overweave.remote.facts.between.paths import PairFacts
from overweave.remote.facts.fleet import FleetFacts

from .preflight.path_quality import compute_path_mtus, compute_required_path_mtu
from .preflight.paths import is_path_dead

HANDSHAKE_SECONDS = 5
"""WireGuard repeats a handshake after this time."""


def gather_details(session: Session, facts: FleetFacts) -> FleetFacts:
    """Gather what preflight needs beyond `gather_facts`: the hosts' own state, and the paths between them."""
    session.progress("", Activity("running preflight checks, on all hosts and between them"))
    machines = start_in_background(partial(gather_machines, session, facts))
    offers = start_in_background(partial(gather_offers, session, facts))
    facts = backend_of(session.fleet).gather_details(session, facts)
    with session.turn():
        facts = replace(_add_path_measurements(session, facts), machines=machines())
        if _is_vpn_silent(facts):
            session.progress("", "nothing arrives through the VPN: measuring again, after its next handshake")
            session.clock.pause(HANDSHAKE_SECONDS)
            facts = _add_path_measurements(session, facts)
    if facts.fleet.open_firewall:
        from overweave.network.firewall.findings import discard_closed_paths

        facts = discard_closed_paths(facts)
    return replace(facts, docker_offers=offers())


def _is_vpn_silent(facts: FleetFacts) -> bool:
    """Return whether no test packet arrived on some path from a host that uses a VPN other than
    Overweave's tunnel.

    Such a path is worth measuring again: on an idle VPN, the test makes both ends start a handshake at
    once, and the two may cancel each other.
    """
    hosts = find_vpn_interfaces(facts)
    paths = facts.pairs.paths if facts.pairs and hosts else {}
    return any(is_path_dead(path) for (host, _), path in paths.items() if host in hosts)


def _add_path_measurements(session: Session, facts: FleetFacts) -> FleetFacts:
    """Probe reachability and MTU between the hosts, and return the facts with the results."""
    advertise, refused = choose_advertise_addresses(facts)
    if refused:
        return facts
    if session.fleet.tunnel and (
        list_unrouted_hosts(facts) or has_stale_peers(facts) or not find_valid_peer_entries(facts)
    ):
        return survey_tunnel_paths(session, facts)
    if session.fleet.tunnel or session.fleet.network.mtu or find_matching_overlay(facts):
        facts = measure_tunnel_bottleneck(session, facts)
        return replace(facts, pairs=measure_paths(session, facts, mtu=compute_required_path_mtu(facts)))
    pairs = measure_paths(session, facts, mtu=min(host_address.mtu for host_address in advertise.values()))
    if narrowest := measure_bottleneck(session, facts, pairs):
        pairs = measure_paths(session, facts, mtu=narrowest.mtu)
    return replace(facts, pairs=pairs, bottleneck=narrowest)


def gather_machines(session: Session, facts: FleetFacts) -> dict[str, machine.Machine]:
    """Gather the state of the kernels, routes, firewalls and disks of all hosts. No packet is sent between
    them."""
    by_host, monitor = list_expected_flows(facts), get_wanted_monitor(facts)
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

    def measure_plane(
        plane_addresses: Mapping[str, Advertise], *, ports: bool, control: bool = False
    ) -> PairFacts:
        """Measure all host pairs over one set of addresses: the data plane's, or the control plane's if
        ``control`` is set. With ``ports``, also probe the required ports."""
        return pairs.measure_host_pairs(
            session.hosts,
            {name: a.address for name, a in plane_addresses.items()},
            plan_port_listeners(facts) if ports else {},
            mtu=min(a.mtu for a in plane_addresses.values()) if control else mtu,
            vxlan=get_vxlan_port(facts),
            clock=session.clock,
            cancel=session.cancel,
            routers={name: (address, 0) for name, address in backend.routers(facts, control=control).items()},
            segments=not facts.fleet.tunnel and any(a.mtu > mtu for a in plane_addresses.values()),
            guests=guests,
        )

    backend, guests = backend_of(facts.fleet), find_unadmitted_addresses(facts)
    data, control = choose_advertise_addresses(facts)[0], backend.control_addresses(facts)
    with session.turn():
        if data == control:
            return measure_plane(data, ports=True)
        return measure_plane(data, ports=False).with_ports_of(
            measure_plane(control, ports=True, control=True)
        )


def measure_bottleneck(session: Session, facts: FleetFacts, pairs: PairFacts) -> Bottleneck | None:
    """Return the path between hosts with the smallest MTU, based on the measurements in ``pairs``.

    With jumbo frames, paths that drop pings are probed again by UDP. Return None if all paths pass
    ``pairs.mtu`` bytes, or if the smallest MTU is below `MIN_PATH_MTU`.
    """
    candidates = [Bottleneck(mtu, *pair) for pair, mtu in compute_path_mtus(pairs).items() if mtu < pairs.mtu]
    # VXLAN frames also arrive in fragments, so without echoes they show no limit.
    pairs_without_echo = {
        pair: f"{pairs.ends[pair[1]].address}:{pairs.vxlan}"
        for pair, path in pairs.paths.items()
        if path.vxlan and path.vxlan.arrived and not is_ipv6(pairs.ends[pair[1]].address)
        if not path.underlay or path.underlay.largest < MIN_PATH_MTU
    }
    if pairs_without_echo and pairs.mtu > ETHERNET_MTU:
        clock, cancel = session.clock, session.cancel
        by_udp = find_bottleneck(
            session.hosts, pairs_without_echo, port=pairs.vxlan, size=pairs.mtu, clock=clock, cancel=cancel
        )
        candidates += [by_udp] if by_udp else []
    unmeasured_hosts = [name for name, end in pairs.ends.items() if end.lost]
    narrowest = min(
        filter(None, (*candidates, assume_router_bottleneck(facts, unmeasured_hosts))),
        key=lambda candidate: candidate.mtu,
        default=None,
    )
    return narrowest if narrowest and narrowest.mtu >= MIN_PATH_MTU else None
