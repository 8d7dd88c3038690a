"""Faults of routes, firewalls and the tunnel that cut hosts off.

The proof and trace run doctor's own checks here, so all name the same cause. No engine has to answer.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from overweave.core.errors import EngineSilent, Refused, refuse
from overweave.core.findings import Finding, Outage
from overweave.overlay.addresses import addresses
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import gather_machines, measure_paths
from overweave.overlay.layers import breaks, cause_of, folded
from overweave.overlay.preflight import paths, routes
from overweave.overlay.preflight.path_quality import wanted_mtu
from overweave.overlay.session import Session
from overweave.overlay.tunnel.connections import relays_of
from overweave.overlay.tunnel.move import unrouted
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import gather_host
from overweave.remote.facts.live import Live

from .checks import OF_A_TUNNEL
from .from_preflight import preflight_findings
from .places import find

HANGS = Engine(False, "", False, "the engine hangs", (), frozenset(), frozenset(), (), hangs=True)


def outages(session: Session, facts: FleetFacts, red: Collection[tuple[str, str]] = ()) -> list[Finding]:
    """The errors of these layers that break traffic, the lowest first. Includes the hosts that were left out
    because their engine hangs: it may be waiting for the others. ``red``: pairs that are known to lose
    packets, which makes an unusual route between them an error."""
    session.progress("", "inspecting routes and firewalls")
    if session.hanging:
        fleet = replace(facts.fleet, hosts=(*facts.fleet.hosts, *(h.host for h in session.hanging.values())))
        session = session.with_fleet(fleet)
        more = session.each(session.hanging, lambda n: gather_host(session.hosts[n], HANGS))
        facts = replace(facts, fleet=fleet, hosts={**facts.hosts, **more.all()})
    facts = replace(facts, machines=gather_machines(session, facts))
    live = Live(facts, {}, None)
    places = find(live)
    faults = [*preflight_findings(live, places, besides=routes.findings)]
    faults += (fault for check in OF_A_TUNNEL for fault in check(live, places))
    found = [*routes.findings(facts, red), *(fault.finding for fault in faults)]
    return folded(filter(breaks, dict.fromkeys(found)), relays_of(facts))


def dead_paths(session: Session, facts: FleetFacts) -> list[Finding]:
    """Preflight's errors for hosts between which nothing arrives. No fact of a host shows a firewall or a
    router between them, so this sends packets."""
    if addresses(facts)[1] or (facts.fleet.tunnel and unrouted(facts)):
        return []
    session.progress("", "measuring the paths between the hosts")
    facts = replace(facts, pairs=measure_paths(session, facts, mtu=wanted_mtu(facts)))
    return [finding for finding in paths.paths(facts) if breaks(finding)]


def of_hanging_hosts(session: Session, facts: FleetFacts, *, besides: Iterable[Finding]) -> list[Finding]:
    """The outages that show only with the hosts whose engine hangs."""
    known = {(finding.check, finding.host) for finding in besides}
    found = outages(session, facts) if session.hanging else ()
    return [finding for finding in found if (finding.check, finding.host) not in known]


def explain_hanging(session: Session) -> None:
    """Give each engine that was left out because it hangs the cause and the remedy of a lower layer, if one
    explains it."""
    if not session.hanging or session.not_asked is None:
        return
    facts = gather_facts(session)
    found, errors = outages(session, facts), {}
    for name in session.hanging:
        if cause := cause_of(Outage.CONTROL, (name, *facts.fleet.control_plane), found):
            seen = f"its engine hangs, since on {cause.where} {cause.seen}"
            errors[name] = EngineSilent(seen, host=name, hint=cause.fix)
    session.explain(errors)


@contextlib.contextmanager
def causes_first(session: Session, facts: FleetFacts) -> Iterator[None]:
    """If the block refuses while hosts are cut off from their control plane, refuse with that cause."""
    try:
        yield
    except Refused:
        refuse(
            [finding.refusal() for finding in outages(session, facts) if Outage.CONTROL in breaks(finding)]
        )
        raise
