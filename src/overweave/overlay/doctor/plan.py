"""From faults to a plan: the least intrusive steps first, engines last and one at a time."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TypeVar

from overweave.core.findings import Severity
from overweave.core.grouping import grouped
from overweave.overlay.addresses import ENGINE_PORT
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.before import REJOIN
from overweave.remote.facts.live import Live
from overweave.remote.steps import (
    AnnounceLeft,
    AwaitLeader,
    DisconnectEndpoint,
    HoldAddresses,
    InstallTunnel,
    JoinGossip,
    PassGate,
    Plan,
    RejoinNetwork,
    RemoveFile,
    RemoveVxlan,
    RepairFdb,
    RestartEngine,
    Stage,
    Step,
    UnlockSwarm,
    make_plan,
)
from overweave.remote.steps.firewall import ChangeFirewall
from overweave.remote.steps.monitor import StartMonitor

from .endpoints import holding
from .fault import Checkup, Fault
from .places import find

S = TypeVar("S")


def steps_for_lost_hosts(faults: Sequence[Fault]) -> dict[str, list[DisconnectEndpoint]]:
    """The steps that are right only if a host never comes back, by that host's address."""
    steps = (step for fault in faults for step in fault.remedies)
    return grouped((step.gone, step) for step in steps if isinstance(step, DisconnectEndpoint) and step.asks)


def plan_repair(
    live: Live, faults: Iterable[Fault], gone: Collection[str] = (), done: Iterable[Step] = ()
) -> Plan:
    """The remedies of all faults, each once. ``gone``: addresses of hosts that won't come back. Steps in
    ``done`` that interrupted something are not repeated: they have not helped."""
    stopped = {key for step in done if (key := _interrupted_by(step))}
    steps = [
        step
        for fault in faults
        for step in fault.remedies
        if not (isinstance(step, DisconnectEndpoint) and step.asks and step.gone not in gone)
        and _interrupted_by(step) not in stopped
    ]
    if rules := _of_kind(steps, ChangeFirewall, lambda s: s.host):
        return make_plan(Stage("firewall", rules))
    if tunnels := _of_kind(steps, InstallTunnel, lambda s: s.host):
        # Without its tunnel, all else on a host looks broken, and may be sound.
        return make_plan(Stage("tunnels", tunnels))
    entries = _by_namespace(_of_kind(steps, RepairFdb, lambda s: s))
    disconnects = _of_kind(steps, DisconnectEndpoint, lambda s: s.endpoint)
    return make_plan(
        Stage("locked managers", _of_kind(steps, UnlockSwarm, lambda s: s.host)),
        Stage("gossip", _of_kind(steps, JoinGossip, lambda s: "all")),
        Stage("addresses", _of_kind(steps, HoldAddresses, lambda s: s.key)),
        Stage("rows", (*_of_kind(steps, AnnounceLeft, lambda s: s), *entries)),
        Stage("stale endpoints", disconnects),
        Stage("addresses that stay", _reserved_again(live, disconnects)),
        Stage("left devices", _of_kind(steps, RemoveVxlan, lambda s: (s.host, s.namespace, s.device))),
        Stage("monitors", _of_kind(steps, StartMonitor, lambda s: s.host)),
        Stage("new addresses", _of_kind(steps, RejoinNetwork, lambda s: (s.host, s.container, s.network))),
        *_restarts(live, _of_kind(steps, RestartEngine, lambda s: s.host)),
    )


def _interrupted_by(step: Step) -> tuple[str, ...]:
    """What a step interrupts; empty if that is nothing."""
    if isinstance(step, RestartEngine):
        return (step.host,)
    return (step.host, step.container, step.network) if isinstance(step, RejoinNetwork) else ()


def returning(plan: Plan) -> str:
    """The host that a plan brings back into its swarm, "" for none. Such a plan can't be split."""
    return next(
        (step.host for step in plan.steps if isinstance(step, RemoveFile) and step.path == REJOIN), ""
    )


def by_interruption(plan: Plan) -> tuple[Plan, Plan]:
    """The plan in two parts: what is harmless, and what interrupts something, which needs a yes."""
    if returning(plan):
        return Plan(), plan

    def stops(stage: Stage) -> bool:
        return any(isinstance(step, RejoinNetwork | RestartEngine | PassGate) for step in stage.steps)

    return (
        make_plan(*(stage for stage in plan.stages if not stops(stage))),
        make_plan(*(stage for stage in plan.stages if stops(stage))),
    )


def _of_kind(steps: Iterable[Step], kind: type[S], same: Callable[[S], Hashable]) -> tuple[S, ...]:
    """The steps of one kind. Of steps with the same key, the first one counts."""
    return tuple(group[0] for group in grouped((same(s), s) for s in steps if isinstance(s, kind)).values())


def _by_namespace(steps: Iterable[RepairFdb]) -> Iterator[RepairFdb]:
    """One step for each namespace and device: it fixes all of their entries in one or two round trips."""
    for group in grouped(((step.host, step.namespace, step.device), step) for step in steps).values():
        several = f"{len(group)} wrong or missing entries, such as " if len(group) > 1 else ""
        yield replace(
            group[0],
            why=several + group[0].why,
            write=tuple(dict.fromkeys(entry for step in group for entry in step.write)),
            drop_neighbours=tuple(dict.fromkeys(a for step in group for a in step.drop_neighbours)),
            drop_forwarding=tuple(dict.fromkeys(f for step in group for f in step.drop_forwarding)),
        )


def _reserved_again(live: Live, disconnects: Iterable[DisconnectEndpoint]) -> tuple[HoldAddresses, ...]:
    """Addresses to reserve again. When an engine disconnects an endpoint, it marks the address as free, even
    if something else has it: another container, one whose engine was not asked, or the gateway."""
    going = {step.endpoint for step in disconnects}
    freed = {(e.network, e.address) for e in live.endpoints if e.id in going}
    places = find(live)
    used = {place.key for place in places.live.values()}
    used |= {(e.network, e.address) for endpoints in places.unseen.values() for e in endpoints}
    for network in live.networks.values():
        used |= {(network.id, subnet.gateway) for subnet in network.subnets}
    why = "another endpoint had the same address, and gave it back"
    kept = sorted(key for key in freed & used if key[1])
    steps = (holding(live, network, (address,), why) for network, address in kept)
    return tuple(step for step in steps if step)


def _restarts(live: Live, steps: Sequence[RestartEngine]) -> list[Stage]:
    """Each restart waits for the health gate of the one before. The store's hosts come last, because Consul
    restarts with its engine."""
    # Engines that have not restarted yet may be missing from the gossip.
    fleet = live.fleet
    gossiping = [name for name in live.participating if name in live.vteps and name in live.facts.views]
    stages = []
    for step in sorted(steps, key=lambda s: s.host in fleet.servers):
        of_store = step.host in fleet.servers
        leader = (AwaitLeader(step.host, "Consul restarts with its engine"),) if of_store else ()
        vtep = live.vteps.get(step.host, "") if backend_of(fleet).checks.engines_register else ""
        if vtep:
            gossiping = list(dict.fromkeys([*gossiping, step.host]))
        gate = PassGate(
            "",
            "an engine restarts",
            (step.host,),
            {step.host: f"{vtep}:{ENGINE_PORT}"} if vtep else {},
            {name: live.vteps[name] for name in gossiping},
            {step.host: step.stops},
            started=True,
        )
        stages += [
            Stage(f"engine of {step.host}", (step, *leader), guarded=True),
            Stage(f"gate of {step.host}", (gate,)),
        ]
    return stages


def unfixable(checkup: Checkup, plan: Plan, gone: Collection[str] = ()) -> list[Fault]:
    """``gone``: addresses of hosts that won't come back.

    A host that has lost its node causes errors that have no remedy of their own. So a plan that brings it
    back into the swarm counts as their repair, unless an engine is down.
    """
    errors = [fault for fault in checkup.faults if fault.finding.severity is Severity.ERROR]
    if returning(plan):
        return [fault for fault in errors if fault.finding.check == "engines.running" and not fault.remedies]
    return [fault for fault in errors if not fault.remedies or steps_for_lost_hosts([fault]).keys() - {*gone}]
