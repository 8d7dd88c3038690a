"""The state of a routed network. Pure."""

from __future__ import annotations

from overweave.agent.model.routed_config import FLANNEL
from overweave.fleet.interface.control_plane import ControlPlane, Membership
from overweave.remote.facts.fleet import FleetFacts

from . import flannel, slices
from .deploy import MODE_DESCRIPTIONS
from .facts.routed import RoutedFacts


def describe_control_plane(facts: FleetFacts) -> ControlPlane:
    """Return the state of the agents, and of their list of members."""
    unnamed = list(slices.list_unnamed_members(facts))
    # An overlay beside the routed network shares the firewall's rules, and may have other hosts.
    has_overlay = any(host.member.there or host.uses_store for host in facts.hosts.values())
    config = slices.find_newest_config(facts.fleet, facts.hosts)
    return ControlPlane(
        _describe_members(facts),
        _describe_network(facts),
        knows_all_members=not has_overlay and config is not None,
        other_addresses={member.address for member in (*unnamed, *(config.retired if config else ()))},
        unnamed_engines=[member.name for member in unnamed],
        unlisted=[f"{member.name} at {member.address} has a slice, too" for member in unnamed],
    )


def _describe_members(facts: FleetFacts) -> dict[str, Membership]:
    """Return each host's membership: its container subnet, how many peers its agent hears from, and its
    first problem."""
    configs = slices.collect_configs(facts.fleet, facts.hosts)
    present_numbers = {config.number for config in configs.values()}
    members = dict.fromkeys(facts.fleet.names, Membership(False, 0, down="it has no slice of the network"))
    flannel_problems = {finding.host: finding.seen for finding in flannel.check_deployed_network(facts)}
    for name, config in configs.items():
        agent = facts.hosts[name].part(RoutedFacts)
        heard = {peer.number for peer in config.peers if agent.runs} - agent.unheard.keys()
        peer_problem = "its agent does not hear all others" if agent.unheard else ""
        down = (
            "its agent does not run"
            if not agent.runs
            else next(iter((*agent.gaps, *agent.errors)), flannel_problems.get(name, peer_problem))
        )
        members[name] = Membership(
            agent.runs, len(heard & present_numbers), str(config.slices(config.number)[0]), down
        )
    return members


def _describe_network(facts: FleetFacts) -> str:
    """Describe the network's ranges, mode and used slices in one line."""
    if not (latest := slices.find_newest_config(facts.fleet, facts.hosts)):
        return "not deployed"
    if latest.mode == FLANNEL:
        return f"{latest.subnet}, {MODE_DESCRIPTIONS[FLANNEL]}; on {len(latest.members)} of its subnets"
    capacity = 1 << (latest.length - int(latest.subnet.partition("/")[2]))
    kept = f", {len(latest.retired)} kept for dead hosts" if latest.retired else ""
    ranges = " and ".join(latest.ranges)
    used = f"{len(latest.members)} of {capacity} slices in use{kept}"
    return f"{ranges}, {MODE_DESCRIPTIONS[latest.mode]}; {used}"
