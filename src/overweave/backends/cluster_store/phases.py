"""The phases of a deployment with a cluster store. `deploy` has their order. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.overlay import anchor
from overweave.overlay.images import provide_images
from overweave.overlay.network import network_differences, network_spec, remove_anchors, spec_of
from overweave.overlay.restarts import restart
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.gossip.islands import unseen
from overweave.remote.steps import (
    AwaitAgent,
    AwaitLeader,
    CreateNetwork,
    GrantAccess,
    JoinGossip,
    MoveStore,
    RemoveNetwork,
    RestartEngine,
    Stage,
    Step,
    WriteFile,
)

from . import agent as store_agent
from . import agent_steps, batches
from .host_steps import HostSteps, Situation, host_steps


@dataclass(frozen=True)
class Deployment(Situation):
    """The situation, and the steps of all hosts by phase."""

    batch: Batch = ALL_AT_ONCE

    @cached_property
    def hosts(self) -> list[HostSteps]:
        return [host_steps(self, name) for name in self.fleet.names]

    @cached_property
    def configuration(self) -> list[Step]:
        return [step for host in self.hosts for step in host.configuration]

    @property
    def leader(self) -> list[Step]:
        return [step for host in self.hosts for step in host.leader]

    @cached_property
    def late_engines(self) -> list[Step]:
        return [step for host in self.hosts for step in host.late_engine]

    @cached_property
    def engines(self) -> list[Step]:
        return [step for host in self.hosts for step in host.engine]

    @property
    def access(self) -> list[Step]:
        return grant_access(self.facts, new=self.store_is_new)

    @property
    def restarted(self) -> list[str]:
        """Hosts whose engines restart."""
        steps = (*self.configuration, *self.late_engines, *self.engines)
        return [step.host for step in steps if isinstance(step, RestartEngine)]

    @property
    def one_server_stops(self) -> bool:
        """Whether only one host waits for the leader, so that the others need no phase for it."""
        return len(self.stop_together) == 1

    @property
    def silent(self) -> list[str]:
        """Hosts of the store whose engines are down, so that nobody knows if the store exists."""
        return [n for n in self.fleet.agents if not store_agent.can_tell(self.fleet, self.facts.hosts[n])]

    @cached_property
    def network(self) -> list[Step]:
        """The steps to the wanted network. All engines must run first, because nobody knows which containers
        a stopped engine has on it."""
        return _change_network(self.facts) if self.engines_run else []

    @property
    def engines_run(self) -> bool:
        return all(self.facts.hosts[name].running for name in self.fleet.names)

    @property
    def network_is_replaced(self) -> bool:
        return any(isinstance(step, RemoveNetwork) for step in self.network)


def start_engines_of_store(deployment: Deployment) -> Iterator[Stage]:
    """Start the engines that carry the store: everything else needs it."""
    silent = deployment.silent
    steps = tuple(
        step
        for step in (*deployment.configuration, *deployment.engines)
        if step.host in silent
        # This gate would confirm the first drop-in, which must not point at a store that never started.
        and not (isinstance(step, WriteFile) and not step.previous)
        # Nor do we know if the server starts with its engine: it may be gone.
        and not isinstance(step, AwaitAgent)
    )
    yield Stage("engine of the store" if len(silent) == 1 else "engines of the store", steps, guarded=True)
    for gate in batches.health_gates(deployment.facts, deployment.advertise, [silent], registered=False):
        yield Stage("gate", gate)


def pull_images(deployment: Deployment) -> Stage:
    """Pull the images that no archive brings."""
    fleet, facts = deployment.fleet, deployment.facts
    pulls = (s for name in fleet.names for s in provide_images(fleet, facts.hosts[name]) if s.archive is None)
    return Stage("images from a registry", tuple(pulls))


def configure_hosts_and_start_store(deployment: Deployment) -> Stage:
    """Write the files of all hosts, and start the store. Its engines restart first if they all may."""
    steps = deployment.configuration
    if deployment.one_server_stops:
        steps = [*steps, *deployment.leader, *deployment.access]
    return Stage("configuration and store", tuple(steps), guarded=True)


def wait_for_leader(deployment: Deployment) -> Stage:
    """Wait until the store has a leader."""
    return Stage("leader", () if deployment.one_server_stops else tuple(deployment.leader))


def let_engines_in(deployment: Deployment) -> Stage:
    """Let the fleet's agents and engines use the store, and nobody else."""
    return Stage("access", () if deployment.one_server_stops else tuple(deployment.access))


def check_moved_stores(deployment: Deployment) -> Iterator[Stage]:
    """Check the hosts whose store became a service or a container, before its old form is removed."""
    engines = deployment.engines
    moved = [s.host for s in (*deployment.configuration, *engines) if isinstance(s, MoveStore)]
    without_batch = [host for host in moved if host not in {step.host for step in engines}]
    if without_batch:
        for gate in batches.health_gates(deployment.facts, deployment.advertise, [without_batch]):
            yield Stage("gate of the store", gate)


def restart_engines_of_servers(deployment: Deployment) -> Sequence[Stage]:
    """Restart the engines that need the store's leader to start, one after the other."""
    return batches.one_by_one(deployment.fleet, deployment.late_engines)


def restart_engines_in_batches(deployment: Deployment) -> Sequence[Stage]:
    """Restart the other engines in batches, with a health gate behind each."""
    in_engine = deployment.fleet.store.in_engine
    with_store = [host for host in deployment.restarted if in_engine and host in deployment.stop_together]
    return batches.in_batches(
        deployment.facts, deployment.advertise, deployment.engines, deployment.batch, first=with_store
    )


def join_gossip(deployment: Deployment) -> Stage:
    """Make the gossip of the engines complete, if no restart does that."""
    facts, why = deployment.facts, ""
    if deployment.restarted:
        return Stage("gossip", ())
    if any(agent_steps.runs_store(step) for step in (*deployment.configuration, *deployment.engines)):
        why = "the store restarts"
    elif missing := unseen(facts.views):
        why = f"{len(missing)} engines do not see all others"
    elif (silent := len(facts.fleet.hosts) - len(facts.views)) > 0:
        why = f"{silent} engines say nothing"
    return Stage("gossip", (JoinGossip("", why, deployment.peers),) if why else ())


def remove_old_network(deployment: Deployment) -> Iterator[Stage]:
    """Remove the network, with its anchors, if it differs from the wanted one."""
    if deployment.network_is_replaced:
        yield Stage("old anchors", tuple(remove_anchors(deployment.facts, "its network is replaced")))
        yield Stage("old network", tuple(s for s in deployment.network if isinstance(s, RemoveNetwork)))


def restart_engines_of_old_network(deployment: Deployment) -> Iterator[Stage]:
    """Restart the engines that had an anchor on the old network.

    Each of them has a stuck thread now (see `anchor`), and would sometimes fail to reach the store while the
    new network is created.
    """
    if not deployment.network_is_replaced:
        return
    fleet, facts = deployment.fleet, deployment.facts
    why = "its last container has left the old network (moby#39036)"
    restarts: dict[str, Step] = {
        name: restart(name, why, engine, same=True)
        for name in fleet.names
        if isinstance(engine := facts.hosts[name].engine, Engine) and anchor.existing_anchors(fleet, engine)
    }
    joined = (JoinGossip("", "engines restart", deployment.peers),) if restarts else ()
    for name in fleet.servers if fleet.store.in_engine else ():
        if name in restarts:
            wait = AwaitLeader(name, f"{fleet.store.title} restarts with its engine")
            yield Stage("engine of the store", (restarts.pop(name), wait))
    yield Stage("engines that left the old network", tuple(restarts.values()))
    yield Stage("gossip after that", joined)


def create_network(deployment: Deployment) -> Stage:
    """Create the network that containers of all hosts share."""
    return Stage("network", tuple(s for s in deployment.network if isinstance(s, CreateNetwork)))


def run_anchors(deployment: Deployment) -> Stage:
    """Run a small container on each host, which keeps the host in the overlay."""
    if not deployment.engines_run:
        return Stage("anchors", ())
    gone = deployment.network_is_replaced or deployment.store_is_new
    created = any(isinstance(step, CreateNetwork) for step in deployment.network)
    return Stage("anchors", tuple(anchor.anchors(deployment.facts, gone=gone, anew=created)), in_turns=True)


def grant_access(facts: FleetFacts, *, new: bool = False) -> list[Step]:
    """The step that restricts the store to the fleet. ``new``: earlier steps create the store."""
    known = facts.store is not None and bool(facts.store.leader) and facts.store.admits
    if facts.credentials is None or (known and not new):
        return []
    return [GrantAccess(facts.fleet.store_host.name, "nobody else may use it", facts.credentials)]


def _change_network(facts: FleetFacts) -> list[Step]:
    """Remove networks with this name that differ from the wanted one: a shared one once, a local one on its
    host."""
    fleet = facts.fleet
    store_host = fleet.store_host.name
    steps: list[Step] = []
    exists = False
    for name in (store_host, *(n for n in fleet.names if n != store_host)):
        engine = facts.hosts[name].engine
        network = engine.network(fleet.network.name) if isinstance(engine, Engine) else None
        if network is None or (name != store_host and network.scope == "global"):
            continue
        if differences := network_differences(facts, network):
            steps.append(RemoveNetwork(name, "; ".join(differences), network.name, spec_of(network)))
        else:
            exists = True
    if not exists:
        spec = network_spec(facts)
        steps.append(CreateNetwork(store_host, "containers of all hosts share it", fleet.network.name, spec))
    return steps
