"""The migration to a swarm, phase by phase: one host after the other, the store's own last. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property

from overweave.backends.cluster_store import drop_in
from overweave.backends.cluster_store.teardown import remove_store
from overweave.core.command import Secret
from overweave.core.frozen import frozen
from overweave.core.model import MANAGER_PORT, SPEC_LABEL, spec_digest
from overweave.core.names import container_name
from overweave.overlay import anchor, boot_unit
from overweave.overlay.images import remove_images
from overweave.overlay.phases import make_plan_of
from overweave.remote.facts.before import MOVE
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.swarm.migration import Overlay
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

from .containers import plan_anchor, plan_connections, plan_reconnections, plan_stop
from .turn import Site, Turn

HOLD = "overweave-hold"
WHY = "the host moves to the swarm"
RECORDED = "an engine without its store forgets its networks, and a rollback needs them"


def to_swarm(site: Site, *, pool: str = "") -> tuple[Turn, ...]:
    """The turns that are left. ``pool``: the range for the subnet of the swarm's own network, "" for the
    engines' default."""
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
    turns = [Turn("", make_plan(write_records(site)))]
    for position, name in enumerate(site.order):
        move = Move(site, name, site.order[:position], pool)
        stops = site.stops(name) if move.restarts else ()
        proves = site.order[: position + 1] if position else ()
        turns.append(Turn(name, make_plan_of(phases, move), stops, proves))
    return tuple(turn for turn in turns if turn.plan)


@frozen
class Move:
    """One host's move to the swarm. ``moved``: the hosts that moved before it."""

    site: Site
    name: str
    moved: tuple[str, ...]
    pool: str

    @property
    def first(self) -> str:
        """The host that creates the swarm, and does what is done once for all hosts."""
        return self.site.order[0]

    @property
    def address(self) -> str:
        return self.site.advertise[self.name].address

    @cached_property
    def restarts(self) -> bool:
        """Whether the engine restarts, and all containers of the host stop."""
        return self.site.has_flags(self.name) or not self.site.host(self.name).running

    @cached_property
    def reconnections(self) -> list[RewireContainer]:
        return plan_reconnections(self.site, self.name, to_store=False)


def write_records(site: Site) -> Stage:
    """Record on each host how its containers and networks are now."""
    hosts = (name for name in site.fleet.names if site.state[name].note is None)
    return Stage(
        "migration records",
        tuple(WriteSecret(name, RECORDED, MOVE, Secret(site.records[name].text())) for name in hosts),
    )


def install_boot_unit(move: Move) -> Stage:
    """Change the boot unit to what a host of a swarm needs."""
    boot = move.site.host(move.name).boot
    return Stage("boot unit", tuple(boot_unit.install(move.name, boot, move.address, {})))


def stop_containers(move: Move) -> Iterator[Stage]:
    """Remove the anchor, and stop the users' containers."""
    if move.restarts:
        yield plan_stop(move.site, move.name, "store")


def restart_engine_without_store(move: Move) -> Stage:
    """Remove the cluster flags, and restart the engine."""
    return Stage("its engine", tuple(_restart(move.site, move.name)) if move.restarts else ())


def _restart(site: Site, name: str) -> Iterator[Step]:
    host = site.host(name)
    if site.has_flags(name):
        assert isinstance(host.unit, Unit)
        yield from drop_in.remove(host, host.unit, "an engine with a cluster store can't join a swarm")
    yield RestartEngine(name, "without the cluster flags")
    if name in site.with_store:
        yield AwaitLeader(name, "the other hosts need the store until they have moved")


def wait_for_engine(move: Move) -> Stage:
    """Wait until the engine runs. If it does not, the migration stops here."""
    gate = PassGate("", "the engine restarts", (move.name,), {}, {}, {})
    return Stage("gate", (gate,) if move.restarts else ())


def join_swarm(move: Move) -> Stage:
    """Create the swarm on the first host; let each other one join it."""
    site, name, first = move.site, move.name, move.first
    if site.joined(name):
        return Stage("the swarm", ())
    if name == first:
        why = "this is the swarm's first manager"
        return Stage("the swarm", (InitSwarm(name, why, move.address, site.fleet.swarm.port, move.pool),))
    managers = (first, *(n for n in move.moved if n in site.managers and n != first))
    remotes = tuple(f"{site.advertise[n].address}:{MANAGER_PORT}" for n in managers)
    return Stage("the swarm", (JoinSwarm(name, WHY, move.address, first, remotes, name in site.managers),))


def create_networks(move: Move) -> Stage:
    """Create all networks of the store in the swarm, on the first host."""
    existing = {network.name for network in move.site.host(move.first).networks if network.scope == "swarm"}
    missing = {name: o for name, o in sorted(move.site.networks.items()) if name not in existing}
    creations = (
        CreateNetwork(move.first, "the store has it", n, network_spec(o)) for n, o in missing.items()
    )
    return Stage("networks", tuple(creations) if move.name == move.first else ())


def network_spec(overlay: Overlay) -> dict[str, object]:
    """The body of ``POST /networks/create`` for a swarm network with all settings of the store's network,
    except reserved addresses, which Swarm does not support."""
    parts = [
        {"Subnet": pool.subnet, "Gateway": pool.gateway, "IPRange": pool.range} for pool in overlay.pools
    ]
    return {
        "Name": overlay.name,
        "Driver": "overlay",
        "CheckDuplicate": True,
        "Attachable": True,
        "Internal": overlay.internal,
        "IPAM": {
            "Driver": "default",
            "Config": [{key: value for key, value in part.items() if value} for part in parts],
        },
        "Options": dict(overlay.options),
        "Labels": dict(overlay.labels),
    }


def hold_addresses(move: Move) -> Stage:
    """Run a container for each fixed address on the hosts that move later.

    Otherwise the swarm may give the address to another container.
    """
    site, first = move.site, move.first
    existing = address_holders(site)
    later = site.order[1:] if move.name == first else ()
    wanted = {hold: place for name in later for hold, place in _fixed_addresses(site, name).items()}
    steps = (
        RunContainer(
            first, f"a container that moves later has {address}", hold, _holder(site, first, network, address)
        )
        for hold, (network, address) in sorted(wanted.items())
        if hold not in existing
    )
    return Stage("addresses of the others", tuple(steps))


def release_addresses(move: Move) -> Stage:
    """Remove the containers that held this host's fixed addresses."""
    site = move.site
    if move.name == move.first:
        needed = {hold for name in site.order[1:] for hold in _fixed_addresses(site, name)}
        unneeded = [hold for hold in address_holders(site) if hold not in needed]
    else:
        unneeded = list(_fixed_addresses(site, move.name))
    why = "the container with this address moves now"
    return Stage(
        "addresses of its own", tuple(RemoveContainer(move.first, why, hold) for hold in sorted(unneeded))
    )


def address_holders(site: Site) -> list[str]:
    """Names of the containers on all hosts that only hold an address."""
    return [
        container.name
        for host in site.facts.hosts.values()
        for container in host.containers
        if container.name.startswith(f"{HOLD}-") and SPEC_LABEL in container.labels
    ]


def _fixed_addresses(site: Site, name: str) -> dict[str, tuple[str, str]]:
    """The fixed addresses of running containers on a host that has not moved yet: the name of the container
    that holds each, its network and the address."""
    if not site.has_flags(name):
        return {}
    return {
        container_name(HOLD, f"{network}-{seat.fixed.replace('.', '-')}"): (network, seat.fixed)
        for container in site.state[name].containers.values()
        if container.running
        for network, seat in container.seats.items()
        if seat.fixed
    }


def _holder(site: Site, host: str, network: str, address: str) -> dict[str, object]:
    body = anchor.spec(site.fleet, site.host(host))
    del body["Labels"]
    body["HostConfig"] = body["HostConfig"] | {"NetworkMode": network}
    body["NetworkingConfig"] = {"EndpointsConfig": {network: {"IPAMConfig": {"IPv4Address": address}}}}
    return body | {"Labels": {SPEC_LABEL: spec_digest(body)}}


def reconnect_containers(move: Move) -> Iterable[Stage]:
    """Connect the users' containers to the swarm's networks, and start those that ran before."""
    others = (join_swarm(move), create_networks(move), run_anchor(move))
    if not (move.restarts or move.reconnections or any(stage.steps for stage in others)):
        # The host has moved. A container that does not run was stopped by somebody else.
        return ()
    return plan_connections(move.site, move.name, move.reconnections, stopped=move.restarts)


def run_anchor(move: Move) -> Stage:
    """Run the anchor on the swarm's network. With it the host's turn is over."""
    return Stage("anchor", tuple(plan_anchor(move.site, move.name, "", removed=move.restarts)))


def finish(site: Site) -> Plan:
    """For a fleet whose hosts have all moved: remove the store, after which there is no rollback. An external
    store stays as it is."""
    why, store = "all hosts are in the swarm", site.fleet.store
    steps: list[Step] = []
    for host in map(site.host, site.fleet.names):
        steps += remove_store(host, why)
        if store.in_engine and not store.external:
            steps += remove_images(host, (store.image,))
    return make_plan(
        Stage("addresses", tuple(RemoveContainer(site.order[0], why, one) for one in address_holders(site))),
        Stage("the store", tuple(steps)),
        site.remove_records("without the store there is no rollback"),
    )
