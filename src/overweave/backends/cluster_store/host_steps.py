"""What a deployment does on one host of a cluster store, by phase. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from overweave.core.command import Secret
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.network.engines.images import provide_images
from overweave.network.planning.network import remove_left_over_probes
from overweave.network.planning.planner import Planner
from overweave.network.units import address_unit, boot_unit
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import AwaitLeader, RecordBefore, Step

from . import backup_timer
from . import host as cluster_host
from .batches import order_engine_and_store_steps
from .facts.cluster import ClusterFacts
from .host_facts import StoreHost
from .lost_records import has_lost_networks
from .steps.consul_servers import AwaitAgent
from .steps.etcd_servers import MoveMember
from .steps.store_program import MoveStore
from .stores import consul


@frozen
class StoreDeployContext(Planner):
    """The input for planning a Consul or etcd deployment: the hosts' state, and conclusions such as whether
    the store is new or must keep its quorum."""

    @property
    def peers(self) -> dict[str, str]:
        """The address that each host's engine will advertise."""
        return {name: advertise.address for name, advertise in self.advertise.items()}

    def render_config(self, name: str) -> str:
        """Return the text of the store's configuration file for the named host."""
        return cluster_host.render_store_config(self.facts, self.advertise, name)

    @cached_property
    def store_is_new(self) -> bool:
        """Whether there is no store yet, or the store has lost its networks."""
        hosts = [self.facts.hosts[name] for name in self.fleet.servers]
        return has_lost_networks(self.facts) or (
            bool(hosts) and all(cluster_host.has_no_store(host) for host in hosts)
        )

    @property
    def must_keep_quorum(self) -> bool:
        """Whether the store has several servers and is live, so that only a minority of them may stop at
        once.

        It is False while the store's access control is not set up yet. All servers must then restart
        together, because those with the new gossip key would not find those without it.
        """
        store = self.facts.part(ClusterFacts).led_store
        return len(self.fleet.servers) > 1 and store is not None and store.admits

    @property
    def servers_stopping_together(self) -> tuple[str, ...]:
        """The hosts whose store servers may restart at the same time: all of them, or none if the store must
        keep its quorum."""
        return () if self.must_keep_quorum else self.fleet.servers


@frozen
class HostSteps:
    """One host's deployment steps, with a field for each phase. A phase ends on all hosts before the next
    begins."""

    configuration: Sequence[Step]
    """The files, and also the store and the engine if both may stop at once."""
    leader: Sequence[Step] = ()
    """The wait until the store answers."""
    late_engine: Sequence[Step] = ()
    """The engine of a server's host, if it starts only when the store answers."""
    engine: Sequence[Step] = ()
    """The engine, in its batch; also its server if the store keeps its quorum."""


def sort_into_phases(
    context: StoreDeployContext,
    name: str,
    files: list[Step],
    restart: list[Step],
    run: list[Step],
    wait: list[Step],
) -> HostSteps:
    """Sort one host's steps into the phases in which they can run: its ``files``, the ``restart`` of its
    engine, and those that ``run`` its store and ``wait`` for it. Add its images and units."""
    fleet, host = context.fleet, context.facts.hosts[name]
    if name in fleet.servers:
        run, wait = _add_server_steps(context, name, run, wait, engine_restarts=bool(restart))
    units = _plan_boot_and_backup_units(context, name)
    # The boot unit starts with the engine, and takes a second of a processor to find that it has no overlay.
    if not restart or host.uses_store or not host.running:
        files, units = [*files, *units], []
    uploads = [step for step in provide_images(fleet, host) if not step.pulls]
    if not fleet.store.runs_as_container:
        if context.must_keep_quorum:
            return HostSteps(_insert_image_uploads(uploads, files), engine=[*run, *wait, *restart, *units])
        return HostSteps(
            [*_insert_image_uploads(uploads, files), *run], leader=wait, engine=[*restart, *units]
        )
    if name not in context.servers_stopping_together:
        # A server that restarts does not count for the quorum until it has found the leader.
        return HostSteps(
            _insert_image_uploads(uploads, files),
            engine=[*order_engine_and_store_steps(host, restart, run), *units, *wait],
        )
    if not host.running:
        return HostSteps([*files, *restart])
    # The probe's image is uploaded while the store elects its leader.
    store_uploads = [step for step in uploads if step.image == fleet.store.image]
    other_uploads = [step for step in uploads if step not in store_uploads]
    files = _insert_image_uploads(store_uploads, files)
    if (store_uploads or run) and restart and _needs_leader_to_start(fleet, host):
        return HostSteps([*files, *run, *other_uploads], leader=wait, late_engine=[*restart, *units])
    return HostSteps([*files, *restart, *run, *other_uploads, *units], leader=wait)


def _insert_image_uploads(uploads: Sequence[Step], files: Sequence[Step]) -> list[Step]:
    """Put the image uploads before the file steps, so that files are written during the upload. The record of
    the host's original state stays before both."""
    after_record = next(
        (position for position, step in enumerate(files, 1) if isinstance(step, RecordBefore)), 0
    )
    return [*files[:after_record], *uploads, *files[after_record:]]


def _plan_boot_and_backup_units(context: StoreDeployContext, name: str) -> list[Step]:
    """Return the steps that install a host's systemd units for starting containers after a reboot, and for
    backing up the store."""
    host = context.facts.hosts[name]
    return [
        *boot_unit.plan_boot_unit_install(name, host.boot, context.advertise[name].address, context.peers),
        *backup_timer.plan_backup_timer(context.fleet, name, host.part(StoreHost).backup),
    ]


def add_other_files(
    context: StoreDeployContext,
    name: str,
    certificate: Secret | None,
    engine_files: list[Step],
    restart: list[Step],
) -> tuple[list[Step], list[Step]]:
    """Add the store's settings and the credentials to the steps for a host's docker.service. Return the steps
    for all files, and those of the ``restart``."""
    fleet, facts, host = context.fleet, context.facts, context.facts.hosts[name]
    files = [
        *remove_left_over_probes(host),
        *engine_files,
        *address_unit.plan_unit_update(fleet.host(name), host.address_unit),
        *(
            cluster_host.plan_store_config_write(host, context.render_config(name))
            if name in fleet.agents
            else ()
        ),
        *cluster_host.plan_credential_writes(facts, host, certificate),
    ]
    write_certificate = cluster_host.plan_certificate_write(fleet, host, certificate)
    if (
        restart
        and host.part(StoreHost).credentials.certificate
        and consul.TLS in host.part(StoreHost).credentials.files
    ):
        # The engine trusts what it read at its start, and would reject its agent's new certificate until it
        # restarts.
        return files, [*write_certificate, *restart]
    return [*files, *write_certificate], restart


def _add_server_steps(
    context: StoreDeployContext, name: str, run: list[Step], wait: list[Step], *, engine_restarts: bool
) -> tuple[list[Step], list[Step]]:
    """Return ``run`` and ``wait`` with what a server needs beside them: a new address, and its quorum."""
    fleet, facts = context.fleet, context.facts
    address = context.peers[name]
    cluster = facts.part(ClusterFacts)
    if cluster.store and cluster.store.members.get(name, address) != address:
        via = next((server for server in fleet.servers if server != name), name)
        run = [MoveMember(name, "the other servers still use its old address", via, address), *run]
    if context.must_keep_quorum and (run or engine_restarts):
        return run, _plan_quorum_wait(context, name, run) or wait
    if engine_restarts and not wait and fleet.store.runs_as_container and context.store_is_new:
        return run, [AwaitLeader(name, f"{fleet.store.title} restarts with its engine")]
    return run, wait


def _plan_quorum_wait(context: StoreDeployContext, name: str, store_steps: Sequence[Step]) -> list[Step]:
    """Return the step, if needed, that waits until this host's store server has rejoined the quorum, so that
    the next may stop. The server restarts through ``store_steps``, or with its Docker engine."""
    fleet, facts = context.fleet, context.facts
    others = tuple(server for server in fleet.servers if server != name)
    servers_now = tuple(
        n for n in fleet.servers if consul.is_server(facts.hosts[n].part(StoreHost).store_config)
    )
    why = "the next server stops only when this one has caught up"
    if any(isinstance(step, MoveStore) for step in store_steps):
        return [AwaitAgent(name, why, others, votes=True)]
    if fleet.store.is_etcd:
        # It answers only when it has everything that the quorum has.
        return [AwaitLeader(name, why)]
    if store_steps and name not in servers_now:
        # If the leader is lost before the others can vote, the store is lost.
        return [AwaitAgent(name, "a server that does not vote is of no use", servers_now, votes=True)]
    if fleet.store.runs_as_container:
        # A server that was away for 10 s can't vote for the next 10 s (Consul's autopilot). In a drill, only
        # two voters were left, and one of them was stopped.
        return [AwaitAgent(name, why, tuple(n for n in others if n in servers_now), votes=True)]
    return []


def _needs_leader_to_start(fleet: Fleet, host: HostFacts) -> bool:
    """Return whether the host's Docker would hang at startup until the store answers.

    That happens if it may have overlay containers to restore, or if it is given several etcd servers that
    don't run yet (46 s, measured).
    """
    waits_for_store = host.uses_store and cluster_host.has_non_store_containers(host)
    return waits_for_store or (fleet.store.is_etcd and len(fleet.servers) > 1)
