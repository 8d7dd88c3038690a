"""The way back from a swarm to the store that still exists, phase by phase: the hosts that moved last go
first. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property

from overweave.backends.cluster_store import drop_in
from overweave.overlay import anchor, boot_unit
from overweave.overlay.network import remove_left_over_probes
from overweave.overlay.phases import make_plan_of
from overweave.remote.facts.before import MOVE
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.steps import (
    AwaitLeader,
    ChangeRole,
    LeaveSwarm,
    PassGate,
    RemoveContainer,
    RemoveFile,
    RemoveNode,
    RestartEngine,
    RewireContainer,
    Stage,
    Step,
    StopContainers,
    make_plan,
)

from .containers import plan_anchor, plan_connections, plan_reconnections
from .to_swarm import address_holders
from .turn import Site, Turn

WHY = "the host goes back to the store"


def to_store(site: Site) -> tuple[Turn, ...]:
    """The turns that are left; none if no host has a note of a migration."""
    phases = (
        install_boot_unit,
        stop_containers,
        leave_swarm,
        restart_engine_with_store,
        wait_for_engine,
        reconnect_containers,
        run_anchor,
    )
    if not any(host.note for host in site.state.values()):
        return ()
    turns = []
    back = [name for name in site.order if site.uses_store(name) and not site.joined(name)]
    for name in reversed(site.order):
        back += [name] if name not in back else []
        move = MoveBack(site, name, tuple(back))
        stops = site.stops(name) if move.restarts else ()
        proves = tuple(sorted(back)) if len(back) > 1 else ()
        turns.append(Turn(name, make_plan_of(phases, move), stops, proves))
    turns.append(Turn("", make_plan(remove_notes(site))))
    return tuple(turn for turn in turns if turn.plan)


@dataclass(frozen=True)
class MoveBack:
    """One host's way back to the store. ``back``: the hosts that use the store afterwards, with this one."""

    site: Site
    name: str
    back: tuple[str, ...]

    @cached_property
    def restarts(self) -> bool:
        """Whether the engine restarts, and all containers of the host stop. An interrupted run may have
        removed the flags from the unit while the engine still uses them."""
        unit = self.site.host(self.name).unit
        has_flags = isinstance(unit, Unit) and unit.drop_in == self.site.notes[self.name].drop_in
        return not (has_flags and self.site.uses_store(self.name))

    @property
    def manager(self) -> str:
        """Another manager that is in the swarm still; "" for none."""
        hosts = (n for n in self.site.order if self.site.joined(n) and n not in self.back)
        return next((n for n in hosts if self.site.host(n).member.manager), "")

    @cached_property
    def reconnections(self) -> list[RewireContainer]:
        return plan_reconnections(self.site, self.name, to_store=True)


def install_boot_unit(move: MoveBack) -> Stage:
    """Change the boot unit to what a host with a store needs."""
    site, name = move.site, move.name
    peers = {n: advertise.address for n, advertise in site.advertise.items()}
    return Stage("boot unit", tuple(boot_unit.install(name, site.host(name).boot, peers[name], peers)))


def stop_containers(move: MoveBack) -> Stage:
    """Remove the anchor, and stop the users' containers."""
    site, name = move.site, move.name
    if not move.restarts:
        return Stage("containers that stop", ())
    # The anchor goes before anything stops, as in `to_swarm`.
    steps: list[Step] = [*remove_left_over_probes(site.host(name))]
    for container in anchor.existing_anchors(site.fleet, site.host(name).engine):
        steps.append(RemoveContainer(name, "its network goes with the swarm", container.name))
    if name == site.order[0]:
        steps += (RemoveContainer(name, WHY, hold) for hold in address_holders(site))
    if names := site.stops(name):
        why = "their networks go with the swarm, and the engine restarts"
        steps.append(StopContainers(name, why, names))
    return Stage("containers that stop", tuple(steps))


def leave_swarm(move: MoveBack) -> Iterator[Stage]:
    """Make a manager a worker, let the host leave the swarm, and take its node off the list."""
    name, manager, member = move.name, move.manager, move.site.host(move.name).member
    if not member.there:
        return
    if manager and member.manager:
        yield Stage("the swarm", (ChangeRole(manager, WHY, member.node, name, False),))
    yield Stage("the swarm", (LeaveSwarm(name, WHY),))
    if manager:
        yield Stage("the swarm", (RemoveNode(manager, WHY, member.node, name),))


def restart_engine_with_store(move: MoveBack) -> Stage:
    """Write the cluster flags as they were, and restart the engine."""
    return Stage("its engine", tuple(_restart(move.site, move.name)) if move.restarts else ())


def _restart(site: Site, name: str) -> Iterator[Step]:
    host, text = site.host(name), site.notes[name].drop_in
    assert isinstance(host.unit, Unit)
    if host.unit.drop_in != text:
        yield drop_in.write(host, host.unit, "the engine needs the cluster flags", text)
    yield RestartEngine(name, "with the cluster flags")
    if name in site.with_store:
        yield AwaitLeader(name, "Consul restarts with its engine")


def wait_for_engine(move: MoveBack) -> Stage:
    """Wait until the engine is registered in the store, and knows all engines that are back."""
    site, name = move.site, move.name
    gossip = {n: site.advertise[n].address for n in site.fleet.names if n in move.back}
    gate = PassGate("", "the engine restarts", (name,), {name: site.advertise[name].node}, gossip, {})
    return Stage("gate", (gate,) if move.restarts else ())


def reconnect_containers(move: MoveBack) -> Iterable[Stage]:
    """Connect the users' containers to the store's networks, and start those that ran before."""
    if not (move.restarts or move.reconnections or run_anchor(move).steps):
        # The host is back. A container that does not run was stopped by somebody else.
        return ()
    return plan_connections(move.site, move.name, move.reconnections, stopped=move.restarts)


def run_anchor(move: MoveBack) -> Stage:
    """Run the anchor on the store's network. With it the host's turn is over."""
    network = move.site.networks[move.site.fleet.network.name].id
    return Stage("anchor", tuple(plan_anchor(move.site, move.name, network, removed=move.restarts)))


def remove_notes(site: Site) -> Stage:
    """Remove the notes of how the hosts were: they are so again."""
    hosts = (name for name in site.fleet.names if site.state[name].note)
    return Stage("notes", tuple(RemoveFile(name, "the host is as it was before", MOVE) for name in hosts))
