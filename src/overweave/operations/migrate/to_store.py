"""The rollback from a swarm to the store, phase by phase: the hosts that moved last go first. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property

from overweave.backends.cluster_store import docker_service
from overweave.backends.swarm.nodes import list_foreign_nodes
from overweave.backends.swarm.steps.nodes import ChangeRole
from overweave.backends.swarm.user_contents import list_contents
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.network.planning.phases import make_plan_of
from overweave.network.units import boot_unit
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.swarm.contents import ServiceSummary, SwarmContents
from overweave.remote.facts.swarm.nodes import SwarmFacts
from overweave.remote.steps import (
    AwaitLeader,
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

from .containers import plan_anchors, plan_reconnect_and_start, plan_reconnections, plan_stop
from .to_swarm import list_address_holders
from .turn import MigrationState, MigrationTurn

ROLLBACK_REASON = "the host goes back to the store"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"


def plan_turns_to_store(site: MigrationState) -> tuple[MigrationTurn, ...]:
    """Plan the rollback from the swarm to the Consul cluster store, one host at a time. The result is empty
    if no host has begun to migrate."""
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
    """The inputs for planning one host's rollback from the swarm to the Consul cluster store.

    - ``site``: the state of all hosts.
    - ``name``: the name of the host to roll back.
    - ``back``: the hosts that use Consul afterwards, including this host.
    """

    site: MigrationState
    name: str
    back: tuple[str, ...]

    @cached_property
    def restarts(self) -> bool:
        """Whether the rollback must restart the host's Docker engine, which stops all its containers.

        It must unless both the engine and its systemd unit have the cluster store flags: an interrupted run
        may have removed them from the unit only.
        """
        host = self.site.host(self.name)
        return not (host.uses_store and host.drop_in == self.site.records[self.name].drop_in)

    @property
    def manager(self) -> str:
        """The name of another host that is still a swarm manager and can remove this host's node, or "" if
        there is none."""
        hosts = (n for n in self.site.order if self.site.joined(n) and n not in self.back)
        return next((n for n in hosts if self.site.host(n).member.manager), "")

    @cached_property
    def reconnections(self) -> list[RewireContainer]:
        """The steps that reconnect the host's containers to the Consul-backed networks."""
        return plan_reconnections(self.site, self.name, to_store=True)


def install_boot_unit(move: HostRollback) -> Stage:
    """Plan setting up the systemd unit that restarts containers after a reboot, for a cluster store."""
    site, name = move.site, move.name
    peers = {n: advertise.address for n, advertise in site.advertise.items()}
    return Stage(
        "boot unit", tuple(boot_unit.plan_boot_unit_install(name, site.host(name).boot, peers[name], peers))
    )


def stop_containers(move: HostRollback) -> Iterator[Stage]:
    """Plan removing Overweave's helper containers and stopping the users', if Docker must restart."""
    site, name = move.site, move.name
    if move.restarts:
        holders = list_address_holders(site) if name == site.order[0] else ()
        yield plan_stop(
            site, name, "swarm", (RemoveContainer(name, ROLLBACK_REASON, holder) for holder in holders)
        )


def leave_swarm(move: HostRollback) -> Iterator[Stage]:
    """Plan demoting the host if it is a manager, leaving the swarm, and removing its node."""
    name, manager, member = move.name, move.manager, move.site.host(move.name).member
    if not member.there:
        return
    if manager and member.manager:
        yield Stage("the swarm", (ChangeRole(manager, ROLLBACK_REASON, member.node, name, False),))
    yield Stage("the swarm", (LeaveSwarm(name, ROLLBACK_REASON),))
    if manager:
        yield Stage("the swarm", (RemoveNode(manager, ROLLBACK_REASON, member.node, name),))


def restart_engine_with_store(move: HostRollback) -> Stage:
    """Plan restoring dockerd's cluster store flags and restarting it."""
    return Stage("its engine", tuple(_plan_engine_restart(move.site, move.name)) if move.restarts else ())


def _plan_engine_restart(site: MigrationState, name: str) -> Iterator[Step]:
    """Yield the steps that restore dockerd's cluster store flags, restart it, and wait for a Consul server
    that restarts with it."""
    host, text = site.host(name), site.records[name].drop_in
    assert isinstance(host.unit, DockerUnit)
    if host.unit.drop_in != text:
        yield docker_service.plan_drop_in_write(host, host.unit, "the engine needs the cluster flags", text)
    yield RestartEngine(name, "with the cluster flags")
    if name in site.store_container_hosts:
        yield AwaitLeader(name, "Consul restarts with its engine")


def wait_for_engine(move: HostRollback) -> Stage:
    """Plan waiting until the restarted engine is registered in Consul and sees the other engines there."""
    site, name = move.site, move.name
    gossip = {n: site.advertise[n].address for n in site.fleet.names if n in move.back}
    gate = PassGate("", "the engine restarts", (name,), {name: site.advertise[name].node}, gossip, {})
    return Stage("gate", (gate,) if move.restarts else ())


def reconnect_containers(move: HostRollback) -> Iterable[Stage]:
    """Plan reconnecting containers to the Consul-backed networks, and starting those that ran before."""
    if not (move.restarts or move.reconnections or run_anchor(move).steps):
        # The host is back. A container that does not run was stopped by somebody else.
        return ()
    return plan_reconnect_and_start(move.site, move.name, move.reconnections, stopped=move.restarts)


def run_anchor(move: HostRollback) -> Stage:
    """Plan the last step of a host's rollback: run the idle containers that keep it on the networks."""
    network = move.site.networks[move.site.fleet.network.name].id
    return Stage("anchor", tuple(plan_anchors(move.site, move.name, network, removed=move.restarts)))


def check_rollback_losses(site: MigrationState, swarm: SwarmFacts | None) -> list[Refused]:
    """Return a refusal if rolling back to Consul would destroy what only the swarm has, such as services,
    configs or nodes outside the fleet.

    ``swarm`` is the swarm's state as read from a manager. If it is None, services are recognised by their
    running containers.
    """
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
    hint = "remove them first, or keep the swarm: `overweave migrate --finish`"
    message = f"the rollback removes the swarm, and with it {'; '.join(losses)}"
    return [Refused(message, hint=hint)] if losses else []
