"""What `overweave status` says of the hosts' kernel settings, rules and routes. It sends no packet."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from overweave.core.findings import Finding, Severity
from overweave.core.grouping import group_by_key
from overweave.fleet.layers import fold_effects, get_caused_outages
from overweave.fleet.session import Session
from overweave.network.tunnel.connections import get_configured_relays
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

from .gather_details import gather_machines
from .preflight import firewall, firewall_tunnel, forwarding, routes


def find_traffic_stops(session: Session, facts: FleetFacts) -> list[Finding]:
    """Return an error for each setting, rule and route of a host that certainly stops containers' traffic."""
    facts = replace(facts, machines=gather_machines(session, facts))
    checks = (firewall.check_firewall_rules, firewall_tunnel.check_tunnel_firewall, routes.check_routes)
    between_hosts = (finding for check in checks for finding in check(facts) if get_caused_outages(finding))
    forwarded = (f for f in forwarding.check_forwarding_in_use(facts) if f.severity is Severity.ERROR)
    return fold_effects((*forwarded, *between_hosts), get_configured_relays(facts))


def describe_stops(stops: Iterable[Finding]) -> tuple[str, ...]:
    """Return a phrase for the verdict about each kind of stop, with the hosts that have it."""
    hosts_by_kind = group_by_key((stop.check.partition(".")[0], stop.host) for stop in stops)
    nouns = {"kernel": "a kernel setting", "firewall": "the firewall", "tunnel": "the firewall"}
    return tuple(
        f"{abbreviate_names(dict.fromkeys(hosts))}: {nouns.get(kind, 'a route')} stops traffic"
        for kind, hosts in hosts_by_kind.items()
    )
