"""What is wrong with a routed network in use. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from hashlib import sha256

from overweave.agent.model.policy import DENY_ALL_RULES, GATE_FILE
from overweave.agent.model.routed_config import FLANNEL, PEER_PORT, TUNNEL
from overweave.checks.doctor.endpoints import report_duplicate_macs, report_pool_usage
from overweave.checks.doctor.engines import DEPLOY_HINT
from overweave.core.findings import Finding, Outage, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.address_use import count_address_use
from overweave.fleet.fault import Fault
from overweave.fleet.layers import OVERLAY_OUTAGE
from overweave.fleet.networks import find_fleet_networks
from overweave.fleet.places import ContainerPlace, Places
from overweave.remote.agent import NO_PYTHON, bundle_program
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names

from . import policy, slices
from .clones import has_named_twin
from .deploy import plan_agent_update
from .facts.routed import CONFIG, GATE, KEY, NAME, POLICY, PROGRAM, START, RoutedFacts

RECONNECT_SECONDS = 7.0
"""An agent calls a silent peer every five seconds."""


def check_hosts(live: Live, places: Places) -> Iterator[Fault]:
    """Yield the faults of each host's routing agent and its settings."""
    facts, network = live.facts, live.fleet.network.name
    configs, latest = (
        slices.collect_configs(facts.fleet, facts.hosts),
        slices.find_newest_config(facts.fleet, facts.hosts),
    )
    for name in facts.fleet.names:
        host, config = facts.hosts[name], configs.get(name)
        agent = host.part(RoutedFacts)
        if agent.belongs_to_network(network) and (
            cause := _find_damage(facts, host) or _find_lost_address(facts, host)
        ):
            yield Fault(cause)
            continue
        if not (config and latest):
            continue
        if agent.digests.get(PROGRAM) != sha256(bundle_program("routed", cached=True).encode()).hexdigest():
            problem = f"{PROGRAM} is not the program of this version"
            yield Fault(warning("routed.program", problem, fix=DEPLOY_HINT, host=name))
        restart = tuple(plan_agent_update(name, agent, config))
        repair_hint = f"`overweave repair` restarts the agent; `journalctl -u {NAME}` shows what it says"
        if not agent.runs:
            matters = "its containers don't resolve those of other hosts"
            yield Fault(
                error("routed.agent", "its agent does not run", matters=matters, fix=repair_hint, host=name),
                restart,
            )
        elif not agent.enabled:
            yield Fault(
                warning("routed.agent", "its agent does not start at boot", fix=repair_hint, host=name),
                restart,
            )
        for drift in agent.gaps:
            yield Fault(error("routed.path", drift, fix=repair_hint, host=name), restart)
        for message in agent.errors:
            # A restart would not help: the agent keeps trying, and a new one might not get as far.
            fix = f"remove the cause, and the agent recovers by itself; see `journalctl -u {NAME}`"
            yield Fault(error("routed.error", f"its agent reports: {message}", fix=fix, host=name))
        if (config.members, config.segments) != (latest.members, latest.segments):
            problem = (
                "it is outdated: its list of hosts or networks is not that of the others, "
                "as it was away during a change"
            )
            yield Fault(error("routed.settings", problem, fix=DEPLOY_HINT, host=name))


def _find_damage(facts: FleetFacts, host: HostFacts) -> Finding | None:
    """Return an error if a file or program that the host's agent needs to start is missing or damaged, else
    None.

    An agent that is still running shows no sign of such damage.
    """
    agent, check = host.part(RoutedFacts), "routed.files"
    stops_engine = bool(agent.policy)
    if not agent.config:
        check, message = "routed.settings", f"its settings are damaged: {CONFIG}"
    elif host.python.missing:
        message = NO_PYTHON
    elif not host.tunnel.tools.nft:
        message = "the host has no `nft`"
    elif not agent.is_startable:
        message = f"{PROGRAM} or {START} is damaged"
        message += f": {agent.gaps[-1]}" if agent.gaps else ""
    elif agent.key != facts.fleet.routed.key:
        message, stops_engine = f"{KEY} is not the fleet's key, or others than root can read it", False
    else:
        return None
    matters = (
        "Docker can't start, because the policy would not hold" if stops_engine else "its agent needs it"
    )
    finding = error(check, message, matters=matters, fix=DEPLOY_HINT, host=host.name)
    return replace(finding, breaks=OVERLAY_OUTAGE | Outage.START if stops_engine else OVERLAY_OUTAGE)


def _find_lost_address(facts: FleetFacts, host: HostFacts) -> Finding | None:
    """Return an error if the host no longer has the IP address by which the other hosts know it, else
    None."""
    config = host.part(RoutedFacts).config
    if not config or config.mode == TUNNEL or host.interfaces.find_by_address(config.local_member.address):
        return None
    if has_named_twin(facts, host.name):
        return slices.report_taken_slice(host.name, config, config.local_member.name)
    message = (
        f"its address has changed: the network knows it at {config.local_member.address}, "
        "which it no longer has"
    )
    return error(
        "addresses.changed", message, matters="the other hosts send there", fix=DEPLOY_HINT, host=host.name
    )


def check_policies(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each host whose access policy is not as wanted, or whose unit that enforces it at
    boot is missing, changed or disabled."""
    facts = live.facts
    rules = policy.resolve_wanted_rules(facts.fleet, facts.hosts)
    reference = "the others'" if facts.fleet.policy is None else "the inventory's"
    configs = slices.collect_configs(facts.fleet, facts.hosts)
    for name in (name for name in policy.plan_policy_changes(facts) if name in configs):
        agent = facts.hosts[name].part(RoutedFacts)
        if agent.policy != rules:
            message = f"its policy is not {reference}"
            if agent.policy == DENY_ALL_RULES:
                message += f": {POLICY} is missing or damaged, or allows nothing"
            elif agent.revision < policy.get_newest_revision(facts.fleet, facts.hosts):
                message += ": the host is outdated, or somebody has edited its file"
            finding = error("policy.differs", message, fix=DEPLOY_HINT, host=name)
        elif agent.gate_enabled and agent.digests.get(GATE_FILE) in policy.list_gate_digests():
            continue
        else:
            message = f"{GATE} is missing, changed or disabled"
            matters = "if the agent fails during a boot, containers would start without the policy"
            finding = warning("policy.gate", message, matters=matters, fix=DEPLOY_HINT, host=name)
        yield Fault(finding)


def check_peer_connections(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each agent that does not hear some of its peers.

    A peer whose agent does not run has a finding of its own.
    """
    facts = live.facts
    configs = slices.collect_configs(facts.fleet, facts.hosts)
    names = {config.number: name for name, config in configs.items()}
    for name, config in configs.items():
        agent = facts.hosts[name].part(RoutedFacts)
        unheard = [peer for peer in config.peers if agent.runs and peer.number in agent.unheard]
        if silent := [
            p for p in unheard if p.number not in names or facts.hosts[names[p.number]].part(RoutedFacts).runs
        ]:
            silent_names = [names.get(peer.number, peer.name) for peer in silent]
            finding = error(
                "routed.peers",
                f"its agent does not hear those of {abbreviate_names(silent_names)}",
                matters=f"their containers' names don't resolve here ({agent.unheard[silent[0].number]})",
                fix=f"let TCP {PEER_PORT} pass"
                + ("" if {*silent_names} <= {*facts.hosts} else f"; {NAME_ALL_HOSTS}"),
                host=name,
            )
            yield Fault(
                replace(finding.about(silent_names), follows=Outage.HOST | Outage.CONTROL),
                moment=RECONNECT_SECONDS,
            )


def check_slices(live: Live, places: Places) -> Iterator[Fault]:
    """Report hosts whose container subnet (slice) has few or no free addresses."""
    configs = slices.collect_configs(live.fleet, live.facts.hosts)
    for pool in count_address_use(live.facts):
        if (config := configs.get(pool.host)) and config.find_segment(pool.network):
            yield from report_pool_usage(f"its block of {pool.network}", pool.used, pool.size, host=pool.host)
        elif config:
            setting = f"set `routed: {{slice: {config.length - 1}}}` in the inventory"
            if config.mode == FLANNEL:
                setting = "lower flannel's SubnetLen"
            enlarge_hint = f"{setting} and run `overweave deploy-overlay --replace-network`"
            pool_label = f"its slice {config.slices(config.number)[0]}"
            yield from report_pool_usage(pool_label, pool.used, pool.size, enlarge_hint, pool.host)


def check_segments(live: Live, places: Places) -> Iterator[Fault]:
    """Report addresses that several containers have. Each engine accepts a static address of a further
    network without asking the others. On the main network, it accepts only those of its own slice."""
    facts = live.facts
    existing = find_fleet_networks(facts)
    ids = {
        n.id for engine in facts.engines.values() for n in engine.networks if n.routed and n.name in existing
    }
    holders = group_by_key(
        ((attachment.network_name, address), f"{attachment.container} on {host}")
        for host, engine in facts.engines.items()
        for attachment in engine.attachments
        for address in (attachment.address, attachment.address6)
        if address and attachment.running and attachment.network in ids
    )
    for (network, address), names in holders.items():
        if names[1:]:
            message = f"{address} on {network} is the address of {' and '.join(names)}"
            fix = "stop all but one of them, or give each its own static address"
            yield Fault(error("endpoints.duplicate", message, matters="packets reach any of them", fix=fix))


def check_segment_macs(live: Live, places: Places) -> Iterator[Fault]:
    """Report containers with the same MAC on a further network, which is one Ethernet across the hosts."""
    configs = slices.collect_configs(live.fleet, live.facts.hosts)
    yield from report_duplicate_macs(
        ContainerPlace(host, "", replace(attachment, network=attachment.network_name))
        for host, config in configs.items()
        for attachment in (live.hosts[host].attachments or () if host in live.hosts else ())
        if attachment.running and config.find_segment(attachment.network_name)
    )
