"""A deployment on engines up to 20.10, phase by phase: a key-value store, two flags, and serf gossip. Pure.

The order makes the gossip complete at the first try: first the engines of the store's hosts, then the store
and its leader, then the other engines, which find a live store. Any other order splits the gossip, or waits
for a heartbeat (measured). If a store with several servers is live, only a minority of them may stop at once,
so their engines restart in the batches. A store that runs as a service comes before all engines.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.overlay import anchor
from overweave.overlay.addresses import addresses
from overweave.overlay.images import provide_images
from overweave.overlay.phases import make_plan_of
from overweave.overlay.planner import create_network, remove_old_network, run_anchors
from overweave.overlay.restarts import restart
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.gossip.islands import unseen
from overweave.remote.steps import (
    AwaitAgent,
    AwaitLeader,
    GrantAccess,
    JoinGossip,
    MoveStore,
    Plan,
    RestartEngine,
    Stage,
    Step,
    WriteFile,
    make_plan,
)

from . import agent_steps, batches, store_agent
from . import host as cluster_host
from .host_steps import HostSteps, Situation, host_steps


@frozen
class StorePlanner(Situation):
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

    @property
    def via(self) -> str:
        return self.fleet.store_host.name

    def existing_networks(self) -> dict[str, NetworkFact]:
        """A global network is removed once, a local one on its host."""
        names = dict.fromkeys((self.via, *self.fleet.names))
        networks = {name: self.facts.hosts[name].network(self.fleet.network.name) for name in names}
        return {name: n for name, n in networks.items() if n and (name == self.via or n.scope != "global")}

    @property
    def anchors_are_gone(self) -> bool:
        return bool(self.removals) or self.store_is_new


def start_engines_of_store(planner: StorePlanner) -> Iterator[Stage]:
    """Start the engines that run the store: everything else needs it."""
    silent = planner.silent
    steps = tuple(
        step
        for step in (*planner.configuration, *planner.engines)
        if step.host in silent
        # This gate would confirm the first drop-in, which must not point at a store that never started.
        and not (isinstance(step, WriteFile) and not step.previous)
        # Nor do we know if the server starts with its engine: it may be gone.
        and not isinstance(step, AwaitAgent)
    )
    yield Stage("engine of the store" if len(silent) == 1 else "engines of the store", steps, guarded=True)
    yield Stage(
        "gate", tuple(batches.health_gates(planner.facts, planner.advertise, [silent], registered=False))
    )


def pull_images(planner: StorePlanner) -> Stage:
    """Pull the images that no archive brings."""
    fleet, facts = planner.fleet, planner.facts
    pulls = (s for name in fleet.names for s in provide_images(fleet, facts.hosts[name]) if s.pulls)
    return Stage("images from a registry", tuple(pulls))


def configure_hosts_and_start_store(planner: StorePlanner) -> Stage:
    """Write the files of all hosts, and start the store. Its engines restart first if they all may."""
    steps = planner.configuration
    if planner.one_server_stops:
        steps = [*steps, *planner.leader, *planner.access]
    return Stage("configuration and store", tuple(steps), guarded=True)


def wait_for_leader(planner: StorePlanner) -> Stage:
    """Wait until the store has a leader."""
    return Stage("leader", () if planner.one_server_stops else tuple(planner.leader))


def let_engines_in(planner: StorePlanner) -> Stage:
    """Let the fleet's agents and engines use the store, and nobody else."""
    return Stage("access", () if planner.one_server_stops else tuple(planner.access))


def check_moved_stores(planner: StorePlanner) -> Iterator[Stage]:
    """Check the hosts whose store became a service or a container, before its old form is removed."""
    engines = planner.engines
    moved = [s.host for s in (*planner.configuration, *engines) if isinstance(s, MoveStore)]
    without_batch = [host for host in moved if host not in {step.host for step in engines}]
    if without_batch:
        yield Stage(
            "gate of the store",
            tuple(batches.health_gates(planner.facts, planner.advertise, [without_batch])),
        )


def restart_engines_of_servers(planner: StorePlanner) -> Sequence[Stage]:
    """Restart the engines that need the store's leader to start, one after the other."""
    return batches.one_by_one(planner.fleet, planner.late_engines)


def restart_engines_in_batches(planner: StorePlanner) -> Sequence[Stage]:
    """Restart the other engines in batches, with a health gate after each."""
    in_engine = planner.fleet.store.in_engine
    with_store = [host for host in planner.restarted if in_engine and host in planner.stop_together]
    return batches.in_batches(
        planner.facts, planner.advertise, planner.engines, planner.batch, first=with_store
    )


def join_gossip(planner: StorePlanner) -> Stage:
    """Make the gossip of the engines complete, if no restart does that."""
    facts, why = planner.facts, ""
    if planner.restarted:
        return Stage("gossip", ())
    if any(agent_steps.runs_store(step) for step in (*planner.configuration, *planner.engines)):
        why = "the store restarts"
    elif missing := unseen(facts.views):
        why = f"{len(missing)} engines do not see all others"
    elif (silent := len(facts.fleet.hosts) - len(facts.views)) > 0:
        why = f"{silent} engines don't answer on the gossip port"
    return Stage("gossip", (JoinGossip("", why, planner.peers),) if why else ())


def restart_engines_of_old_network(planner: StorePlanner) -> Iterator[Stage]:
    """Restart the engines that had an anchor on the old network.

    Each of them has a stuck thread now (see `anchor`), and would sometimes fail to reach the store while the
    new network is created.
    """
    if not planner.removals:
        return
    fleet, facts = planner.fleet, planner.facts
    why = "its last container has left the old network (moby#39036)"
    restarts: dict[str, Step] = {
        name: restart(name, why, facts.hosts[name].engine, same=True)
        for name in fleet.names
        if anchor.existing_anchors(fleet, facts.hosts[name].engine)
    }
    joined = (JoinGossip("", "engines restart", planner.peers),) if restarts else ()
    for name in fleet.servers if fleet.store.in_engine else ():
        if name in restarts:
            wait = AwaitLeader(name, f"{fleet.store.title} restarts with its engine")
            yield Stage("engine of the store", (restarts.pop(name), wait))
    yield Stage("engines that left the old network", tuple(restarts.values()))
    yield Stage("gossip after that", joined)


def grant_access(facts: FleetFacts, *, new: bool = False) -> list[Step]:
    """The step that restricts the store to the fleet. ``new``: earlier steps create the store."""
    known = facts.led_store and facts.led_store.admits
    if facts.credentials is None or (known and not new):
        return []
    return [GrantAccess(facts.fleet.store_host.name, "nobody else may use it", facts.credentials)]


def start_store(facts: FleetFacts) -> Plan:
    """The plan that runs the store, and leaves engines and networks as they are."""
    fleet = facts.fleet
    advertise, _ = addresses(facts)
    steps: list[Step] = []
    waits: list[Step] = []
    for name in fleet.agents:
        host = facts.hosts[name]
        if not store_agent.can_tell(fleet, host):
            continue
        config = cluster_host.store_config(facts, advertise, name)
        run, wait = cluster_host.run_store(facts, host, config)
        of_store = [step for step in provide_images(fleet, host) if step.image == fleet.store.image]
        certificate = cluster_host.certificate(facts, host, advertise[name].address)
        steps += [
            *cluster_host.write_store_config(host, config),
            *cluster_host.write_credentials(facts, host, certificate),
            *cluster_host.write_certificate(fleet, host, certificate),
            *of_store,
            *run,
        ]
        waits += wait if name in fleet.servers else []
    access = grant_access(facts) if steps or waits else []
    if len(fleet.servers) == 1:
        steps, waits, access = [*steps, *waits, *access], [], []
    return make_plan(
        Stage("store", tuple(steps)), Stage("leader", tuple(waits)), Stage("access", tuple(access))
    )


PHASES = (
    pull_images,
    configure_hosts_and_start_store,
    wait_for_leader,
    let_engines_in,
    check_moved_stores,
    restart_engines_of_servers,
    restart_engines_in_batches,
    join_gossip,
    remove_old_network,
    restart_engines_of_old_network,
    create_network,
    run_anchors,
)
PHASES_WHILE_STORE_IS_DOWN = (start_engines_of_store,)
"""The other phases are planned when these engines run."""


def deployment(facts: FleetFacts, batch: Batch = ALL_AT_ONCE) -> Plan:
    planner = StorePlanner(facts, batch)
    return make_plan_of(PHASES_WHILE_STORE_IS_DOWN if planner.silent else PHASES, planner)
