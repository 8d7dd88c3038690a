"""Moves containers from a network that a plan replaces to its successor.

That works for every network that exists separately on each host: a local bridge, or a routed network. An
overlay in use is refused instead. Each host rolls back alone, and so could not count on its return.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network, ip_address, ip_network
from typing import TYPE_CHECKING, Any

from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import BRIDGE, OVERLAY
from overweave.core.errors import Refused, raise_refusals
from overweave.core.grouping import group_by_key
from overweave.core.protocols import call_ignoring_404
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import find_outdated_networks
from overweave.fleet.session import Session
from overweave.remote.facts.base.parsing import get_nested
from overweave.remote.facts.docker.containers import SHARED_NETWORK_PREFIX
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.migration import extract_endpoint_settings
from overweave.remote.steps import (
    CreateNetwork,
    LeaveNetwork,
    Plan,
    RemoveContainer,
    RemoveNetwork,
    RunContainer,
    Stage,
    Step,
    abbreviate_names,
    make_plan,
)
from overweave.remote.steps.endpoints import (
    RESTART_REASON,
    ConnectContainer,
    DetachContainer,
    ReattachContainer,
)

from .network import build_existing_network_spec, find_existing_overlay
from .network_in_use import list_network_user_containers
from .pins import find_holders, is_pinned

if TYPE_CHECKING:
    from .moved_clients import Mover

REPLACEMENT_REASON = "its network is replaced"
DEFAULT_OVERLAY_POOL = {"Subnet": "10.0.0.0/24"}
"""Has the size of the subnet that an engine chooses for an overlay."""
ADDRESS_KEYS = ("IPv4Address", "IPv6Address")

Place = tuple[str, str]
"""The names of a host and of a network there."""


def add_reconnections(
    session: Session, facts: FleetFacts, plan: Plan, projects: Sequence[ComposeProject]
) -> Plan:
    """Return the plan with steps that move the containers of the replaced networks, and restart those that
    may remember addresses. Raises `Refused`, or `FleetError` with several of them, if a container could not
    be reattached.

    The services of `up` get pins, so that they need no second restart for that. The ``projects`` say
    which services an `up` under way adds to these, and which containers it is going to replace.
    """
    successors, rejoining = _find_successors(facts, plan), _list_rejoining(plan)
    if not (successors or rejoining):
        return plan
    # Imported late: a network is seldom replaced.
    from overweave.remote.steps.moved_containers import (
        StartMovedContainers,
        StopMovedContainers,
        leave_out_replaced,
    )

    from .moved_clients import MovedClients
    from .moved_pins import give_pins

    pinned = {(project.name, service) for project in projects for service in project.pinned}
    replaced = {key: proxy for project in projects for key, proxy in project.replaced.items()}
    places = group_by_key((*successors, *((step.host, step.network) for step in rejoining)))
    found = session.each(places, lambda host: _inspect_movers(session, facts, host, places[host])).all()
    movers = [mover for own in found.values() for mover in own]
    detached = {place: _plan_detaching(found[place[0]], plan, *place) for place in successors}
    needless: dict[Place, list[RemoveContainer]] = {}
    for place, steps in detached.items():
        detached[place], needless[place] = fit_pins(facts, successors[place], steps)
    detached = give_pins(facts, successors, detached, pinned)
    moves = [step for steps in detached.values() for step in steps]
    raise_refusals(check_moves(facts, successors, moves))
    outdated = {(host, network.name) for host, network in find_outdated_networks(facts)}
    clients = MovedClients(movers, _group_neighbours(facts, [*moves, *rejoining]), pinned, outdated, replaced)
    detached = {place: [*map(clients.describe_fate, steps)] for place, steps in detached.items()}
    waves, undone = clients.list_waves(), clients.list_waves(with_waiting=True)
    start = StartMovedContainers("", RESTART_REASON, leave_out_replaced(waves))
    hosts = dict.fromkeys(restart.host for wave in undone for restart in wave)
    stops = [StopMovedContainers(host, RESTART_REASON, waves, undone) for host in hosts]
    restarts = [
        Stage("connections", tuple(clients.plan_resets()), guarded=True),
        Stage("restarts", (start,) if start.waves else (), guarded=True),
    ]
    if not moves:
        # A rollback does not bring the inventory's containers back to the old network, so they run until now.
        restarts.insert(0, Stage("stops", tuple(stops), guarded=True))
    late = _list_late_connections(plan, movers)
    return _insert_moves(plan, successors, detached, needless, late, stops if moves else (), restarts)


def _list_rejoining(plan: Plan) -> list[DetachContainer]:
    """Describe, as moves, the connections of the inventory that a plan ends and makes again on a new
    network."""
    replaced = {step.name for step in plan.steps if isinstance(step, RemoveNetwork) and step.former}
    left = {(s.host, s.container, s.network_name) for s in plan.steps if isinstance(s, LeaveNetwork)}
    return [
        DetachContainer(s.host, s.why, s.container, s.network, {"IPAMConfig": {"IPv4Address": s.address}})
        for s in plan.steps
        if isinstance(s, ConnectContainer)
        and s.network in replaced
        and (s.host, s.container, s.network) in left
    ]


def _list_late_connections(plan: Plan, movers: Sequence[Mover]) -> list[Step]:
    """Return the inventory's connections that must wait for the anchors, because the container was created on
    another network, and an overlay replaces that."""
    new = {s.name for s in plan.steps if isinstance(s, CreateNetwork) and s.spec["Driver"] == OVERLAY}
    modes = {mover.key: mover.container.mode for mover in movers}
    return [
        step
        for step in plan.steps
        if isinstance(step, ConnectContainer)
        and modes.get((step.host, step.container)) in new - {step.network}
    ]


def _insert_moves(
    plan: Plan,
    successors: Mapping[Place, Mapping[str, Any]],
    detached: Mapping[Place, Sequence[DetachContainer]],
    needless: Mapping[Place, Sequence[Step]],
    late: Sequence[Step],
    stops: Sequence[Step],
    restarts: Sequence[Stage],
) -> Plan:
    """Return the plan with the steps of the moves around those of the networks.

    Docker connects a running container to no network while the host lacks the one that it was created on. So
    a host reattaches after its last creation, and detaches before its first removal, for the rollback's sake.
    """

    def plan_reattaching(places: Sequence[Place]) -> list[Step]:
        steps = (step for place in places for step in reversed(detached.get(place, [])))
        return [ReattachContainer(step.host, step.why, step) for step in steps]

    def expand_stage(stage: Stage) -> Stage:
        removals = group_by_key((s.host, s) for s in stage.steps if isinstance(s, RemoveNetwork))
        creations = group_by_key(
            (s.host, s) for s in stage.steps if isinstance(s, CreateNetwork) and s.spec["Driver"] != OVERLAY
        )
        steps: list[Step] = []
        for step in (step for step in stage.steps if step not in late):
            if step.host in removals and step is removals[step.host][0]:
                for place in ((step.host, removal.name) for removal in removals[step.host]):
                    steps += (*needless.get(place, []), *detached.get(place, []))
            steps.append(step)
            if step.host in creations and step is creations[step.host][-1]:
                steps += plan_reattaching([(step.host, creation.name) for creation in creations[step.host]])
        # Those with fixed addresses must be back before the others.
        is_ordered = any(isinstance(step, ReattachContainer) for step in steps)
        return replace(stage, steps=tuple(steps), together=stage.together and not is_ordered)

    stages = [*map(expand_stage, plan.stages)]
    # No stage of their own: an engine's restart may be put before this one, and its gate would commit them.
    first = _list_stages_with(stages, RemoveNetwork)[0]
    stages[first] = replace(stages[first], steps=(*stops, *stages[first].steps))
    # One host creates an overlay for all, and the anchors bring it to the others.
    ready = 1 + _list_stages_with(stages, RemoveNetwork, CreateNetwork, RunContainer, ConnectContainer)[-1]
    joining = plan_reattaching([place for place, spec in successors.items() if spec["Driver"] == OVERLAY])
    return make_plan(
        *stages[:ready],
        Stage("moved containers", (*late, *joining), guarded=True),
        *restarts,
        *stages[ready:],
    )


def _list_stages_with(stages: Sequence[Stage], *kinds: type) -> list[int]:
    return [index for index, stage in enumerate(stages) if any(isinstance(s, kinds) for s in stage.steps)]


def _group_neighbours(facts: FleetFacts, moves: Sequence[DetachContainer]) -> list[list[DetachContainer]]:
    """Group the moves whose containers could call each other: those of one host's bridge, or of any other
    network."""

    def locate(step: DetachContainer) -> Place:
        network = facts.hosts[step.host].network(step.network)
        is_local = network and network.driver == BRIDGE and not network.spans_hosts
        return step.host if is_local else "", step.network

    return [*group_by_key((locate(step), step) for step in moves).values()]


def _find_successors(facts: FleetFacts, plan: Plan) -> dict[Place, Mapping[str, Any]]:
    """Return the successor's create request, for each network of a single host that the plan replaces."""
    created = {
        ("" if step.spec["Driver"] == OVERLAY else step.host, step.name): step.spec
        for step in plan.steps
        if isinstance(step, CreateNetwork)
    }
    successors = {}
    for step in plan.steps:
        if not (isinstance(step, RemoveNetwork) and step.former) or step.former["Driver"] == OVERLAY:
            continue
        if spec := created.get((step.host, step.name)) or created.get(("", step.name)):
            successors[step.host, step.name] = spec
        elif overlay := find_existing_overlay(facts, step.name):
            successors[step.host, step.name] = build_existing_network_spec(overlay)
    return successors


def _inspect_movers(session: Session, facts: FleetFacts, host: str, networks: Collection[str]) -> list[Mover]:
    """Return a host's containers on these networks, and those that share the namespace of another."""
    from overweave.remote.facts.docker.sockets import read_socket_uses

    from .moved_clients import Mover

    movers = [
        Mover(host, container, call_ignoring_404(session.hosts[host].engine.container, container.name) or {})
        for container in facts.hosts[host].containers
        if not {*networks}.isdisjoint(container.networks) or container.mode.startswith(SHARED_NETWORK_PREFIX)
    ]
    pids = {m.container.name: pid for m in movers if (pid := get_nested(m.details, "State", "Pid"))}
    uses = read_socket_uses(session.hosts[host], pids)
    return [replace(mover, use=uses.get(mover.container.name)) for mover in movers]


def _plan_detaching(movers: Sequence[Mover], plan: Plan, host: str, network: str) -> list[DetachContainer]:
    """Plan to detach the containers which the plan leaves on a host's network. Raises `Refused`."""
    planned = [step for step in plan.steps if step.host == host]
    leaving = {step.name for step in planned if isinstance(step, RemoveContainer)}
    leaving |= {s.container for s in planned if isinstance(s, LeaveNetwork) and s.network_name == network}
    steps = []
    for mover in movers:
        container = mover.container
        name, mode = container.name, container.mode
        if network not in container.networks or name in leaving:
            continue
        if (endpoint := get_nested(mover.details, "NetworkSettings", "Networks", network)) is None:
            continue
        if mode not in (*container.networks, "") and str(endpoint.get("NetworkID")).startswith(mode):
            raise Refused(
                f"{name} was created with the id of network {network}, so it could not start again",
                host=host,
                hint=f"create it again with `--network {network}` first",
            )
        settings = extract_endpoint_settings(endpoint, container.id)
        steps.append(DetachContainer(host, REPLACEMENT_REASON, name, network, settings))
    return steps


def fit_pins(
    facts: FleetFacts, successor: Mapping[str, Any], steps: Sequence[DetachContainer]
) -> tuple[list[DetachContainer], list[RemoveContainer]]:
    """Return a host's steps without the pins that ``successor`` can't give, and the removals of the holders
    of such addresses. Pure.

    Containers with fixed addresses come last. Reattachment and rollback run in reverse order, so they get
    their addresses back before Docker can give them to other containers.
    """
    moving, removals = [], []
    for step in steps:
        asked = step.settings.get("IPAMConfig", {})
        if not is_pinned(facts, step.host, step.container, step.network, asked.get("IPv4Address", "")):
            moving.append(step)
            continue
        kept = {key: asked[key] for key in ADDRESS_KEYS if asked.get(key) and _can_pin(successor, asked[key])}
        if "IPv4Address" in kept:
            moving.append(replace(step, pins=kept))
        elif any(holder.name == step.container for holder in find_holders(facts.hosts[step.host])):
            removals.append(RemoveContainer(step.host, "the new network lacks its address", step.container))
        else:
            moving.append(replace(step, pins={}))
    moving.sort(key=lambda s: (bool(s.fixed_addresses), bool(s.settings.get("IPAMConfig")), s.container))
    return moving, removals


def _can_pin(spec: Mapping[str, Any], text: str) -> bool:
    """Return whether a host may give this address to a container, on the network that ``spec`` creates."""
    address = ip_address(text)
    for pool in spec["IPAM"]["Config"]:
        subnet = ip_network(pool["Subnet"])
        # Outside a bridge's range are the blocks of other hosts.
        own = subnet if spec["Driver"] == OVERLAY else ip_network(pool.get("IPRange") or subnet)
        if address in own:
            reserved = (pool.get("Gateway") or subnet[1], *pool.get("AuxiliaryAddresses", {}).values())
            return address not in (subnet[0], subnet[-1], *map(ip_address, reserved))
    return False


def check_moves(
    facts: FleetFacts, successors: Mapping[Place, Mapping[str, Any]], steps: Sequence[DetachContainer]
) -> list[Refused]:
    """Return the reasons why the containers that ``steps`` detach can't all join the successors. Pure."""
    refusals: list[Refused] = []
    for network, moving in group_by_key((step.network, step) for step in steps).items():
        specs = {step.host: successors[step.host, network] for step in moving}
        refusals += _check_fixed_addresses(specs, moving)
        if (spec := specs[moving[0].host])["Driver"] == OVERLAY:
            refusals += _check_capacity(facts, spec, list(facts.engines), moving)
            refusals += _check_unique_names(facts, network)
        else:
            refusals += (r for host in specs for r in _check_capacity(facts, specs[host], [host], moving))
    return refusals


def _check_fixed_addresses(
    specs: Mapping[str, Mapping[str, Any]], moving: Sequence[DetachContainer]
) -> Iterator[Refused]:
    holders: dict[str, DetachContainer] = {}
    for step, address in ((s, a) for s in moving for a in s.fixed_addresses):
        pools = specs[step.host]["IPAM"]["Config"]
        if not any(ip_address(address) in ip_network(pool["Subnet"]) for pool in pools):
            problem = "which the new network lacks on this host"
        elif any(address == pool.get("Gateway") for pool in pools):
            problem = "which is the new network's gateway"
        elif (holder := holders.setdefault(address, step)).host != step.host:
            problem = f"and so has {holder.container} on {holder.host}"
        else:
            continue
        yield Refused(
            f"{step.container} has the fixed address {address}, {problem}",
            host=step.host,
            hint="remove that container first, and create it with another address afterwards",
        )


def _check_capacity(
    facts: FleetFacts, spec: Mapping[str, Any], hosts: Sequence[str], moving: Sequence[DetachContainer]
) -> Iterator[Refused]:
    """Yield a refusal if the addresses that ``hosts`` share are too few for their running containers."""
    network, is_overlay = spec["Name"], spec["Driver"] == OVERLAY
    fixed = {(s.host, s.container): a for s in moving for a in s.fixed_addresses if ":" not in a}
    needed = sum(
        (container.running or container.paused) and (host, container.name) not in fixed
        for host in hosts
        for container in list_network_user_containers(facts.engines[host], network)
    )
    # Each host has an anchor, and in a swarm also a load balancer.
    free = -len(hosts) * (2 if is_overlay and spec.get("Attachable") else 1)
    for pool in spec["IPAM"]["Config"] or [DEFAULT_OVERLAY_POOL]:
        if isinstance(subnet := ip_network(pool["Subnet"]), IPv4Network):
            part = IPv4Network(pool.get("IPRange") or subnet)
            reserved = (pool.get("Gateway") or part[1], *pool.get("AuxiliaryAddresses", {}).values())
            taken = {subnet[0], subnet[-1], *map(IPv4Address, (*reserved, *fixed.values()))}
            free += part.num_addresses - sum(address in part for address in taken)
    if needed > (free := max(free, 0)):
        yield Refused(
            f"{needed} containers run on network {network}, and the new network has addresses for {free}"
            + ("" if is_overlay else " on this host"),
            host="" if is_overlay else hosts[0],
            hint=f"give the network a larger subnet, or stop {needed - free} of them first",
        )


def _check_unique_names(facts: FleetFacts, network: str) -> Iterator[Refused]:
    engines = facts.engines if backend_of(facts.fleet).traits.unique_names else {}
    users = ((c.name, host) for host in engines for c in list_network_user_containers(engines[host], network))
    for name, hosts in group_by_key(users).items():
        if hosts[1:]:
            yield Refused(
                f"{abbreviate_names(hosts)} each have a container {name} on network {network}: "
                "with a cluster store, each name can be there only once",
                hint="give the containers different names: `docker rename`",
            )
