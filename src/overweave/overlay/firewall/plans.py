"""Plans the rules in the hosts' firewalls: opened before a change needs them, and closed after it. Pure.

Where rules go follows from the facts of preflight. Without these, a host keeps the places that it has.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_address

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.overlay.addresses import own_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.openings import OUT, Openings, Place
from overweave.remote.facts.parsing import ip
from overweave.remote.firewall.opening import place_for
from overweave.remote.firewall.rules import Tool
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.firewall import ChangeFirewall

from .needs import Needs

OPEN, CLOSE = "firewall", "unneeded rules"
"""The titles of the stages."""


@frozen
class Gap:
    """What a host's firewall lacks. ``drops``: needed packets are certainly dropped now. ``beyond``: the
    ``step`` does not end all of that."""

    step: ChangeFirewall
    drops: bool
    beyond: bool


def gaps(facts: FleetFacts) -> dict[str, Gap]:
    needs = Needs(facts)
    names = facts.fleet.names if facts.fleet.open_firewall else ()
    return {name: gap for name in names if (gap := _gap(needs, name))}


def _gap(needs: Needs, name: str) -> Gap | None:
    """None also if all our rules are there, and packets are still dropped: the user has put a rule before
    them."""
    recorded, machine = needs.facts.hosts[name].openings, needs.facts.machines.get(name)
    if not (recorded or machine):
        return None
    needed, places, lacking, drops, beyond = needs.of(name), set(recorded.places), "", False, False
    if machine:
        firewall, lacking = machine.firewall, " and ".join(machine.lacks_rules_in)
        places = {(_as_saved(place, firewall.saved), traffic) for place, traffic in places}
        for dropped, traffic in needs.dropped(name, needed):
            place = place_for(dropped, traffic, firewall)
            places |= {(place, traffic)} if place else set()
            drops, beyond = drops or dropped.certain, beyond or (dropped.certain and not place)
    wanted = _at(recorded | needed, frozenset(places))
    if not wanted or (wanted == recorded and not lacking):
        return None
    if not recorded:
        why = "it drops what the fleet needs"
    elif lacking:
        why = f"Overweave's rules are missing from {lacking}"
    else:
        why = "the fleet needs more than Overweave's rules let through"
    return Gap(ChangeFirewall(name, why, recorded, wanted), drops, beyond)


def _at(needed: Openings, places: frozenset[tuple[Place, str]]) -> Openings:
    """Without what none of the places uses: a change of that would be a step that changes no rule."""
    sends = any(traffic == OUT for _, traffic in places)
    used = replace(needed, places=places, peer_ports=needed.peer_ports if sends else frozenset())
    return used if places else Openings()


def _as_saved(place: Place, saved: Mapping[tuple[Tool, str, str, str], str]) -> Place:
    """The user may have enabled a service that restores the chain."""
    if not place.chain:
        return place
    return replace(
        place, file=saved.get((Tool(place.kind), place.family, place.table, place.chain), place.file)
    )


def opening(facts: FleetFacts) -> Plan:
    """The plan that adds what the fleet needs, and takes nothing away. It is not guarded: later steps that
    can't be rolled back may need the rules."""
    return make_plan(Stage(OPEN, tuple(gap.step for gap in gaps(facts).values())))


def closing(facts: FleetFacts, opened: Plan, *, gone: Collection[str] | None = None) -> Plan:
    """The plan that takes away what the fleet no longer needs, after ``opened``.

    The hosts must have the roles and addresses that the facts want for them. Or else ``gone`` has the
    addresses of a host that leaves: then only addresses are taken away.
    """
    return make_plan(Stage(CLOSE, tuple(_closings(facts, opened, gone))))


def _closings(facts: FleetFacts, opened: Plan, gone: Collection[str] | None) -> Iterator[ChangeFirewall]:
    needs, steps = Needs(facts), grouped((step.host, step) for step in opened.steps)
    leaving = {ip_address(address) for address in gone or () if ip(address)}
    held = {ip_address(address) for address in own_addresses(facts) if ip(address)}
    for name in facts.fleet.names if facts.fleet.open_firewall else ():
        earlier = (step.wanted for step in steps.get(name, ()) if isinstance(step, ChangeFirewall))
        if not (now := next(earlier, facts.hosts[name].openings)):
            continue
        needed = needs.of(name)
        if needs.has_unnamed_hosts:
            wanted = replace(now, peers=now.peers - (leaving - needed.peers))
        elif gone is not None:
            wanted = replace(now, peers=now.peers & (needed.peers | (held - leaving)))
        else:
            places = frozenset(one for one in now.places if one[1] in needs.traffic(name))
            wanted = _at(needed, places)
        if wanted != now:
            yield ChangeFirewall(name, "the fleet needs less than before", now, wanted)


def addresses_of(facts: FleetFacts, name: str, addresses: Collection[str]) -> set[str]:
    """All that the others may have rules for, of a host with this name or one of these addresses."""
    entries = (entry for host in facts.hosts.values() for entry in host.tunnel.entries)
    known = {*addresses, *(e.endpoint.rpartition(":")[0] for e in entries if e.advertised[0] in addresses)}
    if host := facts.hosts.get(name):
        known |= {host.reached_at, host.member.address, *host.ipv4_addresses}
    return known


def removal(facts: FleetFacts, names: Collection[str]) -> Plan:
    records = ((name, facts.hosts[name].openings) for name in names)
    why = "the deployment added them"
    return make_plan(
        Stage(CLOSE, tuple(ChangeFirewall(n, why, its, Openings()) for n, its in records if its))
    )
