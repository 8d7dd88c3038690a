"""Find out how hosts reach each other, before there is a tunnel between them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.core.command import query_script
from overweave.core.parallel import each
from overweave.overlay.addresses import underlay_addresses, vxlan_port
from overweave.overlay.preflight.needed_ports import listens
from overweave.overlay.session import Session
from overweave.remote.facts.between import measure
from overweave.remote.facts.between.paths import Listen, PairFacts
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.survey import Survey
from overweave.remote.packages import why_uninstallable

from .connections import Pair, endpoint
from .phases import missing_packages

FIND = 'for name; do echo "$name $(getent ahostsv4 "$name" | sed -n "1s/ .*//p")"; done'
INSTALLABLE, NAMES, PATHS = "packages", "names", "paths"


def look_before_tunnel(session: Session, facts: FleetFacts) -> FleetFacts:
    """The facts with a `Survey`, and with the ports that other programs have."""
    packages: dict[str, str] = {}
    found: dict[str, Mapping[str, str]] = {}
    measured: list[PairFacts] = []

    def look_at(what: str) -> None:
        if what == INSTALLABLE:
            packages.update(_try_packages(session, facts))
        elif what == NAMES:
            found.update(_look_up_endpoints(session))
        else:
            measured.append(_measure(session, facts))

    each((INSTALLABLE, NAMES, PATHS), look_at, cancel=session.cancel).all()
    (own,) = measured
    reached = _reached(facts, own, {name: end.address for name, end in own.ends.items()})
    addresses = {name: address for by_name in found.values() for name, address in by_name.items() if address}
    routers = _routers(facts, addresses)
    if any((a, b) not in reached for b in routers for a in own.ends if a != b):
        session.progress("", "looking for hosts behind routers")
        behind = _measure(session, facts, routers=routers)
        reached = _reached(facts, behind, {name: address for name, (address, _) in routers.items()}) | reached
    sizes = [
        path.underlay.largest
        for path in own.paths.values()
        if path.underlay and path.underlay.largest and path.underlay.arrived >= path.underlay.sent
    ]
    survey = Survey(
        reached,
        unmeasured={name: end.lost for name, end in own.ends.items() if end.lost},
        mtu=min(sizes, default=None),
        uninstallable=packages,
        unresolved={
            host: names
            for host, by_name in found.items()
            if (names := tuple(name for name, address in by_name.items() if not address))
        },
    )
    return replace(facts, survey=survey, pairs=replace(own, paths={}))


def _measure(
    session: Session,
    facts: FleetFacts,
    *,
    routers: Mapping[str, tuple[str, int]] | None = None,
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
    """The endpoint at which one host reached another. Hosts that did not take part are taken to be where
    they say, because nobody knows better."""
    lost = {name for name, end in measured.ends.items() if end.lost}
    pairs = ((a, b) for a in measured.ends for b in at if a != b)
    port = _port(facts)
    return {
        (a, b): f"{at[b]}:{port.number}"
        if at[b] == measured.ends[b].address
        else endpoint(facts.fleet, b, at[b])
        for a, b in pairs
        if {a, b} & lost or ((path := measured.paths.get((a, b))) and path.ports.get(port) == "ok")
    }


def _routers(facts: FleetFacts, found: Mapping[str, str]) -> dict[str, tuple[str, int]]:
    """Where to look for hosts that may be behind a router: at the inventory's endpoint, else where ssh
    reaches them."""
    routers = {}
    for host in facts.fleet.hosts:
        facts_of_host = facts.hosts[host.name]
        at, _, port = host.endpoint.rpartition(":")
        address = found.get(at, at) if at else facts_of_host.reached_at
        if not re.fullmatch(r"[0-9.]+", address) or IPv4Address(address).is_loopback:
            continue
        if at or not facts_of_host.interfaces.holding(address):
            routers[host.name] = (address, int(port) if at else _port(facts).number)
    return routers


def _try_packages(session: Session, facts: FleetFacts) -> dict[str, str]:
    """Why package managers don't get what the tunnel needs, by host."""
    tools = {name: facts.hosts[name].tunnel.tools for name in facts.fleet.names}
    wanted = {n: packages for n, t in tools.items() if t.manager and (packages := missing_packages(t))}

    def try_on(name: str) -> str:
        host, manager = session.hosts[name], tools[name].manager
        return why_uninstallable(host, manager, wanted[name], session.clock, session.progress)

    reasons = each(wanted, try_on, cancel=session.cancel).all()
    return {name: why for name, why in reasons.items() if why}


def _look_up_endpoints(session: Session) -> dict[str, dict[str, str]]:
    """The addresses of the inventory's endpoints that are names, as each host finds them; "" for none."""
    hosts = session.fleet.hosts
    at = {host.name: host.endpoint.rpartition(":")[0] for host in hosts if host.endpoint}
    names = {name: address for name, address in at.items() if re.search("[A-Za-z]", address)}
    if not names:
        return {}

    def find(host: str) -> dict[str, str]:
        wanted = dict.fromkeys(name for peer, name in names.items() if peer != host)
        (result,) = session.hosts[host].ask(query_script(FIND, *wanted))
        answers = dict(line.partition(" ")[::2] for line in result.stdout.splitlines())
        return {name: answers.get(name, "") for name in wanted}

    return each(session.fleet.names, find, cancel=session.cancel).all()
