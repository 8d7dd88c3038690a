"""Find out how hosts reach each other, before there is a tunnel between them."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.core.command import query_script
from overweave.core.parallel import each, meanwhile
from overweave.overlay.addresses import underlay_addresses, vxlan_port
from overweave.overlay.preflight.needed_ports import listens
from overweave.overlay.session import Session
from overweave.remote.facts.between import measure
from overweave.remote.facts.between.paths import Listen, PairFacts
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts, Survey
from overweave.remote.facts.parsing import ipv4, number
from overweave.remote.packages import Packages

from .connections import Pair, endpoint, keeping_known, recorded_endpoints
from .mtu import with_bottleneck
from .phases import missing_packages

FIND = 'for name; do echo "$name $(getent ahostsv4 "$name" | sed -n "1s/ .*//p")"; done'


def gather_before_tunnel(session: Session, facts: FleetFacts) -> FleetFacts:
    """The facts with a `Survey`, and with the ports that other programs have."""
    candidates = _outer_endpoints(facts)
    packages = meanwhile(lambda: _try_packages(session, facts))
    lookups = meanwhile(lambda: _look_up_endpoints(session, candidates[0]))
    own, found = _measure(session, facts), lookups()
    reached = _reached(
        facts, own, {name: f"{end.address}:{_port(facts).number}" for name, end in own.ends.items()}
    )
    addresses = {name: address for by_name in found.values() for name, address in by_name.items() if address}
    for endpoints in candidates:
        routers = _routers(endpoints, addresses)
        if any((a, b) not in reached for b in routers for a in own.ends if a != b):
            session.progress("", "detecting hosts behind NAT routers")
            behind = _measure(session, facts, routers=routers)
            reached = _reached(facts, behind, {name: endpoints[name] for name in routers}) | reached
    unmeasured = {name: end.lost for name, end in own.ends.items() if end.lost}
    reached |= guesses(facts, reached, unmeasured)
    given = {host.endpoint.rpartition(":")[0] for host in facts.fleet.hosts}
    survey = Survey(
        keeping_known(facts, reached, unmeasured),
        unmeasured=unmeasured,
        uninstallable=packages(),
        unresolved={
            host: names
            for host, by_name in found.items()
            if (names := tuple(name for name, address in by_name.items() if not address and name in given))
        },
    )
    return with_bottleneck(session, replace(facts, survey=survey, pairs=replace(own, paths={})))


def guesses(facts: FleetFacts, reached: Mapping[Pair, str], unmeasured: Collection[str]) -> dict[Pair, str]:
    """Endpoints for the pairs with a host that was not measured. "": the other host has to call."""
    own = {name: advertise.address for name, advertise in underlay_addresses(facts)[0].items()}
    measured = {b: at for (a, b), at in reached.items() if a not in unmeasured and b not in unmeasured}

    def is_hidden(name: str) -> bool:
        at = ipv4(facts.hosts[name].reached_at)
        return facts.hosts[name].is_behind(at) and not facts.fleet.host(name).endpoint

    def guess(a: str, b: str) -> str:
        interfaces = facts.hosts[a].interfaces
        if not is_hidden(b) or (interfaces.is_on_link(own[b]) and not interfaces.holding(own[b])):
            return endpoint(facts.fleet, b, own[b])
        # Its router may forward nothing, but lets its own calls out.
        if not is_hidden(a):
            return ""
        return measured.get(b) or endpoint(facts.fleet, b, facts.hosts[b].reached_at)

    return {(a, b): guess(a, b) for a in own for b in own if a != b and (a in unmeasured or b in unmeasured)}


def _measure(
    session: Session, facts: FleetFacts, *, routers: Mapping[str, tuple[str, int]] | None = None
) -> PairFacts:
    """Measure at the port of the tunnel. Of the ports that the overlay needs inside, it is only seen whether
    they are free."""
    own, _ = underlay_addresses(facts)
    inside = listens(facts) if routers is None else {}
    port = Listen(_port(facts), heard=True)
    return measure.measure(
        session.hosts,
        {name: advertise.address for name, advertise in own.items()},
        {name: (port, *(replace(one, reached=False) for one in inside.get(name, ()))) for name in own},
        mtu=min(advertise.mtu for advertise in own.values()),
        vxlan=vxlan_port(facts),
        clock=session.clock,
        cancel=session.cancel,
        routers=routers or {},
    )


def _port(facts: FleetFacts) -> Port:
    assert facts.fleet.tunnel is not None
    return Port("udp", facts.fleet.tunnel.port)


def _reached(facts: FleetFacts, measured: PairFacts, at: Mapping[str, str]) -> dict[Pair, str]:
    """The endpoint at which one host reached another. Pairs with a host that did not take part count as
    reached: see `guesses`."""
    lost = {name for name, end in measured.ends.items() if end.lost}
    pairs = ((a, b) for a in measured.ends for b in at if a != b)
    port = _port(facts)
    return {
        (a, b): at[b]
        for a, b in pairs
        if {a, b} & lost or ((path := measured.paths.get((a, b))) and path.ports.get(port) == "ok")
    }


def _outer_endpoints(facts: FleetFacts) -> tuple[dict[str, str], dict[str, str]]:
    """Where to probe for hosts that may be behind a router, first and then: at the inventory's endpoint; else
    where the tunnel has them already, and where ssh reaches them."""
    known: dict[str, str] = {}
    for (_, name), at in recorded_endpoints(facts).items():
        if not facts.hosts[name].interfaces.holding(at.rpartition(":")[0]):
            known.setdefault(name, at)
    outer = {}
    for host in facts.fleet.hosts:
        its = facts.hosts[host.name]
        if host.endpoint or not its.interfaces.holding(its.reached_at):
            outer[host.name] = endpoint(facts.fleet, host.name, its.reached_at)
    first = outer | {name: at for name, at in known.items() if not facts.fleet.host(name).endpoint}
    return first, {name: at for name, at in outer.items() if at != first[name]}


def _routers(endpoints: Mapping[str, str], found: Mapping[str, str]) -> dict[str, tuple[str, int]]:
    """The endpoints that can be probed, as IPv4 address and port. ``found`` has the addresses of names."""
    routers = {}
    for name, outer in endpoints.items():
        at, _, port = outer.rpartition(":")
        address = ipv4(found.get(at, at))
        if address and not IPv4Address(address).is_loopback and (at_port := number(port)):
            routers[name] = (address, at_port)
    return routers


def _try_packages(session: Session, facts: FleetFacts) -> dict[str, str]:
    """Why package managers don't get what the tunnel needs, by host."""
    hosts = (facts.hosts[name] for name in facts.fleet.names if facts.hosts[name].package_manager)
    wanted = {host.name: packages for host in hosts if (packages := missing_packages(host.tunnel.tools))}

    def try_on(name: str) -> str:
        packages = Packages(facts.hosts[name].package_manager, session.clock, session.progress)
        return packages.why_uninstallable(session.hosts[name], wanted[name])

    reasons = each(wanted, try_on, cancel=session.cancel).all()
    return {name: why for name, why in reasons.items() if why}


def _look_up_endpoints(session: Session, endpoints: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """The addresses of the hosts' endpoints that are names, as each host finds them; "" for none."""
    at = {name: outer.rpartition(":")[0] for name, outer in endpoints.items()}
    names = {name: address for name, address in at.items() if re.search("[A-Za-z]", address)}
    if not names:
        return {}

    def find(host: str) -> dict[str, str]:
        wanted = dict.fromkeys(name for peer, name in names.items() if peer != host)
        (result,) = session.hosts[host].ask(query_script(FIND, *wanted))
        answers = dict(line.partition(" ")[::2] for line in result.stdout.splitlines())
        return {name: answers.get(name, "") for name in wanted}

    return each(session.fleet.names, find, cancel=session.cancel).all()
