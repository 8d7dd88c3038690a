"""The migration to a swarm, phase by phase: one host after the other, the store's own last. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.backends.cluster_store import docker_service
from overweave.backends.cluster_store.teardown import remove_store
from overweave.core.command import Secret
from overweave.core.frozen import frozen
from overweave.core.model import MANAGER_PORT, SPEC_LABEL, compute_spec_digest
from overweave.core.names import make_container_name
from overweave.network.engines.images import plan_image_removal
from overweave.network.planning import anchor
from overweave.network.planning.network import build_request
from overweave.network.planning.phases import make_plan_of
from overweave.network.units import boot_unit
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.swarm.migration import StoreOverlay
from overweave.remote.facts.system.before import MIGRATION_FILE
from overweave.remote.steps import (
    AwaitLeader,
    CreateNetwork,
    InitSwarm,
    JoinSwarm,
    PassGate,
    Plan,
    RemoveContainer,
    RestartEngine,
    RewireContainer,
    RunContainer,
    Stage,
    Step,
    WriteSecret,
    make_plan,
)

from .containers import plan_anchors, plan_reconnect_and_start, plan_reconnections, plan_stop
from .turn import MigrationState, MigrationTurn

ADDRESS_HOLDER_PREFIX = "overweave-hold"
MOVE_REASON = "the host moves to the swarm"
RECORD_REASON = "an engine without its store forgets its networks, and a rollback needs them"


def plan_turns_to_swarm(site: MigrationState, *, pool: str = "") -> tuple[MigrationTurn, ...]:
    """Plan what is left of the migration from a cluster store to a swarm, one host at a time.

    ``pool`` is the range for the subnet of the swarm's own network, or "" for the engines' default.
    """
    phases = (
        install_boot_unit,
        stop_containers,
        restart_engine_without_store,
        wait_for_engine,
        join_swarm,
        create_networks,
        hold_addresses,
        release_addresses,
        reconnect_containers,
        run_anchor,
    )
    turns = [MigrationTurn("", make_plan(write_records(site)))]
    for position, name in enumerate(site.order):
        move = HostMove(site, name, site.order[:position], pool)
        stops = site.list_containers_to_stop(name) if move.restarts else ()
        proves = site.order[: position + 1] if position else ()
        turns.append(MigrationTurn(name, make_plan_of(phases, move), stops, proves))
    return tuple(turn for turn in turns if turn.plan)


@frozen
class HostMove:
    """The inputs for planning one host's migration to the swarm.

    - ``site``: the state of all hosts.
    - ``name``: the name of the host to migrate.
    - ``moved``: the hosts that migrate before this one.
    - ``pool``: the swarm's default address pool.
    """

    site: MigrationState
    name: str
    moved: tuple[str, ...]
    pool: str

    @property
    def first(self) -> str:
        """The name of the host that migrates first. It creates the swarm and its networks for all hosts."""
        return self.site.order[0]

    @property
    def address(self) -> str:
        """The address that the moving host advertises."""
        return self.site.advertise[self.name].address

    @cached_property
    def restarts(self) -> bool:
        """Whether the migration must restart the host's Docker engine, which stops all its containers. It
        must if the engine is down or still has cluster store flags."""
        return self.site.has_store_flags(self.name) or not self.site.host(self.name).running

    @cached_property
    def reconnections(self) -> list[RewireContainer]:
        """The steps that reconnect the host's containers to the swarm's networks."""
        return plan_reconnections(self.site, self.name, to_store=False)


def write_records(site: MigrationState) -> Stage:
    """Plan writing a file on each host with its current containers and networks, for a rollback."""
    hosts = (name for name in site.fleet.names if site.state[name].note is None)
    return Stage(
        "migration records",
        tuple(
            WriteSecret(name, RECORD_REASON, MIGRATION_FILE, Secret(site.records[name].text()))
            for name in hosts
        ),
    )


def install_boot_unit(move: HostMove) -> Stage:
    """Plan setting up the systemd unit that restarts containers after a reboot, for Swarm mode."""
    steps = boot_unit.plan_swarm_boot_unit_install(move.site.host(move.name), move.address)
    return Stage("boot unit", tuple(steps))


def stop_containers(move: HostMove) -> Iterator[Stage]:
    """Plan removing Overweave's helper containers and stopping the users', if Docker must restart."""
    if move.restarts:
        yield plan_stop(move.site, move.name, "store")


def restart_engine_without_store(move: HostMove) -> Stage:
    """Plan removing dockerd's cluster store flags and restarting it."""
    return Stage("its engine", tuple(_plan_engine_restart(move.site, move.name)) if move.restarts else ())


def _plan_engine_restart(site: MigrationState, name: str) -> Iterator[Step]:
    """Yield the steps that remove dockerd's cluster store flags, restart it, and wait for a Consul server
    that restarts with it."""
    host = site.host(name)
    if site.has_store_flags(name):
        assert isinstance(host.unit, DockerUnit)
        yield from docker_service.plan_drop_in_removal(
            host, host.unit, "an engine with a cluster store can't join a swarm"
        )
    yield RestartEngine(name, "without the cluster flags")
    if name in site.store_container_hosts:
        yield AwaitLeader(name, "the other hosts need the store until they have moved")


def wait_for_engine(move: HostMove) -> Stage:
    """Plan waiting for the restarted engine, so that the migration stops if it does not come up."""
    gate = PassGate("", "the engine restarts", (move.name,), {}, {}, {})
    return Stage("gate", (gate,) if move.restarts else ())


def join_swarm(move: HostMove) -> Stage:
    """Plan creating the swarm if this host migrates first, or else joining it."""
    site, name, first = move.site, move.name, move.first
    if site.joined(name):
        return Stage("the swarm", ())
    if name == first:
        why = "this is the swarm's first manager"
        return Stage("the swarm", (InitSwarm(name, why, move.address, site.fleet.swarm.port, move.pool),))
    managers = (first, *(n for n in move.moved if n in site.managers and n != first))
    remotes = tuple(f"{site.advertise[n].address}:{MANAGER_PORT}" for n in managers)
    return Stage(
        "the swarm", (JoinSwarm(name, MOVE_REASON, move.address, first, remotes, name in site.managers),)
    )


def create_networks(move: HostMove) -> Stage:
    """Plan recreating the Consul-backed networks in the swarm, if this host migrates first."""
    existing = {network.name for network in move.site.host(move.first).networks if network.scope == "swarm"}
    missing = {name: o for name, o in sorted(move.site.networks.items()) if name not in existing}
    creations = (
        CreateNetwork(move.first, "the store has it", n, build_swarm_network_spec(o))
        for n, o in missing.items()
    )
    return Stage("networks", tuple(creations) if move.name == move.first else ())


def build_swarm_network_spec(overlay: StoreOverlay) -> dict[str, object]:
    """Return the body of ``POST /networks/create`` for a swarm network with all settings of the store's
    network.

    Reserved addresses are left out, because Swarm does not support them.
    """
    parts = [
        {"Subnet": pool.subnet, "Gateway": pool.gateway, "IPRange": pool.range} for pool in overlay.pools
    ]
    pools = ({key: value for key, value in part.items() if value} for part in parts)
    fields = {"Attachable": True, "Internal": overlay.internal, "Labels": dict(overlay.labels)}
    return build_request(overlay.name, "overlay", pools, overlay.options, **fields)


def hold_addresses(move: HostMove) -> Stage:
    """Plan placeholder containers that reserve the static IPs of containers that migrate later.

    Otherwise the swarm may give such an address to another container.
    """
    site, first = move.site, move.first
    existing = list_address_holders(site)
    later = site.order[1:] if move.name == first else ()
    wanted = {
        holder: network_address
        for name in later
        for holder, network_address in _collect_fixed_addresses(site, name).items()
    }
    steps = (
        RunContainer(
            first,
            f"a container that moves later has {address}",
            holder,
            _build_address_holder_spec(site, first, network, address),
        )
        for holder, (network, address) in sorted(wanted.items())
        if holder not in existing
    )
    return Stage("addresses of the others", tuple(steps))


def release_addresses(move: HostMove) -> Stage:
    """Plan removing the placeholder containers that reserved the static IPs of this host's containers."""
    site = move.site
    if move.name == move.first:
        needed = {holder for name in site.order[1:] for holder in _collect_fixed_addresses(site, name)}
        unneeded = [holder for holder in list_address_holders(site) if holder not in needed]
    else:
        unneeded = list(_collect_fixed_addresses(site, move.name))
    why = "the container with this address moves now"
    return Stage(
        "addresses of its own", tuple(RemoveContainer(move.first, why, holder) for holder in sorted(unneeded))
    )


def list_address_holders(site: MigrationState) -> list[str]:
    """Return the names of the placeholder containers, on all hosts, that reserve a static IP for a container
    that migrates later."""
    return [
        container.name
        for host in site.facts.hosts.values()
        for container in host.containers
        if container.name.startswith(f"{ADDRESS_HOLDER_PREFIX}-")
        and SPEC_LABEL in container.labels
        # Those of `up` have such names, too.
        and HOLD_LABEL not in container.labels
    ]


def _collect_fixed_addresses(site: MigrationState, name: str) -> dict[str, tuple[str, str]]:
    """Return the fixed addresses of running containers on a host that has not moved yet.

    The result maps the name of the placeholder container for each address to the network and the address.
    """
    if not site.has_store_flags(name):
        return {}
    return {
        make_container_name(
            ADDRESS_HOLDER_PREFIX, f"{network}-{connection.static_address.replace('.', '-')}"
        ): (network, connection.static_address)
        for container in site.state[name].containers.values()
        if container.running
        for network, connection in container.seats.items()
        if connection.static_address
    }


def _build_address_holder_spec(
    site: MigrationState, host: str, network: str, address: str
) -> dict[str, object]:
    """Return the Docker API body for an idle container that reserves ``address`` on ``network``."""
    body = anchor.build_anchor_spec(site.fleet, site.host(host))
    del body["Labels"]
    body["HostConfig"] = body["HostConfig"] | {"NetworkMode": network}
    body["NetworkingConfig"] = {"EndpointsConfig": {network: {"IPAMConfig": {"IPv4Address": address}}}}
    return body | {"Labels": {SPEC_LABEL: compute_spec_digest(body)}}


def reconnect_containers(move: HostMove) -> Iterable[Stage]:
    """Plan reconnecting containers to the swarm's networks, and starting those that ran before."""
    others = (join_swarm(move), create_networks(move), run_anchor(move))
    if not (move.restarts or move.reconnections or any(stage.steps for stage in others)):
        # The host has moved. A container that does not run was stopped by somebody else.
        return ()
    return plan_reconnect_and_start(move.site, move.name, move.reconnections, stopped=move.restarts)


def run_anchor(move: HostMove) -> Stage:
    """Plan the last step of a host's migration: run the idle containers that keep it on the networks."""
    return Stage("anchor", tuple(plan_anchors(move.site, move.name, "", removed=move.restarts)))


def plan_store_removal(site: MigrationState) -> Plan:
    """Plan removing Consul and the saved rollback state once all hosts are in the swarm.

    No rollback is possible afterwards. A Consul that the user runs (``store.external``) is left alone.
    """
    why, store = "all hosts are in the swarm", site.fleet.store
    steps: list[Step] = []
    for host in map(site.host, site.fleet.names):
        steps += remove_store(host, why)
        if store.runs_as_container and not store.external:
            steps += plan_image_removal(host, (store.image,))
    return make_plan(
        Stage(
            "addresses",
            tuple(RemoveContainer(site.order[0], why, holder) for holder in list_address_holders(site)),
        ),
        Stage("the store", tuple(steps)),
        site.remove_records("without the store there is no rollback"),
    )
