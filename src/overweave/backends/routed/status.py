"""What `fab status` says of a routed network. Pure."""

from __future__ import annotations

from overweave.agent.routed_config import FLANNEL
from overweave.overlay.interface.status import Membership, Status, Words
from overweave.remote.facts.fleet import FleetFacts

from . import flannel, slices
from .deploy import HOW


class RoutedStatus(Status):
    words = Words(noun="slice", label="routed: ")

    def hosts(self, facts: FleetFacts) -> dict[str, Membership]:
        configs = slices.configs(facts.fleet, facts.hosts)
        here = {config.number for config in configs.values()}
        members = dict.fromkeys(
            facts.fleet.names, Membership(False, 0, down="it has no slice of the network")
        )
        of_flannel = {finding.host: finding.seen for finding in flannel.faults(facts)}
        for name, config in configs.items():
            agent = facts.hosts[name].routed
            heard = {peer.number for peer in config.peers if agent.runs} - agent.unheard.keys()
            silent = "its agent does not hear all others" * bool(agent.unheard)
            down = (
                "its agent does not run"
                if not agent.runs
                else next(iter((*agent.gaps, *agent.errors)), of_flannel.get(name, silent))
            )
            members[name] = Membership(
                agent.runs, len(heard & here), str(config.slices(config.number)[0]), down
            )
        return members

    def summary(self, facts: FleetFacts) -> str:
        if not (latest := slices.newest(facts.fleet, facts.hosts)):
            return "not deployed"
        if latest.mode == FLANNEL:
            return f"{latest.subnet}, {HOW[FLANNEL]}; on {len(latest.members)} of its subnets"
        room = 1 << (latest.length - int(latest.subnet.partition("/")[2]))
        kept = f", {len(latest.retired)} kept for dead hosts" if latest.retired else ""
        ranges = " and ".join(latest.ranges)
        used = f"{len(latest.members)} of {room} slices in use{kept}"
        return f"{ranges}, {HOW[latest.mode]}; {used}"

    def unlisted(self, facts: FleetFacts) -> list[str]:
        return [f"{member.name} at {member.address} has a slice, too" for member in slices.unnamed(facts)]
