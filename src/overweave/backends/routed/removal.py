"""Takes hosts out of a routed network, and removes it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from overweave.agent.model.routed_config import PEER_PORT, TUNNEL, VXLAN, RoutedConfig, RoutedMember
from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.core.errors import Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.model import Host
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.interface.removal import Removal
from overweave.fleet.session import Session
from overweave.network.base_backend import PROOF_RECORDS
from overweave.network.engines.images import forget_deployment
from overweave.network.planning import anchor, network_in_use, pins
from overweave.network.planning.leaving import (
    LEAVE_REASON,
    list_reachable_addresses,
    make_engine_down_refusal,
)
from overweave.network.planning.network import remove_left_over_probes
from overweave.network.planning.planner import start_engines
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.units.boot_unit import plan_restart_unit_removal
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import (
    LeaveNetwork,
    Plan,
    ProvePairs,
    RemoveContainer,
    RemoveFile,
    RemoveNetwork,
    Stage,
    Step,
    abbreviate_names,
    make_plan,
)

from . import slices
from .clones import has_named_twin, has_unnamed_original
from .deploy import plan_agent_update
from .facts.routed import RoutedFacts
from .network_list import check_bridges_are_free
from .steps.routed import RemoveRouted


class RoutedRemoval(Removal):
    """Plans the removal of hosts from a routed network, and of the whole network."""

    readdress_cost = "Its containers keep running"

    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        """Plan a running host's removal from the network, and return the plan with the address that the
        others must forget.

        Raises `Refused` if containers on it use the network, unless ``disconnect`` allows detaching them.
        """
        facts, network = live.facts, live.fleet.network.name
        if not facts.hosts[name].running:
            raise make_engine_down_refusal(facts, name)
        disconnects = [
            LeaveNetwork(name, LEAVE_REASON, user.name, joined, joined)
            for joined in (network, *_list_further_networks(facts.hosts[name]))
            for user in network_in_use.list_network_user_containers(facts.engines[name], joined)
        ]
        users = dict.fromkeys(step.container for step in disconnects)
        if users and not disconnect:
            raise Refused(
                f"containers on this host use the network: {abbreviate_names(users)}",
                host=name,
                hint="move or remove them, or add --disconnect: they keep running without the network",
            )
        host_config = slices.collect_configs(facts.fleet, facts.hosts).get(name)
        if has_named_twin(facts, name) or has_unnamed_original(session, facts, name):
            # The slice and the address are those of a host that stays, which nobody may forget.
            session.progress(name, "it is a clone, so the other hosts keep their lists")
            host_config, address = None, ""
        # The others forget it first: as long as it has its settings, the same command finds its slice.
        return make_plan(
            Stage(
                "other hosts",
                tuple(_plan_member_removal(facts, host_config.local_member, name, retire=False))
                if host_config
                else (),
            ),
            Stage(name, (*disconnects, *_plan_host_teardown(facts, name, LEAVE_REASON))),
        ), address

    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        """Plan to drop a dead host from the other hosts' member lists, and return the plan with the dead
        host's address. Raises `Refused` if its agent answers or the name is unknown."""
        facts = live.facts
        latest = slices.find_newest_config(facts.fleet, facts.hosts)
        present_numbers = {
            config.number for config in slices.collect_configs(facts.fleet, facts.hosts).values()
        }
        absent_members = [
            member for member in (latest.members if latest else ()) if member.number not in present_numbers
        ]
        candidate_addresses = (address, host.access.address if host else name)
        dead_member = next(
            (
                member
                for member in absent_members
                if member.name == name or member.address in candidate_addresses
            ),
            None,
        )
        if dead_member is None:
            if (
                absent_members
                and not address
                and not (latest and any(name == retired.name for retired in latest.retired))
            ):
                listed = abbreviate_names(f"{member.name} at {member.address}" for member in absent_members)
                raise Refused(
                    f"no host of the network is known as {name}", hint=f"give its --address: it has {listed}"
                )
            return Plan(), address
        probing_host = next(iter(slices.collect_configs(facts.fleet, facts.hosts)))
        if list_reachable_addresses(session, probing_host, {dead_member.address: PEER_PORT}):
            raise Refused(
                f"{name} is not dead: its agent answers", hint="leave --dead out, or power it off first"
            )
        return make_plan(
            Stage("other hosts", tuple(_plan_member_removal(facts, dead_member, name, retire=True)))
        ), dead_member.address

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan to start the engines that are down."""
        return start_engines(facts)

    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan the network's removal from the given hosts. Raises `Refused` if it has further hosts, unless
        ``alone`` is set."""
        if not alone and (others := slices.list_unnamed_members(facts)):
            raise Refused(
                f"the network has more hosts: {abbreviate_names(member.name for member in others)}",
                hint="name all of them, or take one out with `overweave remove-host NAME`",
            )
        why = "the deployment created it"
        return make_plan(
            Stage(
                "slices",
                tuple(s for name in facts.fleet.names for s in _plan_host_teardown(facts, name, why)),
            )
        )

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        """Map the address of each member host that was not given to this command to a port that shows whether
        it is alive."""
        return {member.address: PEER_PORT for member in slices.list_unnamed_members(facts)}


def plan_switch_to_vxlan(facts: FleetFacts) -> Plan:
    """Plan switching the network from the WireGuard tunnel to VXLAN between the hosts' own addresses,
    followed by a connectivity test. The plan is empty if no host is in tunnel mode."""
    configs, underlay = (
        slices.collect_configs(facts.fleet, facts.hosts),
        choose_underlay_addresses(facts)[0],
    )
    latest = slices.find_newest_config(facts.fleet, facts.hosts)
    if not latest or all(config.mode != TUNNEL for config in configs.values()):
        return Plan()
    members = tuple(
        sorted(config.local_member._replace(address=underlay[n].address) for n, config in configs.items())
    )
    wanted = latest._replace(mode=VXLAN, members=members, serial=latest.serial + 1)
    raise_refusals(findings_to_refusals(check_bridges_are_free(facts, wanted.segments)))
    steps = (
        step
        for name, config in configs.items()
        for step in plan_agent_update(
            name, facts.hosts[name].part(RoutedFacts), wanted._replace(number=config.number)
        )
    )
    return make_plan(
        Stage("slices", tuple(steps), guarded=True),
        Stage("proof", (ProvePairs("", "if one is red, all hosts go back", facts.fleet.names),)),
    )


def _plan_member_removal(
    facts: FleetFacts, removed: RoutedMember, name: str, *, retire: bool
) -> Iterator[Step]:
    """Yield the steps that drop a host from the other hosts' member lists, and change nothing else on them.

    ``retire`` is for a dead host, and keeps its subnet reserved.
    """
    configs = {
        host: config
        for host, config in slices.collect_configs(facts.fleet, facts.hosts).items()
        if host != name
    }
    if not configs:
        return
    latest = max(configs.values(), key=lambda config: config.serial)
    members = _exclude_member(latest.members, removed)
    retired = (*_exclude_member(latest.retired, removed), *([removed] if retire else []))
    serial = latest.serial + ((members, retired) != (latest.members, latest.retired))
    bgp = latest.bgp.without_host(removed.number) if latest.bgp and members != latest.members else latest.bgp
    raise_refusals(
        [
            _make_stale_route_refusal(other)
            for other in slices.list_unnamed_members(facts)
            if other in members and not retire
        ]
    )
    for host, config in configs.items():
        wanted: RoutedConfig = config._replace(members=members, retired=retired, serial=serial, bgp=bgp)
        if wanted != config and config.local_member in members:
            yield from plan_agent_update(host, facts.hosts[host].part(RoutedFacts), wanted)


def _exclude_member(members: Collection[RoutedMember], removed: RoutedMember) -> tuple[RoutedMember, ...]:
    """Return the members without ``removed``. Both subnet number and name must match, because the subnet may
    belong to another host by now."""
    return tuple(
        member for member in members if (member.number, member.name) != (removed.number, removed.name)
    )


def _make_stale_route_refusal(unnamed_member: RoutedMember) -> Refused:
    """Build the error for a member host that was left out of the command, and so would keep its route to the
    leaving host."""
    return Refused(
        f"{unnamed_member.name} at {unnamed_member.address} would keep its route to the host that leaves",
        hint=NAME_ALL_HOSTS,
    )


def _list_further_networks(host: HostFacts) -> list[str]:
    return [n.name for n in host.networks if n.routed and DECLARED_NETWORK_LABEL in n.labels]


def _plan_host_teardown(facts: FleetFacts, name: str, why: str) -> Iterator[Step]:
    fleet, host = facts.fleet, facts.hosts[name]
    agent = host.part(RoutedFacts)
    if agent.belongs_to_network(fleet.network.name) or not agent.there:
        yield from plan_restart_unit_removal(name, host.boot, why)
    if agent.bgp and (agent.belongs_to_network(fleet.network.name) or not agent.there):
        from .bgp import plan_bgp_removal

        yield from plan_bgp_removal(host, why)
    yield from (
        RemoveContainer(name, why, container.name) for container in anchor.find_anchors(fleet, host.engine)
    )
    yield from pins.remove_holders(host, (fleet.network.name,), why)
    yield from remove_left_over_probes(host)
    if (network := host.network(fleet.network.name)) and network.routed:
        yield RemoveNetwork(name, why, network.name)
    if agent.belongs_to_network(fleet.network.name):
        for further in _list_further_networks(host):
            anchors = anchor.find_anchors(fleet.with_network(further), host.engine)
            yield from (RemoveContainer(name, why, container.name) for container in anchors)
            yield from pins.remove_holders(host, (further,), why)
            yield RemoveNetwork(name, why, further)
        for segment in agent.config.segments if agent.config else ():
            yield RemoveFile(name, why, f"{PROOF_RECORDS}/{segment.network}")
        yield RemoveFile(name, why, f"{PROOF_RECORDS}/{fleet.network.name}", with_folder=True)
        yield RemoveRouted(name, why)
    # Another overlay of ours still needs the image and the record.
    if not host.boot.serves_overlay:
        yield from forget_deployment(fleet, host)
