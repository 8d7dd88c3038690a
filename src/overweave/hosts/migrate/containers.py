"""Stops a host's containers, moves them to the networks of the other backend, and starts them again. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from overweave.overlay import anchor
from overweave.overlay.network import remove_left_over_probes
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.swarm.migration import ConnectedContainer, Connection
from overweave.remote.steps import (
    RemoveContainer,
    RewireContainer,
    RunContainer,
    Stage,
    StartContainers,
    Step,
    StopContainers,
)

from .turn import Site

BESIDE = "container:"
"""The network mode of a container that uses another container's network begins with this."""


def plan_stop(site: Site, name: str, backend: str, also: Iterable[Step] = ()) -> Stage:
    """Remove the anchor, and stop the users' containers. ``backend``: the one that the host leaves."""
    host = site.host(name)
    # The anchor goes before anything stops: a host without one is a host whose turn is not over.
    steps: list[Step] = [*remove_left_over_probes(host)]
    for container in (*anchor.of_listed_networks(host), *anchor.existing_anchors(site.fleet, host.engine)):
        steps.append(RemoveContainer(name, f"its network goes with the {backend}", container.name))
    steps += also
    if names := site.stops(name):
        why = f"their networks go with the {backend}, and the engine restarts"
        steps.append(StopContainers(name, why, names))
    return Stage("containers that stop", tuple(steps))


def plan_reconnections(site: Site, name: str, *, to_store: bool) -> list[RewireContainer]:
    """Steps that move a host's containers to the networks of the store, or of the swarm."""
    before = site.records[name].containers
    steps = []
    for container, now in sorted(site.state[name].containers.items()):
        recorded = before[container].seats if container in before else {}
        leave, join = [], {}
        for network, seat in {**now.seats, **recorded}.items():
            current = now.seats.get(network)
            if current is not None and _has_moved(site, network, current, to_store=to_store):
                continue
            if current is not None:
                leave.append(network)
            keeps_address = network in recorded or not to_store
            join[network] = dict(seat.settings) if keeps_address else _without_address(seat)
        if join:
            why = "the container keeps its aliases and addresses"
            steps.append(RewireContainer(name, why, container, tuple(leave), join))
    return steps


def _has_moved(site: Site, network: str, seat: Connection, *, to_store: bool) -> bool:
    """Whether a container is on the right network. A stopped one may know its network by name only."""
    of_store = site.networks[network].id if network in site.networks else None
    return seat.network == of_store if to_store else seat.network != of_store


def _without_address(seat: Connection) -> dict[str, object]:
    """An engine in a swarm records every address as if it were a fixed one (20.10)."""
    return {key: value for key, value in seat.settings.items() if key != "IPAMConfig"}


def plan_connections(
    site: Site, name: str, reconnections: Sequence[RewireContainer], *, stopped: bool
) -> Iterator[Stage]:
    """Connect containers to their networks while they are stopped, and start those that ran before.
    Containers with a fixed address start first, while it is still free; those that use another container's
    network start after it. ``stopped``: earlier steps have stopped them all."""
    yield Stage("networks of containers", tuple(reconnections))
    before, now = site.records[name].containers, site.state[name].containers
    reconnected = {step.container for step in reconnections}
    starting = [
        container
        for container, current in sorted(now.items())
        if current.running or (container in before and before[container].running)
        if stopped or container in reconnected or not current.running
    ]
    beside = {c for c in starting if now[c].mode.startswith(BESIDE)}
    fixed = {c for c in starting if _has_fixed_address(before.get(c) or now[c])} - beside
    for wave in (fixed, set(starting) - fixed - beside, beside):
        if wave:
            yield Stage("containers", (StartContainers(name, "they ran before", tuple(sorted(wave))),))


def _has_fixed_address(container: ConnectedContainer) -> bool:
    return any(seat.fixed for seat in container.seats.values())


def plan_anchor(site: Site, name: str, network: str, *, removed: bool) -> Iterator[Step]:
    """Steps that give a host its anchor on the network with this id; "" stands for any network but the
    store's. ``removed``: earlier steps have removed the existing anchors."""
    engine = site.host(name).engine
    anchors = () if removed else anchor.existing_anchors(site.fleet, engine)
    if isinstance(engine, Engine):
        of_store = site.networks[site.fleet.network.name].id
        connected = {a.container: a.network for a in engine.attachments if a.running}
        now = [connected[container.name] for container in anchors if container.name in connected]
        if any(id_ == network if network else id_ != of_store for id_ in now):
            return
    own = anchor.name(site.fleet, name)
    for container in anchors:
        if container.name != own:
            yield RemoveContainer(name, "it is on the old network", container.name)
    exists = any(container.name == own for container in anchors)
    spec = anchor.spec(site.fleet, site.host(name))
    yield RunContainer(name, "it keeps the host in the overlay", own, spec, replace=exists)
