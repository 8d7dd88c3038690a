"""The rollback from a swarm to the store, phase by phase: the hosts that moved last go first. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property

from overweave.backends.cluster_store import drop_in
from overweave.backends.swarm.nodes import list_foreign_nodes
from overweave.backends.swarm.user_contents import list_contents
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.overlay.planning.phases import make_plan_of
from overweave.overlay.units import boot_unit
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.swarm.contents import ServiceSummary, SwarmContents
from overweave.remote.facts.swarm.nodes import SwarmFacts
from overweave.remote.steps import (
    AwaitLeader,
    ChangeRole,
    LeaveSwarm,
    PassGate,
    RemoveContainer,
    RemoveNode,
    RestartEngine,
    RewireContainer,
    Stage,
    Step,
    make_plan,
)

from .containers import plan_anchor, plan_reconnect_and_start, plan_reconnections, plan_stop
from .to_swarm import list_address_holders
from .turn import MigrationState, MigrationTurn

ROLLBACK_REASON = "the host goes back to the store"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"


def plan_turns_to_store(site: MigrationState) -> tuple[MigrationTurn, ...]:
    """Plan the remaining turns of a rollback. There are none if no host has begun to migrate."""
    phases = (
        install_boot_unit,
        stop_containers,
        leave_swarm,
        restart_engine_with_store,
        wait_for_engine,
        reconnect_containers,
        run_anchor,
    )
    if not site.has_begun:
        return ()
    turns = []
    hosts_on_store = [name for name in site.order if site.host(name).uses_store and not site.joined(name)]
    for name in reversed(site.order):
        hosts_on_store += [name] if name not in hosts_on_store else []
        move = HostRollback(site, name, tuple(hosts_on_store))
        stops = site.list_containers_to_stop(name) if move.restarts else ()
        proves = tuple(sorted(hosts_on_store)) if len(hosts_on_store) > 1 else ()
        turns.append(MigrationTurn(name, make_plan_of(phases, move), stops, proves))
    turns.append(MigrationTurn("", make_plan(site.remove_records("the host is as it was before"))))
    return tuple(turn for turn in turns if turn.plan)


@frozen
class HostRollback:
    """One host's rollback to the store. ``back``: the hosts that use the store afterwards, with this one."""

    site: MigrationState
    name: str
    back: tuple[str, ...]

    @cached_property
    def restarts(self) -> bool:
        """Whether the engine restarts, and all containers of the host stop. An interrupted run may have
        removed the flags from the unit while the engine still uses them."""
        host = self.site.host(self.name)
        return not (host.uses_store and host.drop_in == self.site.records[self.name].drop_in)

    @property
    def manager(self) -> str:
        """Another manager that is still in the swarm, or "" if there is none."""
        hosts = (n for n in self.site.order if self.site.joined(n) and n not in self.back)
        return next((n for n in hosts if self.site.host(n).member.manager), "")

    @cached_property
    def reconnections(self) -> list[RewireContainer]:
        return plan_reconnections(self.site, self.name, to_store=True)


def install_boot_unit(move: HostRollback) -> Stage:
    """Change the boot unit to what a host with a store needs."""
    site, name = move.site, move.name
    peers = {n: advertise.address for n, advertise in site.advertise.items()}
    return Stage(
        "boot unit", tuple(boot_unit.plan_boot_unit_install(name, site.host(name).boot, peers[name], peers))
    )


def stop_containers(move: HostRollback) -> Iterator[Stage]:
    """Remove the anchor, and stop the users' containers."""
    site, name = move.site, move.name
    if move.restarts:
        holders = list_address_holders(site) if name == site.order[0] else ()
        yield plan_stop(
            site, name, "swarm", (RemoveContainer(name, ROLLBACK_REASON, holder) for holder in holders)
        )


def leave_swarm(move: HostRollback) -> Iterator[Stage]:
    """Make a manager a worker, let the host leave the swarm, and take its node off the list."""
    name, manager, member = move.name, move.manager, move.site.host(move.name).member
    if not member.there:
        return
    if manager and member.manager:
        yield Stage("the swarm", (ChangeRole(manager, ROLLBACK_REASON, member.node, name, False),))
    yield Stage("the swarm", (LeaveSwarm(name, ROLLBACK_REASON),))
    if manager:
        yield Stage("the swarm", (RemoveNode(manager, ROLLBACK_REASON, member.node, name),))


def restart_engine_with_store(move: HostRollback) -> Stage:
    """Write the cluster flags as they were, and restart the engine."""
    return Stage("its engine", tuple(_plan_engine_restart(move.site, move.name)) if move.restarts else ())


def _plan_engine_restart(site: MigrationState, name: str) -> Iterator[Step]:
    host, text = site.host(name), site.records[name].drop_in
    assert isinstance(host.unit, DockerUnit)
    if host.unit.drop_in != text:
        yield drop_in.plan_drop_in_write(host, host.unit, "the engine needs the cluster flags", text)
    yield RestartEngine(name, "with the cluster flags")
    if name in site.store_container_hosts:
        yield AwaitLeader(name, "Consul restarts with its engine")


def wait_for_engine(move: HostRollback) -> Stage:
    """Wait until the engine is registered in the store, and knows all engines that are back."""
    site, name = move.site, move.name
    gossip = {n: site.advertise[n].address for n in site.fleet.names if n in move.back}
    gate = PassGate("", "the engine restarts", (name,), {name: site.advertise[name].node}, gossip, {})
    return Stage("gate", (gate,) if move.restarts else ())


def reconnect_containers(move: HostRollback) -> Iterable[Stage]:
    """Connect the users' containers to the store's networks, and start those that ran before."""
    if not (move.restarts or move.reconnections or run_anchor(move).steps):
        # The host is back. A container that does not run was stopped by somebody else.
        return ()
    return plan_reconnect_and_start(move.site, move.name, move.reconnections, stopped=move.restarts)


def run_anchor(move: HostRollback) -> Stage:
    """Run the anchor on the store's network. With it the host's turn is over."""
    network = move.site.networks[move.site.fleet.network.name].id
    return Stage("anchor", tuple(plan_anchor(move.site, move.name, network, removed=move.restarts)))


def check_rollback_losses(site: MigrationState, swarm: SwarmFacts | None) -> list[Refused]:
    """Refuses the rollback while there are services, configs or foreign nodes: a cluster store has none of
    these. ``swarm`` comes from a manager; without one, services are recognised by their tasks."""
    if not site.has_begun or not any(map(site.joined, site.fleet.names)):
        return []
    hosts = [site.host(name) for name in site.fleet.names]
    services = {
        c.labels[SERVICE_NAME_LABEL]
        for h in hosts
        for c in h.containers
        if c.running and SERVICE_NAME_LABEL in c.labels
    }
    networks = {n.name for host in hosts for n in host.networks if n.scope == "swarm" and not n.is_ingress}
    losses = list_contents(
        (swarm.contents if swarm else None)
        or SwarmContents(services=tuple(map(ServiceSummary, sorted(services)))),
        sorted(networks - site.networks.keys()),
        [node.name for node in list_foreign_nodes(replace(site.facts, swarm=swarm))],
    )
    hint = "remove them first, or keep the swarm: `fab migrate --finish`"
    message = f"the rollback removes the swarm, and with it {'; '.join(losses)}"
    return [Refused(message, hint=hint)] if losses else []
