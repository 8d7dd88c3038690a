"""Faults of kernel settings, routes, firewalls and the tunnel that cut hosts off.

The proof and trace run doctor's own checks here, so all name the same cause. No engine has to answer.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from overweave.checks.gather import gather_facts
from overweave.checks.gather_details import gather_machines, measure_paths
from overweave.checks.preflight import paths, routes
from overweave.checks.preflight.path_quality import compute_required_path_mtu
from overweave.core.errors import EngineSilent, Refused, raise_refusals
from overweave.core.findings import Finding, Outage
from overweave.core.protocols import Activity
from overweave.fleet.layers import find_outage_cause, fold_effects, get_caused_outages
from overweave.fleet.places import locate_containers
from overweave.fleet.session import Session
from overweave.network.engines.needs import EngineWaiting
from overweave.network.tunnel.connections import get_configured_relays
from overweave.network.tunnel.move import list_unrouted_hosts
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import gather_host
from overweave.remote.facts.live import Live

from .checks import TUNNEL_CHECKS
from .from_preflight import run_preflight_checks
from .host_traffic import check_host_traffic

HANGING_ENGINE = Engine(False, "", False, "the engine hangs", (), frozenset(), frozenset(), (), hangs=True)


def find_lower_layer_outages(
    session: Session, facts: FleetFacts, failed_pairs: Collection[tuple[str, str]] = ()
) -> list[Finding]:
    """Return the errors of routes, firewalls and the tunnel that break traffic, the lowest layer first.

    Hosts that were left out because their engine hangs are included: the engine may be waiting for the
    others. ``failed_pairs`` are known to lose packets, which makes an unusual route between them an error.
    """
    session.progress("", Activity("inspecting routes and firewalls"))
    if session.hanging:
        fleet = replace(facts.fleet, hosts=(*facts.fleet.hosts, *(h.host for h in session.hanging.values())))
        session = session.with_fleet(fleet)
        hanging_facts = session.each(session.hanging, lambda n: gather_host(session.hosts[n], HANGING_ENGINE))
        facts = replace(facts, fleet=fleet, hosts={**facts.hosts, **hanging_facts.all()})
    facts = replace(facts, machines=gather_machines(session, facts))
    live = Live(facts, {}, None)
    places = locate_containers(live)
    faults = [*run_preflight_checks(live, places, skip=routes.check_routes)]
    faults += (fault for check in (check_host_traffic, *TUNNEL_CHECKS) for fault in check(live, places))
    found = [*routes.check_routes(facts, failed_pairs), *(fault.finding for fault in faults)]
    return fold_effects(filter(get_caused_outages, dict.fromkeys(found)), get_configured_relays(facts))


def probe_for_dead_paths(session: Session, facts: FleetFacts) -> list[Finding]:
    """Send test packets between the hosts, and return an error for each blocked path that causes an
    outage. This finds firewalls and routers between the hosts, which inspecting the hosts can't reveal."""
    if choose_advertise_addresses(facts)[1] or (facts.fleet.tunnel and list_unrouted_hosts(facts)):
        return []
    session.progress("", Activity("measuring the paths between the hosts"))
    facts = replace(facts, pairs=measure_paths(session, facts, mtu=compute_required_path_mtu(facts)))
    return [finding for finding in paths.check_path_reachability(facts) if get_caused_outages(finding)]


def find_hanging_host_outages(
    session: Session, facts: FleetFacts, *, already_found: Iterable[Finding]
) -> list[Finding]:
    """Return the route, firewall and tunnel errors that show only when the hosts whose Docker daemon hangs
    are inspected too."""
    known = {(finding.check, finding.host) for finding in already_found}
    found = find_lower_layer_outages(session, facts) if session.hanging else ()
    return [finding for finding in found if (finding.check, finding.host) not in known]


def explain_hanging_engines(session: Session) -> None:
    """For each host that was skipped because its Docker daemon hangs, look for a route, firewall or tunnel
    fault that explains it, and put that cause and its fix into the session's error for the host."""
    if not session.hanging or session.not_asked is None:
        return
    facts = gather_facts(session)
    found, errors = find_lower_layer_outages(session, facts), {}
    for name in session.hanging:
        if isinstance(session.not_asked.errors[name], EngineWaiting):
            continue
        if cause := find_outage_cause(Outage.CONTROL, (name, *facts.fleet.control_plane), found):
            message = f"its engine hangs, since on {cause.where} {cause.seen}"
            errors[name] = EngineSilent(message, host=name, hint=cause.fix)
    session.explain(errors)


@contextlib.contextmanager
def refuse_with_root_cause(session: Session, facts: FleetFacts) -> Iterator[None]:
    """Replace a `Refused` error from the block with its root cause, if a route, firewall or tunnel fault cuts
    hosts off from their control plane."""
    try:
        yield
    except Refused:
        raise_refusals(
            [
                finding.refusal()
                for finding in find_lower_layer_outages(session, facts)
                if Outage.CONTROL in get_caused_outages(finding)
            ]
        )
        raise
