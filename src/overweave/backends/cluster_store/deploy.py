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
from overweave.network.engines.images import provide_images
from overweave.network.engines.restarts import make_restart_step
from overweave.network.planning import anchor
from overweave.network.planning.phases import make_plan_of
from overweave.network.planning.planner import create_network, remove_old_network, run_anchors
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.gossip.islands import find_unseen_peers
from overweave.remote.steps import (
    AwaitLeader,
    JoinGossip,
    Plan,
    RestartEngine,
    Stage,
    Step,
    WriteFile,
    make_plan,
)

from . import agent_steps, batches, store_agent
from . import host as cluster_host
from .docker_service import plan_engine_configuration
from .facts.cluster import ClusterFacts
from .host_steps import HostSteps, StoreDeployContext, add_other_files, sort_into_phases
from .steps.consul_servers import AwaitAgent
from .steps.store_keys import GrantAccess
from .steps.store_program import MoveStore


def plan_host_steps(context: StoreDeployContext, name: str) -> HostSteps:
    """Plan one host: its docker.service, its other files, and the start of its Consul or etcd."""
    facts, host = context.facts, context.facts.hosts[name]
    certificate = cluster_host.issue_host_certificate(facts, host, context.advertise[name].address)
    drop_in, restart = plan_engine_configuration(
        facts, host, context.advertise, certificate, store_is_new=context.store_is_new
    )
    files, restart = add_other_files(context, name, certificate, drop_in, restart)
    run: list[Step] = []
    wait: list[Step] = []
    if name in facts.fleet.agents:
        run, wait = agent_steps.plan_store_run(facts, host, context.render_config(name))
    return sort_into_phases(context, name, files, restart, run, wait if name in facts.fleet.servers else [])


@frozen
class StorePlanner(StoreDeployContext):
    """A planner that computes each host's steps for deploying an overlay with Consul or etcd. The functions
    in `PHASES` put those steps in order."""

    batch: Batch = ALL_AT_ONCE

    @cached_property
    def hosts(self) -> list[HostSteps]:
        """The steps of each host, grouped by phase."""
        return [plan_host_steps(self, name) for name in self.fleet.names]

    @cached_property
    def configuration_steps(self) -> list[Step]:
        """The steps that write each host's files, and that start or restart the store on hosts that need no
        rolling restart."""
        return [step for host in self.hosts for step in host.configuration]

    @property
    def leader(self) -> list[Step]:
        """The steps that wait until the store has a leader."""
        return [step for host in self.hosts for step in host.leader]

    @cached_property
    def late_engine_steps(self) -> list[Step]:
        """The Docker restarts on the store's server hosts that must wait until the store answers."""
        return [step for host in self.hosts for step in host.late_engine]

    @cached_property
    def engines(self) -> list[Step]:
        """All hosts' steps for the phase that restarts the Docker engines in batches."""
        return [step for host in self.hosts for step in host.engine]

    @property
    def access(self) -> list[Step]:
        """The step, if needed, that sets up Consul's ACLs so that only the fleet's hosts may use it."""
        return plan_store_access(self.facts, is_new_store=self.store_is_new)

    @property
    def restarting_hosts(self) -> list[str]:
        """The hosts whose engines this deployment restarts."""
        steps = (*self.configuration_steps, *self.late_engine_steps, *self.engines)
        return [step.host for step in steps if isinstance(step, RestartEngine)]

    @property
    def one_server_stops(self) -> bool:
        """Whether `servers_stopping_together` is a single host. If so, the wait for a store leader follows
        that host's configuration steps, and needs no plan stage of its own."""
        return len(self.servers_stopping_together) == 1

    @property
    def store_hosts_down(self) -> list[str]:
        """The hosts that should run Consul or etcd, but can't be checked for it because Docker is down."""
        return [
            n for n in self.fleet.agents if not store_agent.can_inspect_agent(self.fleet, self.facts.hosts[n])
        ]

    @property
    def via(self) -> str:
        """The host through which the network is created or removed."""
        return self.fleet.store_host.name

    def existing_networks(self) -> dict[str, NetworkFact]:
        """Return the existing networks that have the fleet's network name, by the host that would remove
        each.

        A global network is removed once, a local one on its host.
        """
        names = dict.fromkeys((self.via, *self.fleet.names))
        networks = {name: self.facts.hosts[name].network(self.fleet.network.name) for name in names}
        return {name: n for name, n in networks.items() if n and (name == self.via or n.scope != "global")}

    @property
    def anchors_are_gone(self) -> bool:
        """Whether the idle anchor containers, which keep each host on the overlay, must be recreated because
        the network is removed or the store is new."""
        return bool(self.removals) or self.store_is_new


def start_engines_of_store(planner: StorePlanner) -> Iterator[Stage]:
    """Plan starting the stopped Docker engines that run the store, which everything else needs."""
    down_hosts = planner.store_hosts_down
    steps = tuple(
        step
        for step in (*planner.configuration_steps, *planner.engines)
        if step.host in down_hosts
        # This gate would confirm the first drop-in, which must not point at a store that never started.
        and not (isinstance(step, WriteFile) and not step.previous)
        # Nor do we know if the server starts with its engine: it may be gone.
        and not isinstance(step, AwaitAgent)
    )
    yield Stage(
        "engine of the store" if len(down_hosts) == 1 else "engines of the store", steps, guarded=True
    )
    yield Stage(
        "gate",
        tuple(batches.build_health_gates(planner.facts, planner.advertise, [down_hosts], registered=False)),
    )


def pull_images(planner: StorePlanner) -> Stage:
    """Plan pulling the images that no local archive provides."""
    fleet, facts = planner.fleet, planner.facts
    pulls = (s for name in fleet.names for s in provide_images(fleet, facts.hosts[name]) if s.pulls)
    return Stage("images from a registry", tuple(pulls))


def configure_hosts_and_start_store(planner: StorePlanner) -> Stage:
    """Plan writing all hosts' configuration files and starting the store.

    If all store servers may stop at once, this includes the Docker restarts on their hosts that need not
    wait for the store.
    """
    steps = planner.configuration_steps
    if planner.one_server_stops:
        steps = [*steps, *planner.leader, *planner.access]
    return Stage("configuration and store", tuple(steps), guarded=True)


def wait_for_leader(planner: StorePlanner) -> Stage:
    """Plan waiting until the store has elected a leader."""
    return Stage("leader", () if planner.one_server_stops else tuple(planner.leader))


def let_engines_in(planner: StorePlanner) -> Stage:
    """Plan the ACLs that let only the fleet's Consul agents and Docker engines use the store."""
    return Stage("access", () if planner.one_server_stops else tuple(planner.access))


def check_moved_stores(planner: StorePlanner) -> Iterator[Stage]:
    """Plan a health check of hosts whose store switches between container and systemd service.

    The check comes before the old form is removed.
    """
    engines = planner.engines
    moved = [s.host for s in (*planner.configuration_steps, *engines) if isinstance(s, MoveStore)]
    without_batch = [host for host in moved if host not in {step.host for step in engines}]
    if without_batch:
        yield Stage(
            "gate of the store",
            tuple(batches.build_health_gates(planner.facts, planner.advertise, [without_batch])),
        )


def restart_engines_of_servers(planner: StorePlanner) -> Sequence[Stage]:
    """Plan restarting, one by one, the store servers' engines that need a store leader to start."""
    return batches.plan_serial_server_restarts(planner.fleet, planner.late_engine_steps)


def restart_engines_in_batches(planner: StorePlanner) -> Sequence[Stage]:
    """Plan restarting the remaining Docker engines in batches, with a health check after each."""
    in_engine = planner.fleet.store.runs_as_container
    with_store = [
        host for host in planner.restarting_hosts if in_engine and host in planner.servers_stopping_together
    ]
    return batches.plan_batched_restarts(
        planner.facts, planner.advertise, planner.engines, planner.batch, already_restarted=with_store
    )


def join_gossip(planner: StorePlanner) -> Stage:
    """Plan joining all Docker engines into one gossip cluster, unless a restart does that."""
    facts, why = planner.facts, ""
    if planner.restarting_hosts:
        return Stage("gossip", ())
    if any(agent_steps.is_store_run_step(step) for step in (*planner.configuration_steps, *planner.engines)):
        why = "the store restarts"
    elif missing := find_unseen_peers(facts.views):
        why = f"{len(missing)} engines do not see all others"
    elif (silent := len(facts.fleet.hosts) - len(facts.views)) > 0:
        why = f"{silent} engines don't answer on the gossip port"
    return Stage("gossip", (JoinGossip("", why, planner.peers),) if why else ())


def restart_engines_of_old_network(planner: StorePlanner) -> Iterator[Stage]:
    """Plan restarting Docker on the hosts that were on an overlay which this plan removes.

    When a host's last container leaves an overlay, an engine thread stays stuck in the overlay's namespace
    (see the `anchor` module). The engine would then sometimes fail to reach the store while the new
    network is created.
    """
    if not planner.removals:
        return
    fleet, facts = planner.fleet, planner.facts
    restarts: dict[str, Step] = {
        name: make_restart_step(name, anchor.LEFT_OVERLAY_REASON, facts.hosts[name].engine, same=True)
        for name in fleet.names
        if anchor.find_anchors(fleet, facts.hosts[name].engine)
    }
    joined = (JoinGossip("", "engines restart", planner.peers),) if restarts else ()
    for name in fleet.servers if fleet.store.runs_as_container else ():
        if name in restarts:
            wait = AwaitLeader(name, f"{fleet.store.title} restarts with its engine")
            yield Stage("engine of the store", (restarts.pop(name), wait))
    yield Stage("engines that left the old network", tuple(restarts.values()))
    yield Stage("gossip after that", joined)


def plan_store_access(facts: FleetFacts, *, is_new_store: bool = False) -> list[Step]:
    """Return the step, if needed, that sets up Consul's ACLs so that only the fleet may use it.
    ``is_new_store`` means that earlier steps create the store."""
    cluster = facts.part(ClusterFacts)
    has_access = cluster.led_store and cluster.led_store.admits
    if cluster.credentials is None or (has_access and not is_new_store):
        return []
    return [GrantAccess(facts.fleet.store_host.name, "nobody else may use it", cluster.credentials)]


def plan_store_start(facts: FleetFacts) -> Plan:
    """Return the plan that runs the store, and leaves engines and networks as they are."""
    fleet = facts.fleet
    advertise, _ = choose_advertise_addresses(facts)
    steps: list[Step] = []
    waits: list[Step] = []
    for name in fleet.agents:
        host = facts.hosts[name]
        if not store_agent.can_inspect_agent(fleet, host):
            continue
        config = cluster_host.render_store_config(facts, advertise, name)
        run, wait = agent_steps.plan_store_run(facts, host, config)
        image_steps = [step for step in provide_images(fleet, host) if step.image == fleet.store.image]
        certificate = cluster_host.issue_host_certificate(facts, host, advertise[name].address)
        steps += [
            *cluster_host.plan_store_config_write(host, config),
            *cluster_host.plan_credential_writes(facts, host, certificate),
            *cluster_host.plan_certificate_write(fleet, host, certificate),
            *image_steps,
            *run,
        ]
        waits += wait if name in fleet.servers else []
    access = plan_store_access(facts) if steps or waits else []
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


def plan_store_deployment(facts: FleetFacts, batch: Batch = ALL_AT_ONCE) -> Plan:
    """Plan the deployment of an overlay with a cluster store. ``batch`` limits how many Docker engines
    restart at once.

    If Docker is down on hosts that need it to run the store, the plan only starts Docker there.
    """
    planner = StorePlanner(facts, batch)
    return make_plan_of(PHASES_WHILE_STORE_IS_DOWN if planner.store_hosts_down else PHASES, planner)
