"""A routed network's policy: which one the hosts are to have, and what is wrong with it. Pure."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache, partial

from overweave.agent.model.policy import (
    DENY_ALL_RULES,
    GATE_FILE,
    HOSTS,
    INGRESS,
    Allow,
    Rule,
    build_container_terms,
    describe_selector,
    format_policy_file,
)
from overweave.checks.preflight.kernel import advise_modules
from overweave.core.findings import Finding, error, warning
from overweave.core.model import Fleet
from overweave.core.printable import to_safe_line
from overweave.core.shell_starts import start_shells_directly
from overweave.fleet.networks import find_fleet_networks
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import abbreviate_names

from . import slices
from .facts.routed import POLICY, RoutedFacts
from .policy_access import SelectorIndex, list_new_access
from .policy_mistakes import check_entries, check_selectors
from .steps.policy import SetPolicy, render_gate_unit


def resolve_wanted_rules(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> tuple[Rule, ...]:
    """Return the access rules to install: the inventory's, with host names translated to the network's member
    names.

    If the inventory has no policy, return the newest one on the hosts, so that a run with -H and no inventory
    does not remove all restrictions.
    """
    if fleet.policy is None:
        return next(iter(_list_newest_policies(fleet, hosts)), ())
    member_names = {
        name: config.local_member.name for name, config in slices.collect_configs(fleet, hosts).items()
    }

    def translate_host_names(allow: Allow) -> Allow:
        """Replace the inventory's host names in an allow entry by the names under which the hosts joined."""
        names = tuple(member_names.get(name, name) for name in allow.values)
        return allow._replace(values=names) if allow.kind == HOSTS else allow

    return tuple(rule._replace(allow=tuple(map(translate_host_names, rule.allow))) for rule in fleet.policy)


def get_newest_revision(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> int:
    """Return the highest revision number of the access policy on any host."""
    return max(hosts[name].part(RoutedFacts).revision for name in fleet.names)


def _list_newest_policies(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> list[tuple[Rule, ...]]:
    """List the distinct access policies on the hosts that have the highest revision, the most common
    first. The deny-all policy, which stands in for a damaged file, comes last."""
    revision = get_newest_revision(fleet, hosts)
    agents = (hosts[name].part(RoutedFacts) for name in fleet.names)
    counts = Counter(
        agent.policy for agent in agents if agent.revision == revision and (agent.policy or revision)
    )
    return sorted(counts, key=lambda rules: (rules == DENY_ALL_RULES, -counts[rules]))


def list_gate_digests() -> list[str]:
    """Return the digests with which the gate's unit needs no update."""
    unit = render_gate_unit()
    return [hashlib.sha256(text.encode()).hexdigest() for text in (unit, start_shells_directly(unit))]


def plan_policy_changes(facts: FleetFacts) -> dict[str, SetPolicy]:
    """Return a step for each host that does not have the wanted policy."""
    rules = resolve_wanted_rules(facts.fleet, facts.hosts)
    text = format_policy_file(rules) if rules else ""
    digest = hashlib.sha256(text.encode()).hexdigest()
    accepted_digests = [{POLICY: digest, GATE_FILE: gate} for gate in list_gate_digests()] if rules else [{}]
    running = [
        (host, attached.name, terms) for host, attached, terms in _list_attached(facts) if attached.running
    ]
    compare = cache(partial(list_new_access, containers={terms for _, _, terms in running}))
    revision = get_newest_revision(facts.fleet, facts.hosts)
    if (_list_newest_policies(facts.fleet, facts.hosts) or [()]) != [rules]:
        revision += 1
    steps = {}
    for name in facts.fleet.names:
        agent = facts.hosts[name].part(RoutedFacts)
        installed_digests = {
            path: agent.digests[path] for path in (POLICY, GATE_FILE) if path in agent.digests
        }
        if installed_digests not in accepted_digests or (
            rules and (not agent.gate_enabled or agent.revision != revision)
        ):
            why = _describe_policy_change(agent.policy, rules)
            steps[name] = SetPolicy(name, why, text, len(rules), bool(agent.policy), revision)
            if agent.there and agent.policy != rules:
                local = {container: terms for host, container, terms in running if host == name}
                steps[name] = replace(
                    steps[name],
                    gained=tuple(compare(agent.policy, rules)),
                    lost=tuple(compare(rules, agent.policy)),
                    unprotected=tuple(
                        sorted(_find_protected(agent.policy, local) - _find_protected(rules, local))
                    ),
                )
    return steps


def _list_attached(facts: FleetFacts) -> list[tuple[str, Container, frozenset[str]]]:
    """List the users' containers on the network, each with its host and the name and label terms that policy
    selectors match."""
    networks = {facts.fleet.network.name, *find_fleet_networks(facts)}
    return [
        (name, container, terms)
        for name in facts.fleet.names
        for container in facts.hosts[name].containers
        if not networks.isdisjoint(container.networks)
        and (terms := build_container_terms(container.name, container.labels))
    ]


def _find_protected(rules: tuple[Rule, ...], containers: Mapping[str, frozenset[str]]) -> set[str]:
    """Return the names of the containers whose incoming traffic ``rules`` restrict. ``containers`` maps each
    name to the terms that selectors match."""
    limiting = [rule for rule in rules if rule.direction == INGRESS]
    selected = SelectorIndex({rule.selector for rule in limiting})
    opened = SelectorIndex({rule.selector for rule in limiting if Allow() in rule.allow})
    return {
        name
        for name, terms in containers.items()
        if selected.find_matching(terms) and not opened.find_matching(terms)
    }


def _describe_policy_change(old: tuple[Rule, ...], new: tuple[Rule, ...]) -> str:
    if old == DENY_ALL_RULES != new:
        return "its file is missing or damaged, or allows nothing"
    if not old or not new:
        return "it has none" if new else "the inventory's is empty"
    before, after = set(old), set(new)
    added = [str(number) for number, rule in enumerate(new, 1) if rule not in before]
    removed = [
        f"{rule.direction} {to_safe_line(describe_selector(rule.selector), 60)}"
        for rule in old
        if rule not in after
    ]
    parts = ([f"new: rule {abbreviate_names(added)}"] if added else []) + (
        [f"gone: {abbreviate_names(removed)}"] if removed else []
    )
    return "; ".join(parts) or "its files are not as wanted"


def check_policy_preconditions(facts: FleetFacts) -> Iterator[Finding]:
    """Yield what is wrong with the wanted policy or prevents applying it, before a deployment."""
    rules, network = resolve_wanted_rules(facts.fleet, facts.hosts), facts.fleet.network.name
    unnamed_members = slices.list_unnamed_members(facts)
    newest = _list_newest_policies(facts.fleet, facts.hosts)
    if facts.fleet.policy is None and newest[1:] and get_newest_revision(facts.fleet, facts.hosts):
        message = "hosts got different policies while they could not be reached together"
        yield error("policy.members", message, fix="deploy with an inventory that has the right `policy:`")
    if (
        unnamed_members
        and not facts.fleet.skip_unreachable
        and any(
            facts.hosts[name].part(RoutedFacts).policy != rules
            for name in slices.collect_configs(facts.fleet, facts.hosts)
        )
    ):
        message = (
            f"the policy changes, and {abbreviate_names(member.name for member in unnamed_members)} would "
            "not learn of that"
        )
        fix = "name all hosts; if one is down, deploy-overlay and add-host take --skip-unreachable"
        yield error("policy.members", message, fix=fix)
    if not rules:
        return
    for name, machine in facts.machines.items():
        if not machine.kernel.bridge_filter:
            fix = advise_modules(facts.hosts[name], "br_netfilter")
            yield error("policy.module", "a policy needs the kernel module br_netfilter", fix=fix, host=name)
    yield from check_wanted_selectors(facts)
    yield from check_entries(rules, facts.fleet.network.subnet)
    selectors = SelectorIndex({rule.selector for rule in rules})
    covered = (network, *find_fleet_networks(facts))
    for name, container, terms in _list_attached(facts):
        others = [to_safe_line(other, 60) for other in container.networks if other not in covered]
        if others and selectors.find_matching(terms):
            other_networks = abbreviate_names(others)
            yield warning(
                "policy.networks",
                f"a rule selects {container.name}, which is also on {other_networks}",
                matters=f"the policy holds only on {abbreviate_names(covered)}",
                fix="take the container off the other networks, unless that is intended",
                host=name,
            )


def check_wanted_selectors(facts: FleetFacts) -> Iterator[Finding]:
    """Report policy selectors that match no container.

    A likely typo is an error if the policy comes from the inventory, and only a warning if the hosts'
    existing policy is kept.
    """
    return check_selectors(
        resolve_wanted_rules(facts.fleet, facts.hosts),
        {terms for _, _, terms in _list_attached(facts)},
        facts.fleet.network.name,
        refuse=facts.fleet.policy is not None,
        has_all_hosts=not slices.list_unnamed_members(facts)
        and all(host.running for host in facts.hosts.values()),
    )


def check_packet_mark_conflicts(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of programs that overwrite the bits of the packet mark on which a policy relies."""
    if not resolve_wanted_rules(facts.fleet, facts.hosts):
        return
    for name, machine in facts.machines.items():
        tables = machine.firewall.tables
        if any(table.name.startswith("wg-quick-") for table in tables):
            yield warning(
                "policy.marks",
                "wg-quick has a default route, and overwrites the mark of UDP packets",
                matters="until the agent knows a new container, its UDP has the rights of its address",
                fix="set `Table = off` for that interface, and add its routes in `PostUp`",
                host=name,
            )
        if any(table.name == "calico" or "cali-FORWARD" in table.chains for table in tables):
            yield warning(
                "policy.marks",
                "Calico runs here, and by default uses the bits 0xffff0000 of the packet mark",
                matters="the policy may drop allowed packets, or let others reach a new container",
                fix="set Felix's `iptablesMarkMask` to 0xf1ff0000",
                host=name,
            )
