"""Stops a host's containers, moves them to the networks of the other backend, and starts them again. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from overweave.core.declared_networks import COMPOSE_LABEL, EXTERNAL_LABEL
from overweave.core.model import Fleet
from overweave.network.planning import anchor, pins
from overweave.network.planning.network import remove_left_over_probes
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.migration import ConnectedContainer, NetworkConnection
from overweave.remote.steps import (
    RemoveContainer,
    RewireContainer,
    RunContainer,
    Stage,
    StartContainers,
    Step,
    StopContainers,
)

from .turn import MigrationState

SHARED_NETWORK_PREFIX = "container:"
"""The network mode of a container that uses another container's network begins with this."""


def plan_stop(site: MigrationState, name: str, backend: str, extra_steps: Iterable[Step] = ()) -> Stage:
    """Plan removing Overweave's helper containers from host ``name``, running ``extra_steps``, and then
    stopping the users' containers.

    ``backend`` names what the host leaves, "store" or "swarm", for messages.
    """
    host = site.host(name)
    # The anchor goes before anything stops: a host without one is a host whose turn is not over.
    steps: list[Step] = [*remove_left_over_probes(host)]
    for container in (
        *anchor.find_listed_network_anchors(host),
        # Every client restarts in its host's turn, and forgets the addresses that these hold.
        *pins.find_holders(host),
        *anchor.find_anchors(site.fleet, host.engine),
    ):
        steps.append(RemoveContainer(name, f"its network goes with the {backend}", container.name))
    steps += extra_steps
    if names := site.list_containers_to_stop(name):
        why = f"their networks go with the {backend}, and the engine restarts"
        steps.append(StopContainers(name, why, names))
    return Stage("containers that stop", tuple(steps))


def plan_reconnections(site: MigrationState, name: str, *, to_store: bool) -> list[RewireContainer]:
    """Return the steps that reconnect a host's containers to the swarm's networks, or with ``to_store`` back
    to the Consul-backed networks."""
    recorded_containers = site.records[name].containers
    steps = []
    for container, live in sorted(site.state[name].containers.items()):
        recorded = recorded_containers[container].seats if container in recorded_containers else {}
        leave, join = [], {}
        for network, connection in {**live.seats, **recorded}.items():
            current = live.seats.get(network)
            if current is not None and _has_moved(site, network, current, to_store=to_store):
                continue
            if current is not None:
                leave.append(network)
            keeps_address = network in recorded or not to_store
            join[network] = dict(connection.settings) if keeps_address else _drop_fixed_address(connection)
        if join:
            why = "the container keeps its aliases and addresses"
            steps.append(RewireContainer(name, why, container, tuple(leave), join))
    return steps


def _has_moved(site: MigrationState, network: str, connection: NetworkConnection, *, to_store: bool) -> bool:
    """Return whether a container's connection to ``network`` is already migrated: to the Consul-backed
    network if ``to_store``, else to the swarm's.

    Any connection without the Consul-backed network's ID counts as the swarm's, because a stopped
    container may know its network by name only.
    """
    store_network_id = site.networks[network].id if network in site.networks else None
    return connection.network == store_network_id if to_store else connection.network != store_network_id


def _drop_fixed_address(connection: NetworkConnection) -> dict[str, object]:
    """Return a container's network settings without the static IP address.

    The address may not be the user's choice: in a swarm, Docker 20.10 records every address as if it were
    static.
    """
    return {key: value for key, value in connection.settings.items() if key != "IPAMConfig"}


def plan_reconnect_and_start(
    site: MigrationState, name: str, reconnections: Sequence[RewireContainer], *, stopped: bool
) -> Iterator[Stage]:
    """Yield the stages that reconnect the stopped containers of host ``name`` to their networks, and then
    start those that ran before the migration.

    Containers with a static IP start first, before another container can take the address. Those with
    ``--network container:`` start last. ``stopped`` says that earlier steps of the plan stop all
    containers.
    """
    yield Stage("networks of containers", tuple(reconnections))
    recorded, live = site.records[name].containers, site.state[name].containers
    reconnected = {step.container for step in reconnections}
    starting = [
        container
        for container, current in sorted(live.items())
        if current.running or (container in recorded and recorded[container].running)
        if stopped or container in reconnected or not current.running
    ]
    sharing_network = {c for c in starting if live[c].mode.startswith(SHARED_NETWORK_PREFIX)}
    fixed = {c for c in starting if _has_fixed_address(recorded.get(c) or live[c])} - sharing_network
    for wave in (fixed, set(starting) - fixed - sharing_network, sharing_network):
        if wave:
            yield Stage("containers", (StartContainers(name, "they ran before", tuple(sorted(wave))),))


def _has_fixed_address(container: ConnectedContainer) -> bool:
    return any(connection.static_address for connection in container.seats.values())


def plan_anchors(site: MigrationState, name: str, network: str, *, removed: bool) -> Iterator[Step]:
    """Yield the steps that start the idle containers (anchors) which keep host ``name`` on the fleet's
    networks. The main network's comes last, and if it runs already, there is nothing to do.

    ``network`` is the main network's ID; with "", any network but the old Consul-backed one will do.
    ``removed`` says that earlier steps of the plan remove the existing anchors.
    """
    engine = site.host(name).engine
    anchors = () if removed else anchor.find_anchors(site.fleet, engine)
    if isinstance(engine, Engine):
        store_network_id = site.networks[site.fleet.network.name].id
        connected = {a.container: a.network for a in engine.attachments if a.running}
        anchor_networks = [connected[container.name] for container in anchors if container.name in connected]
        if any(id_ == network if network else id_ != store_network_id for id_ in anchor_networks):
            return
    for overlay in site.networks.values():
        # Only `apply-networks` knows which addresses an anchor must avoid on a network of the inventory.
        if {COMPOSE_LABEL, EXTERNAL_LABEL} & overlay.labels.keys():
            for step in _replace_anchor(
                site.fleet.with_network(overlay.name), site.host(name), removed=removed
            ):
                yield (
                    anchor.adapt_to_listed_network(step, overlay.name, "")
                    if isinstance(step, RunContainer)
                    else step
                )
    yield from _replace_anchor(site.fleet, site.host(name), removed=removed)


def _replace_anchor(fleet: Fleet, host: HostFacts, *, removed: bool) -> Iterator[Step]:
    name, anchor_name = host.name, anchor.make_anchor_name(fleet, host.name)
    anchors = () if removed else anchor.find_anchors(fleet, host.engine)
    for container in anchors:
        if container.name != anchor_name:
            yield RemoveContainer(name, "it is on the old network", container.name)
    exists = any(container.name == anchor_name for container in anchors)
    spec = anchor.build_anchor_spec(fleet, host)
    yield RunContainer(name, "it keeps the host in the overlay", anchor_name, spec, replace=exists)
