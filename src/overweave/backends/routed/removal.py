"""Takes hosts out of a routed network, and removes it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import quote

from overweave.agent.routed_config import PEER_PORT, TUNNEL, VXLAN, Config, Member
from overweave.core.errors import Refused, refuse
from overweave.core.model import Host
from overweave.overlay import anchor, occupied
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.backend_removal import Removal
from overweave.overlay.images import forget_deployment
from overweave.overlay.leaving import WHY, answering, engine_down
from overweave.overlay.network import remove_left_over_probes
from overweave.overlay.planner import start_engines
from overweave.overlay.proof.proof_record import PROOF_RECORDS
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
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
    make_plan,
    some,
)
from overweave.remote.steps.routed import RemoveRouted

from . import slices
from .clones import has_named_twin, has_unnamed_original
from .deploy import run_agent


class RoutedRemoval(Removal):
    readdress_cost = "Its containers keep running"

    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        facts, network = live.facts, live.fleet.network.name
        if not facts.hosts[name].running:
            raise engine_down(facts, name)
        users = occupied.users_on(facts.engines[name], network)
        if users and not disconnect:
            raise Refused(
                f"containers on this host use the network: {some(user.name for user in users)}",
                host=name,
                hint="move or remove them, or add --disconnect: they keep running without the network",
            )
        own = slices.configs(facts.fleet, facts.hosts).get(name)
        if has_named_twin(facts, name) or has_unnamed_original(session, facts, name):
            # The slice and the address are those of a host that stays, which nobody may forget.
            session.progress(name, "it is a clone, so the other hosts keep their lists")
            own, address = None, ""
        leaving = [LeaveNetwork(name, WHY, user.name, network, network) for user in users]
        # The others forget it first: as long as it has its settings, the same command finds its slice.
        return make_plan(
            Stage("other hosts", tuple(_forget(facts, own.own, name, retire=False)) if own else ()),
            Stage(name, (*leaving, *_teardown(facts, name, WHY))),
        ), address

    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        facts = live.facts
        latest = slices.newest(facts.fleet, facts.hosts)
        here = {config.number for config in slices.configs(facts.fleet, facts.hosts).values()}
        away = [member for member in (latest.members if latest else ()) if member.number not in here]
        known = (address, host.access.address if host else name)
        gone = next((member for member in away if member.name == name or member.address in known), None)
        if gone is None:
            if away and not address and not (latest and any(name == one.name for one in latest.retired)):
                listed = some(f"{member.name} at {member.address}" for member in away)
                raise Refused(
                    f"no host of the network is known as {name}", hint=f"give its --address: it has {listed}"
                )
            return Plan(), address
        asker = next(iter(slices.configs(facts.fleet, facts.hosts)))
        if answering(session, asker, {gone.address: PEER_PORT}):
            raise Refused(
                f"{name} is not dead: its agent answers", hint="leave --dead out, or power it off first"
            )
        return make_plan(Stage("other hosts", tuple(_forget(facts, gone, name, retire=True)))), gone.address

    def plan_readdress_all(self, facts: FleetFacts) -> Plan:
        configs, own = slices.configs(facts.fleet, facts.hosts), underlay_addresses(facts)[0]
        latest = slices.newest(facts.fleet, facts.hosts)
        if not latest or all(config.mode != TUNNEL for config in configs.values()):
            return Plan()
        members = tuple(sorted(config.own._replace(address=own[n].address) for n, config in configs.items()))
        wanted = latest._replace(mode=VXLAN, members=members, serial=latest.serial + 1)
        steps = (
            step
            for name, config in configs.items()
            for step in run_agent(name, facts.hosts[name].routed, wanted._replace(number=config.number))
        )
        return make_plan(
            Stage("slices", tuple(steps), guarded=True),
            Stage("proof", (ProvePairs("", "if one is red, all hosts go back", facts.fleet.names),)),
        )

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        return start_engines(facts)

    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        if not alone and (others := slices.unnamed(facts)):
            raise Refused(
                f"the network has more hosts: {some(member.name for member in others)}",
                hint="name all of them, or take one out with `fab remove-host NAME`",
            )
        why = "the deployment created it"
        return make_plan(
            Stage("slices", tuple(s for name in facts.fleet.names for s in _teardown(facts, name, why)))
        )

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        return {member.address: PEER_PORT for member in slices.unnamed(facts)}


def _forget(facts: FleetFacts, gone: Member, name: str, *, retire: bool) -> Iterator[Step]:
    """The other hosts change nothing but their list."""
    configs = {
        host: config for host, config in slices.configs(facts.fleet, facts.hosts).items() if host != name
    }
    if not configs:
        return
    latest = max(configs.values(), key=lambda config: config.serial)
    members = _without(latest.members, gone)
    retired = (*_without(latest.retired, gone), *([gone] if retire else []))
    serial = latest.serial + ((members, retired) != (latest.members, latest.retired))
    bgp = latest.bgp.without(gone.number) if latest.bgp and members != latest.members else latest.bgp
    refuse([_not_told(other) for other in slices.unnamed(facts) if other in members and not retire])
    for host, config in configs.items():
        wanted: Config = config._replace(members=members, retired=retired, serial=serial, bgp=bgp)
        if wanted != config and config.own in members:
            yield from run_agent(host, facts.hosts[host].routed, wanted)


def _without(members: Collection[Member], gone: Member) -> tuple[Member, ...]:
    """Its slice may be another host's by now."""
    return tuple(member for member in members if (member.number, member.name) != (gone.number, gone.name))


def _not_told(other: Member) -> Refused:
    return Refused(
        f"{other.name} at {other.address} would keep its route to the host that leaves",
        hint=f"name it, too; if it is gone for good: `fab remove-host {quote(other.name)} --dead`",
    )


def _teardown(facts: FleetFacts, name: str, why: str) -> Iterator[Step]:
    fleet, host = facts.fleet, facts.hosts[name]
    if host.routed.bgp and (host.routed.is_of(fleet.network.name) or not host.routed.there):
        from .bgp import withdraw

        yield from withdraw(host, why)
    yield from (RemoveContainer(name, why, one.name) for one in anchor.existing_anchors(fleet, host.engine))
    yield from remove_left_over_probes(host)
    if (network := host.network(fleet.network.name)) and network.routed:
        yield RemoveNetwork(name, why, network.name)
    if host.routed.is_of(fleet.network.name):
        yield RemoveFile(name, why, f"{PROOF_RECORDS}/{fleet.network.name}", with_folder=True)
        yield RemoveRouted(name, why)
    # Another overlay of ours still needs the image and the record.
    if not host.boot.files:
        yield from forget_deployment(fleet, host)
