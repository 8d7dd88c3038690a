"""An in-memory model of hosts that migrate from a store to a swarm, against which plans are tested.

A restarted engine has the networks of its store, or none. An engine in a swarm has the swarm's networks. A
container runs only while all its networks exist, and is attached by network id.
"""

from __future__ import annotations

import copy
from dataclasses import dataclass, field, replace

from overweave.backends.swarm.steps.nodes import ChangeRole
from overweave.core.model import ANCHOR_LABEL, SPEC_LABEL
from overweave.operations.migrate.turn import MigrationState
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.docker.docker_unit import DROP_IN
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.installed.boot_unit import BootUnit
from overweave.remote.facts.swarm.migration import (
    ConnectedContainer,
    IpamPool,
    MigrationFacts,
    NetworkConnection,
    StoreOverlay,
    _parse_migration_record,
)
from overweave.remote.facts.swarm.nodes import SwarmMembership
from overweave.remote.facts.system.before import MIGRATION_FILE
from overweave.remote.steps import (
    AwaitLeader,
    CreateNetwork,
    InitSwarm,
    InstallUnit,
    JoinSwarm,
    LeaveSwarm,
    PassGate,
    RemoveContainer,
    RemoveFile,
    RemoveNode,
    RestartEngine,
    RewireContainer,
    RunContainer,
    StartContainers,
    StopContainers,
    WriteFile,
    WriteSecret,
)

from .site import inventory_of

STORE_NETWORKS = {
    "overweave": StoreOverlay("id of overweave", "overweave", "overlay", (IpamPool("10.211.0.0/16"),)),
    "shop": StoreOverlay(
        "id of shop",
        "shop",
        "overlay",
        (IpamPool("10.77.0.0/24", "10.77.0.254", "10.77.0.128/25", ("10.77.0.9",)),),
        labels={"team": "a\nb"},
        internal=True,
    ),
}


@dataclass
class MigratingHost:
    """The state of one host during a migration.

    ``flags`` says whether the running engine has cluster flags. ``containers`` maps users' containers to
    running, mode and attachments (id and settings, by network). ``ours`` maps Overweave's containers to
    running, network name, network id and labels.
    """

    drop_in: str
    boot: dict
    flags: bool = True
    running: bool = True
    member: SwarmMembership = field(default_factory=SwarmMembership)
    containers: dict = field(default_factory=dict)
    ours: dict = field(default_factory=dict)
    note: str = ""


class MigratingFleet:
    """The hosts of a deployed site, with users' ``containers``: host -> name -> (mode, settings by
    network)."""

    def __init__(self, deployed, containers):
        self.fleet, self.base = deployed.fleet, deployed.facts()
        self.swarm = {}
        self.hosts = {}
        for name, host in self.base.hosts.items():
            users = {
                container: [
                    True,
                    mode,
                    {n: [STORE_NETWORKS[n].id, settings] for n, settings in seats.items()},
                ]
                for container, (mode, seats) in containers.get(name, {}).items()
            }
            anchors = {
                c.name: [True, "overweave", STORE_NETWORKS["overweave"].id, c.labels]
                for c in host.engine.containers
                if ANCHOR_LABEL in c.labels
            }
            self.hosts[name] = MigratingHost(
                host.unit.drop_in, dict(host.boot.files), containers=users, ours=anchors
            )

    def known(self, machine):
        """Return the ids of the networks that an engine knows, by name."""
        if machine.flags:
            return {name: overlay.id for name, overlay in STORE_NETWORKS.items()}
        return self.swarm if machine.member.there else {}

    def site(self):
        hosts = {name: self._facts(name, machine) for name, machine in self.hosts.items()}
        facts = replace(self.base, fleet=self.fleet, hosts=hosts)
        return MigrationState(facts, {n: self._seen(i) for n, i in self.hosts.items()})

    def _facts(self, name, machine):
        base = self.base.hosts[name]
        users = tuple(Container(c, "redis", running, {}) for c, (running, *_) in machine.containers.items())
        ours = tuple(
            Container(c, "busybox", running, labels) for c, (running, _, _, labels) in machine.ours.items()
        )
        store = tuple(c for c in base.engine.containers if c.name == "consul")
        attachments = tuple(
            Attachment(c, running, 0, id_, network, "e", "", "")
            for c, (running, network, id_, _) in machine.ours.items()
        )
        scope = "global" if machine.flags else "swarm"
        networks = tuple(
            replace(base.engine.networks[0], id=id_, name=n, driver="overlay", scope=scope)
            for n, id_ in self.known(machine).items()
        )
        engine = replace(
            base.engine,
            running=machine.running,
            containers=(*users, *ours, *store),
            attachments=attachments,
            networks=networks,
            member=machine.member,
        )
        arguments = base.unit.arguments if machine.flags else ("/usr/sbin/dockerd",)
        unit = replace(base.unit, drop_in=machine.drop_in, arguments=arguments)
        boot = BootUnit(machine.boot, True, False)
        return replace(base, engine=engine, unit=unit, boot=boot, moving=bool(machine.note))

    def _seen(self, machine):
        containers = {
            name: ConnectedContainer(
                name, running, mode, seats={n: NetworkConnection(*seat) for n, seat in seats.items()}
            )
            for name, (running, mode, seats) in machine.containers.items()
        }
        return MigrationFacts(
            _parse_migration_record(machine.note, ""),
            tuple(STORE_NETWORKS.values()) if machine.flags else (),
            containers,
        )

    def carry_out(self, steps):
        for step in steps:
            self._do(step, self.hosts.get(step.host))

    def _start(self, machine, name):
        _, mode, seats = machine.containers[name]
        beside = mode.removeprefix("container:")
        assert beside == mode or machine.containers[beside][0], f"{beside} does not run"
        known = self.known(machine)
        for network, seat in seats.items():
            assert seat[0] in ("", known.get(network)), f"{name}: network {network} {seat[0]} not found"
            seat[0] = known[network]
        machine.containers[name][0] = True

    def _do(self, step, machine):
        match step:
            case WriteSecret(path=path):
                assert (path, machine.note) == (MIGRATION_FILE, "")
                machine.note = step.content.reveal()
            case RemoveFile(path=path) if path == MIGRATION_FILE:
                machine.note = ""
            case RemoveFile():
                assert step.path == DROP_IN
                machine.drop_in = ""
            case WriteFile():
                assert step.path == DROP_IN
                machine.drop_in = step.content
            case InstallUnit():
                machine.boot = dict(step.files)
            case StopContainers():
                for name in step.names:
                    machine.containers[name][0] = False
            case StartContainers():
                for name in step.names:
                    self._start(machine, name)
            case RemoveContainer():
                # What is gone already is no error.
                machine.ours.pop(step.name, None)
            case RunContainer():
                assert step.replace == (step.name in machine.ours)
                network = step.spec["HostConfig"]["NetworkMode"]
                id_ = self.known(machine)[network]
                machine.ours[step.name] = [True, network, id_, step.spec["Labels"]]
            case RestartEngine():
                assert not any(running for running, *_ in machine.containers.values()), (
                    "users' containers stop before"
                )
                machine.flags, machine.running = "--cluster-store" in machine.drop_in, True
                assert not (machine.flags and machine.member.there), "a cluster store forbids swarm mode"
            case RewireContainer():
                running, _, attachments = machine.containers[step.container]
                assert not running
                for network in step.leave:
                    del attachments[network]
                for network, settings in step.join.items():
                    assert network not in attachments
                    attachments[network] = [self.known(machine)[network], dict(settings)]
            case InitSwarm() | JoinSwarm():
                assert not machine.flags, "a cluster store forbids swarm mode"
                first = isinstance(step, InitSwarm)
                assert first == (not any(other.member.there for other in self.hosts.values()))
                assert first or self.hosts[step.via].member.manager
                manager = first or step.manager
                machine.member = SwarmMembership("active", f"n-{step.host}", step.address, manager)
            case CreateNetwork():
                assert machine.member.manager
                assert step.name not in self.swarm
                self.swarm = self.swarm | {step.name: f"swarm's {step.name}"}
            case ChangeRole():
                assert machine.member.manager
                other = self.hosts[step.name]
                other.member = replace(other.member, manager=step.manager)
            case LeaveSwarm():
                machine.member = SwarmMembership()
                if not any(other.member.there for other in self.hosts.values()):
                    self.swarm = {}
            case RemoveNode():
                assert machine.member.manager
            case AwaitLeader() | PassGate():
                pass
            case _:
                raise AssertionError(f"nobody here knows {step!r}")

    def state(self):
        """Return a copy of every host's state, for comparison."""
        return copy.deepcopy({name: vars(machine) for name, machine in self.hosts.items()})


def is_address_holder(labels):
    return SPEC_LABEL in labels and ANCHOR_LABEL not in labels


def make_store_inventory(**more):
    """Return an inventory of three hosts, one of which runs the store."""
    return inventory_of(3, store={"image": "consul:1.8.7", "servers": 1}, **more)
