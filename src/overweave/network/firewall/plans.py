"""Plans the rules in the hosts' firewalls: opened before a change needs them, and closed after it. Pure.

Where rules go follows from the facts of preflight. Without these, a host keeps the places that it has.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_address

from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.network.underlay.addresses import collect_fleet_addresses
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.openings import OUT, Openings, RuleLocation
from overweave.remote.firewall.opening import choose_rule_location
from overweave.remote.firewall.rules import Tool
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.firewall import ChangeFirewall

from .needs import FirewallNeeds

OPEN_STAGE, CLOSE_STAGE = "firewall", "unneeded rules"
"""The titles of the stages."""


@frozen
class FirewallGap:
    """The rules that a host's firewall lacks.

    - ``step``: the step that adds the rules.
    - ``drops``: whether needed packets are certainly dropped now.
    - ``beyond``: whether some needed packets will still be dropped after the step.
    """

    step: ChangeFirewall
    drops: bool
    beyond: bool


def find_firewall_gaps(facts: FleetFacts) -> dict[str, FirewallGap]:
    """Return what each host's firewall lacks, or nothing unless Overweave is to open the firewalls."""
    needs = FirewallNeeds(facts)
    names = facts.fleet.names if facts.fleet.open_firewall else ()
    return {name: gap for name in names if (gap := _find_host_gap(needs, name))}


def _find_host_gap(needs: FirewallNeeds, name: str) -> FirewallGap | None:
    """Return what a host's firewall lacks, or None. It is also None if all of Overweave's rules exist and
    packets are still dropped: the user has put a rule before them."""
    recorded, machine = needs.facts.hosts[name].openings, needs.facts.machines.get(name)
    if not (recorded or machine):
        return None
    needed, places, lacking, has_certain_drop, has_unfixable_drop = (
        needs.compute_openings(name),
        set(recorded.places),
        "",
        False,
        False,
    )
    if machine:
        firewall, lacking = machine.firewall, " and ".join(machine.lacks_rules_in)
        places = {(_update_rules_file(place, firewall.saved), traffic) for place, traffic in places}
        for dropped, traffic in needs.find_drops(name, needed):
            place = choose_rule_location(dropped, traffic, firewall)
            places |= {(place, traffic)} if place else set()
            has_certain_drop, has_unfixable_drop = (
                has_certain_drop or dropped.certain,
                has_unfixable_drop or (dropped.certain and not place),
            )
    wanted = _assign_rule_places(recorded | needed, frozenset(places))
    if not wanted or (wanted == recorded and not lacking):
        return None
    if not recorded:
        why = "it drops what the fleet needs"
    elif lacking:
        why = f"Overweave's rules are missing from {lacking}"
    else:
        why = "the fleet needs more than Overweave's rules let through"
    return FirewallGap(ChangeFirewall(name, why, recorded, wanted), has_certain_drop, has_unfixable_drop)


def _assign_rule_places(needed: Openings, places: frozenset[tuple[RuleLocation, str]]) -> Openings:
    """Return the ``needed`` firewall openings, set to be written to ``places``: (rule location, traffic
    kind) pairs.

    The peers' ports are cleared if no place is for outgoing traffic, and everything is cleared if there
    are no places. Otherwise a change to these unused values would plan a step that changes no rule.
    """
    sends = any(traffic == OUT for _, traffic in places)
    used = replace(needed, places=places, peer_ports=needed.peer_ports if sends else frozenset())
    return used if places else Openings()


def _update_rules_file(place: RuleLocation, saved: Mapping[tuple[Tool, str, str, str], str]) -> RuleLocation:
    """Return a firewall rule's location, updated with the saved-rules file from which its chain is now
    restored. The user may have enabled a service that restores the chain."""
    if not place.chain:
        return place
    return replace(
        place, file=saved.get((Tool(place.kind), place.family, place.table, place.chain), place.file)
    )


def plan_firewall_opening(facts: FleetFacts) -> Plan:
    """Plan to add the firewall rules that the fleet needs, without removing any. The plan has no automatic
    rollback: later steps that can't be rolled back may need the rules."""
    return make_plan(Stage(OPEN_STAGE, tuple(gap.step for gap in find_firewall_gaps(facts).values())))


def plan_firewall_closing(facts: FleetFacts, opened: Plan, *, gone: Collection[str] | None = None) -> Plan:
    """Plan to remove Overweave's firewall rules that are no longer needed once the plan ``opened`` is
    applied.

    When a host leaves, pass its addresses as ``gone``: then only allowed peer addresses are removed.
    Without ``gone``, apply the result only after the hosts have the roles and addresses that ``facts``
    specifies.
    """
    return make_plan(Stage(CLOSE_STAGE, tuple(_iter_closing_steps(facts, opened, gone))))


def _iter_closing_steps(
    facts: FleetFacts, opened: Plan, gone: Collection[str] | None
) -> Iterator[ChangeFirewall]:
    """Yield a step for each host that has Overweave firewall rules to remove once ``opened`` is applied.
    ``gone`` has the addresses of a host that leaves, if one does."""
    needs, steps = FirewallNeeds(facts), group_by_key((step.host, step) for step in opened.steps)
    leaving = {ip_address(address) for address in gone or () if normalize_ip(address)}
    fleet_addresses = {
        ip_address(address) for address in collect_fleet_addresses(facts) if normalize_ip(address)
    }
    for name in facts.fleet.names if facts.fleet.open_firewall else ():
        earlier = (step.wanted for step in steps.get(name, ()) if isinstance(step, ChangeFirewall))
        if not (current := next(earlier, facts.hosts[name].openings)):
            continue
        needed = needs.compute_openings(name)
        if needs.has_unnamed_hosts:
            wanted = replace(current, peers=current.peers - (leaving - needed.peers))
        elif gone is not None:
            wanted = replace(current, peers=current.peers & (needed.peers | (fleet_addresses - leaving)))
        else:
            places = frozenset(
                place_and_traffic
                for place_and_traffic in current.places
                if place_and_traffic[1] in needs.list_traffic_kinds(name)
            )
            wanted = _assign_rule_places(needed, places)
        if wanted != current:
            yield ChangeFirewall(name, "the fleet needs less than before", current, wanted)


def collect_host_addresses(facts: FleetFacts, name: str, addresses: Collection[str]) -> set[str]:
    """Return every address of a host that the other hosts may have rules for. The host is identified by its
    name or by one of ``addresses``."""
    entries = (entry for host in facts.hosts.values() for entry in host.tunnel.entries)
    known = {*addresses, *(e.endpoint.rpartition(":")[0] for e in entries if e.advertised[0] in addresses)}
    if host := facts.hosts.get(name):
        known |= {host.reached_at, host.member.address, *host.ipv4_addresses}
    return known


def plan_firewall_removal(facts: FleetFacts, names: Collection[str]) -> Plan:
    """Plan to remove all of Overweave's firewall rules from these hosts."""
    records = ((name, facts.hosts[name].openings) for name in names)
    why = "the deployment added them"
    return make_plan(
        Stage(
            CLOSE_STAGE,
            tuple(ChangeFirewall(n, why, openings, Openings()) for n, openings in records if openings),
        )
    )
