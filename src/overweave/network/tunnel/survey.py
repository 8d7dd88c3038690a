"""Find out how hosts reach each other, before there is a tunnel between them."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.core.command import query_script
from overweave.core.parallel import run_parallel, start_in_background
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.network.required_ports import plan_port_listeners
from overweave.network.underlay.addresses import choose_underlay_addresses, get_vxlan_port
from overweave.network.underlay.public_paths import find_public_sides
from overweave.remote.facts.base.parsing import normalize_ipv4, parse_uint
from overweave.remote.facts.between import measure
from overweave.remote.facts.between.paths import PairFacts, PortListener
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts, TunnelSurvey
from overweave.remote.packages import PackageManager

from .connections import Pair, choose_tunnel_endpoint, get_recorded_endpoints, prefer_recorded_endpoints
from .mtu import measure_tunnel_bottleneck
from .phases import list_missing_tunnel_packages

RESOLVE_NAMES_SCRIPT = 'for name; do echo "$name $(getent ahostsv4 "$name" | sed -n "1s/ .*//p")"; done'


def survey_tunnel_paths(session: Session, facts: FleetFacts) -> FleetFacts:
    """Measure how the hosts reach each other, and return the facts with a `TunnelSurvey` and with the ports
    that other programs hold."""
    candidates = _list_nat_endpoint_candidates(facts)
    packages = start_in_background(lambda: _find_package_problems(session, facts))
    lookups = start_in_background(lambda: _look_up_endpoints(session, candidates[0]))
    direct, resolved = _measure_tunnel_port(session, facts), lookups()
    reached = _find_reached_endpoints(
        facts,
        direct,
        {name: f"{end.address}:{_get_tunnel_port(facts).number}" for name, end in direct.ends.items()},
    )
    is_complete = all((a, b) in reached for a in direct.ends for b in direct.ends if a != b)
    if not is_complete and (sides := find_public_sides(facts)):
        outside = _measure_tunnel_port(session, facts, routers={}, sides=sides)
        port = _get_tunnel_port(facts).number
        outer_ends = {name: f"{end.address}:{port}" for name, end in outside.ends.items()}
        reached = _find_reached_endpoints(facts, outside, outer_ends) | reached
    addresses = {
        name: address for by_name in resolved.values() for name, address in by_name.items() if address
    }
    for endpoints in candidates:
        routers = _resolve_router_endpoints(endpoints, addresses)
        if any((a, b) not in reached for b in routers for a in direct.ends if a != b):
            session.progress("", Activity("detecting hosts behind NAT routers"))
            via_routers = _measure_tunnel_port(session, facts, routers=routers)
            reached = (
                _find_reached_endpoints(facts, via_routers, {name: endpoints[name] for name in routers})
                | reached
            )
    unmeasured = {name: end.lost for name, end in direct.ends.items() if end.lost}
    reached |= guess_unmeasured_endpoints(facts, reached, unmeasured)
    configured_names = {host.endpoint.rpartition(":")[0] for host in facts.fleet.hosts}
    survey = TunnelSurvey(
        prefer_recorded_endpoints(facts, reached, unmeasured),
        unmeasured=unmeasured,
        uninstallable=packages(),
        unresolved={
            host: names
            for host, by_name in resolved.items()
            if (
                names := tuple(
                    name for name, address in by_name.items() if not address and name in configured_names
                )
            )
        },
    )
    return measure_tunnel_bottleneck(session, replace(facts, survey=survey, pairs=replace(direct, paths={})))


def guess_unmeasured_endpoints(
    facts: FleetFacts, reached: Mapping[Pair, str], unmeasured: Collection[str]
) -> dict[Pair, str]:
    """Guess the WireGuard endpoint (HOST:PORT) for each pair that includes an unmeasured host. An empty
    endpoint means that the target has to open the connection instead."""
    underlay = {name: advertise.address for name, advertise in choose_underlay_addresses(facts)[0].items()}
    measured = {
        b: address for (a, b), address in reached.items() if a not in unmeasured and b not in unmeasured
    }

    def is_behind_nat(name: str) -> bool:
        address = normalize_ipv4(facts.hosts[name].reached_at)
        return facts.hosts[name].is_behind(address) and not facts.fleet.host(name).endpoint

    def guess_endpoint(a: str, b: str) -> str:
        """Guess the HOST:PORT at which ``a`` reaches WireGuard on ``b``; empty if ``b`` is behind NAT and has
        to connect first."""
        interfaces = facts.hosts[a].interfaces
        if not is_behind_nat(b) or (
            interfaces.is_on_link(underlay[b]) and not interfaces.find_by_address(underlay[b])
        ):
            return choose_tunnel_endpoint(facts.fleet, b, underlay[b])
        # Its router may forward nothing, but lets its own calls out.
        if not is_behind_nat(a):
            return ""
        return measured.get(b) or choose_tunnel_endpoint(facts.fleet, b, facts.hosts[b].reached_at)

    return {
        (a, b): guess_endpoint(a, b)
        for a in underlay
        for b in underlay
        if a != b and (a in unmeasured or b in unmeasured)
    }


def _measure_tunnel_port(
    session: Session,
    facts: FleetFacts,
    *,
    routers: Mapping[str, tuple[str, int]] | None = None,
    sides: Mapping[str, str] | None = None,
) -> PairFacts:
    """Measure which hosts reach each other at WireGuard's UDP port.

    ``routers`` has the outside address and port at which to probe each host behind NAT. Without
    ``routers``, also check that the overlay's own ports are free. Those are not probed, since their
    traffic will go through the tunnel. ``sides`` has the addresses that some hosts use in place of the
    advertised ones.
    """
    underlay, _ = choose_underlay_addresses(facts)
    inner_listeners = plan_port_listeners(facts) if routers is None else {}
    port = PortListener(_get_tunnel_port(facts), heard=True)
    return measure.measure_host_pairs(
        session.hosts,
        {name: advertise.address for name, advertise in underlay.items()} | dict(sides or {}),
        {
            name: (port, *(replace(listener, reached=False) for listener in inner_listeners.get(name, ())))
            for name in underlay
        },
        mtu=min(advertise.mtu for advertise in underlay.values()),
        vxlan=get_vxlan_port(facts),
        clock=session.clock,
        cancel=session.cancel,
        routers=routers or {},
    )


def _get_tunnel_port(facts: FleetFacts) -> Port:
    assert facts.fleet.tunnel is not None
    return Port("udp", facts.fleet.tunnel.port)


def _find_reached_endpoints(
    facts: FleetFacts, measured: PairFacts, endpoints: Mapping[str, str]
) -> dict[Pair, str]:
    """Return the target's WireGuard endpoint for each (source, target) pair whose probe succeeded.
    ``endpoints`` has the HOST:PORT at which each target was probed.

    Pairs with a host that could not be measured are included too: see `guess_unmeasured_endpoints`.
    """
    lost = {name for name, end in measured.ends.items() if end.lost}
    pairs = ((a, b) for a in measured.ends for b in endpoints if a != b)
    port = _get_tunnel_port(facts)
    return {
        (a, b): endpoints[b]
        for a, b in pairs
        if {a, b} & lost or ((path := measured.paths.get((a, b))) and path.ports.get(port) == "ok")
    }


def _list_nat_endpoint_candidates(facts: FleetFacts) -> tuple[dict[str, str], dict[str, str]]:
    """Return the preferred and the fallback endpoints at which to probe hosts that may be behind NAT.

    The inventory's endpoint is used if there is one; else the one that the tunnel has recorded, and then the
    address at which ssh reaches the host.
    """
    recorded: dict[str, str] = {}
    for (_, name), candidate in get_recorded_endpoints(facts).items():
        if not facts.hosts[name].interfaces.find_by_address(candidate.rpartition(":")[0]):
            recorded.setdefault(name, candidate)
    outer = {}
    for host in facts.fleet.hosts:
        host_facts = facts.hosts[host.name]
        if host.endpoint or not host_facts.interfaces.find_by_address(host_facts.reached_at):
            outer[host.name] = choose_tunnel_endpoint(facts.fleet, host.name, host_facts.reached_at)
    preferred = outer | {
        name: candidate for name, candidate in recorded.items() if not facts.fleet.host(name).endpoint
    }
    return preferred, {name: candidate for name, candidate in outer.items() if candidate != preferred[name]}


def _resolve_router_endpoints(
    endpoints: Mapping[str, str], resolved: Mapping[str, str]
) -> dict[str, tuple[str, int]]:
    """Return the endpoints that can be probed, as IPv4 address and port. ``resolved`` has the addresses of
    DNS names."""
    routers = {}
    for name, outer in endpoints.items():
        endpoint_host, _, port = outer.rpartition(":")
        address = normalize_ipv4(resolved.get(endpoint_host, endpoint_host))
        if address and not IPv4Address(address).is_loopback and (port_number := parse_uint(port)):
            routers[name] = (address, port_number)
    return routers


def _find_package_problems(session: Session, facts: FleetFacts) -> dict[str, str]:
    """Return the reason for each host whose package manager can't install what the tunnel needs."""
    hosts = (facts.hosts[name] for name in facts.fleet.names if facts.hosts[name].package_manager)
    wanted = {
        host.name: packages for host in hosts if (packages := list_missing_tunnel_packages(host.tunnel.tools))
    }

    def check_host_packages(name: str) -> str:
        """Return why a host can't install the tunnel's missing packages, or "" if no problem is found."""
        packages = PackageManager(facts.hosts[name].package_manager, session.clock, session.progress)
        return packages.find_install_problem(session.hosts[name], wanted[name])

    reasons = run_parallel(wanted, check_host_packages, cancel=session.cancel).all()
    return {name: why for name, why in reasons.items() if why}


def _look_up_endpoints(session: Session, endpoints: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Resolve the DNS names in the endpoints on every host, and return each host's answers. An unresolved
    name has an empty address."""
    endpoint_hosts = {name: outer.rpartition(":")[0] for name, outer in endpoints.items()}
    names = {name: address for name, address in endpoint_hosts.items() if re.search("[A-Za-z]", address)}
    if not names:
        return {}

    def resolve_on_host(host: str) -> dict[str, str]:
        """Resolve the DNS names of the other hosts' endpoints on this host, and return the IPv4 addresses by
        name."""
        wanted = dict.fromkeys(name for peer, name in names.items() if peer != host)
        (result,) = session.hosts[host].ask(query_script(RESOLVE_NAMES_SCRIPT, *wanted))
        answers = dict(line.partition(" ")[::2] for line in result.stdout.splitlines())
        return {name: answers.get(name, "") for name in wanted}

    return run_parallel(session.fleet.names, resolve_on_host, cancel=session.cancel).all()
