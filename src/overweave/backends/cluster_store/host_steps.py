"""What a deployment does on one host of a cluster store, by phase. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay import address_unit, boot_unit
from overweave.overlay.images import provide_images
from overweave.overlay.network import remove_left_over_probes
from overweave.overlay.planner import Planner
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import AwaitAgent, AwaitLeader, MoveMember, MoveStore, RecordBefore, Step
from overweave.remote.stores import consul

from . import backup_timer
from . import host as cluster_host
from .batches import in_order
from .lost_records import networks_are_gone


@frozen
class Situation(Planner):
    """The facts of all hosts, and what follows from them for the store."""

    @property
    def peers(self) -> dict[str, str]:
        return {name: advertise.address for name, advertise in self.advertise.items()}

    def config(self, name: str) -> str:
        return cluster_host.store_config(self.facts, self.advertise, name)

    @cached_property
    def store_is_new(self) -> bool:
        """Whether there is no store yet, or the store has lost its networks."""
        hosts = [self.facts.hosts[name] for name in self.fleet.servers]
        return networks_are_gone(self.facts) or (
            bool(hosts) and all(cluster_host.has_no_store(host) for host in hosts)
        )

    @property
    def keeps_quorum(self) -> bool:
        """Whether the store has several servers and is live, so that only a minority of them may stop at
        once.

        A store without its access control restarts all servers at once: servers with the gossip key and
        servers without it would not find each other.
        """
        store = self.facts.led_store
        return len(self.fleet.servers) > 1 and store is not None and store.admits

    @property
    def stop_together(self) -> tuple[str, ...]:
        """Hosts whose servers may all stop at once."""
        return () if self.keeps_quorum else self.fleet.servers


@frozen
class HostSteps:
    """The steps of one host. Those of a field run on all hosts before those of the next field begin."""

    configuration: Sequence[Step]
    """The files, and also the store and the engine if both may stop at once."""
    leader: Sequence[Step] = ()
    """The wait until the store answers."""
    late_engine: Sequence[Step] = ()
    """The engine of a server's host, if it starts only when the store answers."""
    engine: Sequence[Step] = ()
    """The engine, in its batch; also its server if the store keeps its quorum."""


def host_steps(situation: Situation, name: str) -> HostSteps:
    fleet, host = situation.fleet, situation.facts.hosts[name]
    files, restart = _files_and_restart(situation, name)
    run, wait = _run_and_wait(situation, name, restarts=bool(restart))
    units = _units(situation, name)
    # The boot unit starts with the engine, and takes a second of a processor to find that it has no overlay.
    if not restart or host.uses_store or not host.running:
        files, units = [*files, *units], []
    uploads = [step for step in provide_images(fleet, host) if not step.pulls]
    if not fleet.store.in_engine:
        if situation.keeps_quorum:
            return HostSteps(_beside(uploads, files), engine=[*run, *wait, *restart, *units])
        return HostSteps([*_beside(uploads, files), *run], leader=wait, engine=[*restart, *units])
    if name not in situation.stop_together:
        # A server that restarts does not count for the quorum until it has found the leader.
        return HostSteps(_beside(uploads, files), engine=[*in_order(host, restart, run), *units, *wait])
    if not host.running:
        return HostSteps([*files, *restart])
    # The probe's image is uploaded while the store elects its leader.
    first = [step for step in uploads if step.image == fleet.store.image]
    last = [step for step in uploads if step not in first]
    files = _beside(first, files)
    if (first or run) and restart and _needs_leader_to_start(fleet, host):
        return HostSteps([*files, *run, *last], leader=wait, late_engine=[*restart, *units])
    return HostSteps([*files, *restart, *run, *last, *units], leader=wait)


def _beside(uploads: Sequence[Step], files: Sequence[Step]) -> list[Step]:
    """The files are written while an image goes up. The record of how the host was comes before both."""
    after_record = next((at for at, step in enumerate(files, 1) if isinstance(step, RecordBefore)), 0)
    return [*files[:after_record], *uploads, *files[after_record:]]


def _units(situation: Situation, name: str) -> list[Step]:
    host = situation.facts.hosts[name]
    return [
        *boot_unit.install(name, host.boot, situation.advertise[name].address, situation.peers),
        *backup_timer.update(situation.fleet, name, host.backup),
    ]


def _files_and_restart(situation: Situation, name: str) -> tuple[list[Step], list[Step]]:
    fleet, facts, host = situation.fleet, situation.facts, situation.facts.hosts[name]
    advertise = situation.advertise[name]
    servers = [situation.peers[server.name] for server in fleet.store_hosts]
    certificate = cluster_host.certificate(facts, host, advertise.address)
    engine_files, restart = cluster_host.configure(
        host,
        cluster_host.flags(fleet, servers, advertise),
        facts,
        advertise,
        certificate,
        store_is_new=situation.store_is_new,
    )
    files = [
        *remove_left_over_probes(host),
        *engine_files,
        *address_unit.update(fleet.host(name), host.address_unit),
        *(cluster_host.write_store_config(host, situation.config(name)) if name in fleet.agents else ()),
        *cluster_host.write_credentials(facts, host, certificate),
    ]
    write_certificate = cluster_host.write_certificate(fleet, host, certificate)
    if restart and host.credentials.certificate and consul.TLS in host.credentials.files:
        # The engine trusts what it read at its start, and would reject its agent's new certificate until it
        # restarts.
        return files, [*write_certificate, *restart]
    return [*files, *write_certificate], restart


def _run_and_wait(situation: Situation, name: str, *, restarts: bool) -> tuple[list[Step], list[Step]]:
    """The steps that run the host's part of the store, and the wait before the next phase. ``restarts``:
    whether its engine restarts."""
    fleet, facts = situation.fleet, situation.facts
    if name not in fleet.agents:
        return [], []
    run, wait = cluster_host.run_store(facts, facts.hosts[name], situation.config(name))
    if name not in fleet.servers:
        return run, []
    address = situation.peers[name]
    if facts.store and facts.store.members.get(name, address) != address:
        via = next((server for server in fleet.servers if server != name), name)
        run = [MoveMember(name, "the other servers still use its old address", via, address), *run]
    if situation.keeps_quorum and (run or restarts):
        return run, _wait_for_quorum(situation, name, run) or wait
    if restarts and not wait and fleet.store.in_engine and situation.store_is_new:
        return run, [AwaitLeader(name, f"{fleet.store.title} restarts with its engine")]
    return run, wait


def _wait_for_quorum(situation: Situation, name: str, run: Sequence[Step]) -> list[Step]:
    """The wait before the next server may stop. This one restarts, by ``run`` or with its engine."""
    fleet, facts = situation.fleet, situation.facts
    others = tuple(server for server in fleet.servers if server != name)
    servers_now = tuple(n for n in fleet.servers if consul.is_server(facts.hosts[n].store_config))
    why = "the next server stops only when this one has caught up"
    if any(isinstance(step, MoveStore) for step in run):
        return [AwaitAgent(name, why, others, votes=True)]
    if fleet.store.in_etcd:
        # It answers only when it has everything that the quorum has.
        return [AwaitLeader(name, why)]
    if run and name not in servers_now:
        # If the leader is lost before the others can vote, the store is lost.
        return [AwaitAgent(name, "a server that does not vote is of no use", servers_now, votes=True)]
    if fleet.store.in_engine:
        # A server that was away for 10 s can't vote for the next 10 s (Consul's autopilot). In a drill, only
        # two voters were left, and one of them was stopped.
        return [AwaitAgent(name, why, tuple(n for n in others if n in servers_now), votes=True)]
    return []


def _needs_leader_to_start(fleet: Fleet, host: HostFacts) -> bool:
    """Whether the engine would hang until the store answers: because of its containers on an overlay, or of
    etcd servers that don't run yet (46 s, measured)."""
    waits_for_store = host.uses_store and cluster_host.has_containers(host)
    return waits_for_store or (fleet.store.in_etcd and len(fleet.servers) > 1)
