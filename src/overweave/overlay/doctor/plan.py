"""From faults to a plan: the least intrusive steps first, engines last and one at a time."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TypeVar

from overweave.core.findings import Severity
from overweave.core.grouping import group_by_key
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.planning.gateway_bridge import prepend_bridge_creation
from overweave.overlay.underlay.addresses import ENGINE_PORT
from overweave.remote.facts.live import Live
from overweave.remote.facts.system.before import REJOIN_FILE
from overweave.remote.steps import (
    AnnounceLeft,
    AwaitLeader,
    CreateNetwork,
    DisconnectEndpoint,
    HoldAddresses,
    InstallTunnel,
    JoinGossip,
    PassGate,
    Plan,
    ProvideImage,
    RejoinNetwork,
    RemoveFile,
    RemoveVxlan,
    RepairFdb,
    RestartEngine,
    RunContainer,
    Stage,
    Step,
    UnlockSwarm,
    make_plan,
)
from overweave.remote.steps.containers import RestartSidecar
from overweave.remote.steps.firewall import ChangeFirewall
from overweave.remote.steps.monitor import StartMonitor

from .endpoints import plan_address_reservation
from .fault import Checkup, Fault
from .places import locate_containers

S = TypeVar("S")


def group_lost_host_steps(faults: Sequence[Fault]) -> dict[str, list[DisconnectEndpoint]]:
    """Return the steps that remove the endpoints of vanished hosts, by host address. They are safe only if
    that host never comes back."""
    steps = (step for fault in faults for step in fault.remedies)
    return group_by_key(
        (step.gone, step) for step in steps if isinstance(step, DisconnectEndpoint) and step.asks
    )


def plan_repair(
    live: Live, faults: Iterable[Fault], gone: Collection[str] = (), done: Iterable[Step] = ()
) -> Plan:
    """Build a plan from the faults' repair steps, without duplicates. ``gone`` has the addresses of hosts
    that won't come back, whose endpoints may be removed.

    ``done`` has the steps already applied. An engine or container that they interrupted is not interrupted
    again, since that did not help.
    """
    interrupted = {key for step in done if (key := _get_interruption_key(step))}
    steps = [
        step
        for fault in faults
        for step in fault.remedies
        if not (isinstance(step, DisconnectEndpoint) and step.asks and step.gone not in gone)
        and _get_interruption_key(step) not in interrupted
    ]
    if rules := _select_unique_steps(steps, ChangeFirewall, lambda s: s.host):
        return make_plan(Stage("firewall", rules))
    if tunnels := _select_unique_steps(steps, InstallTunnel, lambda s: s.host):
        # Without its tunnel, all else on a host looks broken, and may be sound.
        return make_plan(Stage("tunnels", tunnels))
    entries = _merge_fdb_repairs(_select_unique_steps(steps, RepairFdb, lambda s: s))
    disconnects = _select_unique_steps(steps, DisconnectEndpoint, lambda s: s.endpoint)
    return make_plan(
        Stage("locked managers", _select_unique_steps(steps, UnlockSwarm, lambda s: s.host)),
        Stage("gossip", _select_unique_steps(steps, JoinGossip, lambda s: "all")),
        Stage("addresses", _select_unique_steps(steps, HoldAddresses, lambda s: s.key)),
        Stage("rows", (*_select_unique_steps(steps, AnnounceLeft, lambda s: s), *entries)),
        Stage("stale endpoints", disconnects),
        Stage("addresses that stay", _plan_renewed_reservations(live, disconnects)),
        Stage(
            "left devices",
            _select_unique_steps(steps, RemoveVxlan, lambda s: (s.host, s.namespace, s.device)),
        ),
        *_plan_network_restoration(live, steps).stages,
        Stage("monitors", _select_unique_steps(steps, StartMonitor, lambda s: s.host)),
        Stage(
            "new addresses",
            _select_unique_steps(steps, RejoinNetwork, lambda s: (s.host, s.container, s.network)),
        ),
        Stage("sidecars", _select_unique_steps(steps, RestartSidecar, _get_interruption_key)),
        *_plan_rolling_restarts(live, _select_unique_steps(steps, RestartEngine, lambda s: s.host)),
    )


def _plan_network_restoration(live: Live, steps: Sequence[Step]) -> Plan:
    """Plan the return of networks and anchors. An engine that needs a restart gets them in the next round."""
    restarting = {step.host for step in steps if isinstance(step, RestartEngine)}
    steps = [step for step in steps if step.host not in restarting]
    plan = make_plan(
        Stage("images", _select_unique_steps(steps, ProvideImage, lambda s: (s.host, s.image))),
        Stage("networks", _select_unique_steps(steps, CreateNetwork, lambda s: (s.host, s.name))),
        Stage(
            "anchors", _select_unique_steps(steps, RunContainer, lambda s: (s.host, s.name)), in_turns=True
        ),
    )
    return prepend_bridge_creation(plan, live.facts)


def _get_interruption_key(step: Step) -> tuple[str, ...]:
    """Return a key for the engine or the container that a step interrupts, or () if it interrupts nothing."""
    if isinstance(step, RestartEngine):
        return (step.host,)
    if isinstance(step, RestartSidecar):
        return (step.host, step.container)
    return (step.host, step.container, step.network) if isinstance(step, RejoinNetwork) else ()


def find_rejoining_host(plan: Plan) -> str:
    """Return the host that a plan brings back into its swarm, or "" if there is none. Such a plan can't be
    split."""
    return next(
        (step.host for step in plan.steps if isinstance(step, RemoveFile) and step.path == REJOIN_FILE), ""
    )


def split_by_interruption(plan: Plan) -> tuple[Plan, Plan]:
    """Split a plan into its harmless part and the part that interrupts something, which needs
    confirmation."""
    if find_rejoining_host(plan):
        return Plan(), plan

    def is_interrupting(stage: Stage) -> bool:
        """Return whether a plan stage interrupts a container or an engine, or is the health check
        after a restart."""
        return any(_get_interruption_key(step) or isinstance(step, PassGate) for step in stage.steps)

    return (
        make_plan(*(stage for stage in plan.stages if not is_interrupting(stage))),
        make_plan(*(stage for stage in plan.stages if is_interrupting(stage))),
    )


def _select_unique_steps(steps: Iterable[Step], kind: type[S], key: Callable[[S], Hashable]) -> tuple[S, ...]:
    """Return the steps of one type, keeping only the first of those with the same key."""
    return tuple(
        group[0] for group in group_by_key((key(s), s) for s in steps if isinstance(s, kind)).values()
    )


def _merge_fdb_repairs(steps: Iterable[RepairFdb]) -> Iterator[RepairFdb]:
    """Merge the steps into one for each namespace and device, which fixes all its entries in one or two round
    trips."""
    for group in group_by_key(((step.host, step.namespace, step.device), step) for step in steps).values():
        prefix = f"{len(group)} wrong or missing entries, such as " if len(group) > 1 else ""
        yield replace(
            group[0],
            why=prefix + group[0].why,
            write=tuple(dict.fromkeys(entry for step in group for entry in step.write)),
            drop_neighbours=tuple(dict.fromkeys(a for step in group for a in step.drop_neighbours)),
            drop_forwarding=tuple(dict.fromkeys(f for step in group for f in step.drop_forwarding)),
        )


def _plan_renewed_reservations(
    live: Live, disconnects: Iterable[DisconnectEndpoint]
) -> tuple[HoldAddresses, ...]:
    """Plan to reserve again the addresses that the disconnects would wrongly free. When an engine disconnects
    an endpoint, it marks the address as free even if something else has it: another container, one whose
    engine was not asked, or the gateway."""
    disconnected = {step.endpoint for step in disconnects}
    freed = {(e.network, e.address) for e in live.endpoints if e.id in disconnected}
    places = locate_containers(live)
    used = {place.key for place in places.live.values()}
    used |= {(e.network, e.address) for endpoints in places.unseen.values() for e in endpoints}
    for network in live.networks.values():
        used |= {(network.id, subnet.gateway) for subnet in network.subnets}
    why = "another endpoint had the same address, and gave it back"
    kept = sorted(key for key in freed & used if key[1])
    steps = (plan_address_reservation(live, network, (address,), why) for network, address in kept)
    return tuple(step for step in steps if step)


def _plan_rolling_restarts(live: Live, steps: Sequence[RestartEngine]) -> list[Stage]:
    """Return plan stages that restart the Docker engines one at a time, each followed by a health check. The
    cluster store's hosts come last, because Consul restarts with its engine."""
    # Engines that have not restarted yet may be missing from the gossip.
    fleet = live.fleet
    gossiping = [name for name in live.participating if name in live.vteps and name in live.facts.views]
    stages = []
    for step in sorted(steps, key=lambda s: s.host in fleet.servers):
        is_store_server = step.host in fleet.servers
        leader = (AwaitLeader(step.host, "Consul restarts with its engine"),) if is_store_server else ()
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


def list_unfixable_errors(checkup: Checkup, plan: Plan, gone: Collection[str] = ()) -> list[Fault]:
    """Return the errors that a repair plan does not fix. ``gone`` has the addresses of hosts that won't
    come back.

    A host that has dropped out of its swarm causes errors without repair steps. So a plan that rejoins
    such a host is assumed to fix all errors, except engines that are down and have no repair step.
    """
    errors = [fault for fault in checkup.faults if fault.finding.severity is Severity.ERROR]
    if find_rejoining_host(plan):
        return [fault for fault in errors if fault.finding.check == "engines.running" and not fault.remedies]
    return [
        fault for fault in errors if not fault.remedies or group_lost_host_steps([fault]).keys() - {*gone}
    ]
