"""Plans the steps that give hosts the networks of an inventory, and finds what prevents them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from overweave.core.declared_networks import Joining, WantedNetwork
from overweave.core.errors import Refused
from overweave.overlay.backend import backend_of
from overweave.overlay.network import remove_left_over_probes
from overweave.remote.facts.declared_networks import CONNECTED, note
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import (
    InstallUnit,
    Plan,
    RemoveFile,
    RemoveUnit,
    Stage,
    Step,
    WriteFile,
    make_plan,
)

from . import shim
from .connections import UNLISTED, ConnectionChanges, change_connections
from .network_changes import Drift, NetworkChanges, change_listed, join_changes, remove_unlisted
from .subnets import placed


@dataclass(frozen=True)
class Reconciliation:
    """``refused`` is what prevents the plan. ``waiting`` are listed containers that don't exist yet."""

    plan: Plan
    drift: tuple[Drift, ...] = ()
    refused: tuple[Refused, ...] = ()
    waiting: tuple[Joining, ...] = ()


def reconcile(
    facts: FleetFacts, on_hosts: Mapping[str, HostNetworks], *, replace_networks: bool = False
) -> Reconciliation:
    """The steps that give hosts the networks of an inventory. What is already right stays."""
    if silent := refuse_silent_engines(facts, on_hosts):
        return Reconciliation(Plan(), refused=silent)
    wanted = {network.name: network for network in facts.fleet.networks or ()}
    listed = join_changes(
        change_listed(network, facts, on_hosts, replace=replace_networks) for network in wanted.values()
    )
    unlisted = remove_unlisted(wanted, facts, on_hosts, why=UNLISTED, decided=listed.remove)
    decided = complete(wanted, join_changes([listed, unlisted]), facts, on_hosts, why=UNLISTED)
    return replace(decided, plan=placed(decided.plan, facts))


def complete(
    wanted: Mapping[str, WantedNetwork],
    networks: NetworkChanges,
    facts: FleetFacts,
    on_hosts: Mapping[str, HostNetworks],
    *,
    why: str,
) -> Reconciliation:
    """Add the changes of containers, shims and notes to those of networks. ``why`` is the reason for removing
    what is not ``wanted``."""
    connections = {
        name: change_connections(
            facts.hosts[name], on_hosts[name], wanted.values(), leaving=networks.disconnect, why=why
        )
        for name in facts.fleet.names
    }
    return Reconciliation(
        _plan(wanted, networks, connections, facts, why),
        networks.drift,
        (
            *networks.refused,
            *(refusal for changes in connections.values() for refusal in changes.refused),
            # A swarm keeps a network for its services, and for hosts that are off.
            *(
                refusal
                for step in networks.remove.values()
                for refusal in backend_of(facts.fleet).network_users(facts, step.name)
            ),
        ),
        tuple(joining for changes in connections.values() for joining in changes.waiting),
    )


def refuse_silent_engines(facts: FleetFacts, on_hosts: Mapping[str, HostNetworks]) -> tuple[Refused, ...]:
    """A refusal for each host whose networks and containers are not known."""
    refusals = (_refuse_silent(facts.hosts[name], on_hosts[name]) for name in facts.fleet.names)
    return tuple(refusal for refusal in refusals if refusal)


def _refuse_silent(host: HostFacts, host_networks: HostNetworks) -> Refused | None:
    engine = host.engine
    if not isinstance(engine, Engine):
        return Refused(engine.why, host=host.name, hint="install Docker there")
    if not engine.running:
        return Refused(
            f"its engine is down: {engine.reason}", host=host.name, hint="`systemctl start docker` there"
        )
    if host_networks.networks is None or host_networks.containers is None:
        return Refused(
            "; ".join(host_networks.problems), host=host.name, hint="`fab status` shows the engines"
        )
    return None


def _plan(
    wanted: Mapping[str, WantedNetwork],
    networks: NetworkChanges,
    connections: Mapping[str, ConnectionChanges],
    facts: FleetFacts,
    why: str,
) -> Plan:
    """First the removals, then the additions. If an addition fails, all of them are undone."""
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    disconnect = (
        *networks.disconnect.values(),
        *(step for changes in connections.values() for step in changes.disconnect),
    )
    connect = tuple(step for changes in connections.values() for step in changes.connect)
    changes_networks = networks.remove or networks.create or disconnect or connect
    probes = [step for host in facts.hosts.values() for step in remove_left_over_probes(host)]
    notes = [_note_connections(host, connections[host.name]) for host in hosts]
    return make_plan(
        Stage("left over", tuple(probes) if changes_networks else ()),
        Stage("note", tuple(step for before, _ in notes for step in before), guarded=True),
        Stage("containers off networks", disconnect),
        Stage("old shims", tuple(s for h in hosts for s in _remove_shims(h, wanted, networks, why))),
        Stage("old networks", tuple(networks.remove.values())),
        Stage("networks", networks.create, guarded=True),
        Stage("shims", tuple(s for h in hosts for s in _install_shims(h, wanted, networks)), guarded=True),
        Stage("containers on networks", connect, guarded=True),
        Stage("note of it", tuple(step for _, after in notes for step in after)),
    )


def _has_shim(host: HostFacts, network: WantedNetwork | None) -> bool:
    return network is not None and network.shim and host.name in network.hosts


def _install_shims(
    host: HostFacts, wanted: Mapping[str, WantedNetwork], networks: NetworkChanges
) -> list[InstallUnit]:
    created = {step.name for step in networks.create if step.host == host.name}
    return [
        step
        for network in wanted.values()
        if _has_shim(host, network)
        for step in shim.install(network, host, anew=network.name in created)
    ]


def _remove_shims(
    host: HostFacts, wanted: Mapping[str, WantedNetwork], networks: NetworkChanges, why: str
) -> list[RemoveUnit]:
    """A shim is removed with its network, even if both are created again."""
    removed = {step.name for step in networks.remove.values() if step.host == host.name}
    return [
        shim.remove(name, host.name, "its network is recreated" if kept else why)
        for name in host.notes.shims
        if not (kept := _has_shim(host, wanted.get(name))) or name in removed
    ]


def _note_connections(host: HostFacts, connections: ConnectionChanges) -> tuple[list[Step], list[Step]]:
    """What is noted before the changes and after them. In between, the note has the old and the new
    connections, so that a run that is broken off forgets none."""
    old, new = host.notes.connected, connections.ours
    both = {network: {**old.get(network, {}), **new.get(network, {})} for network in {*old, *new}}
    return _write_note(host.name, host.notes.text, note(both)), _write_note(host.name, note(both), note(new))


def _write_note(host: str, previous: str, content: str) -> list[Step]:
    if content == previous:
        return []
    if not content:
        return [RemoveFile(host, "no listed container is connected any more", CONNECTED, with_folder=True)]
    why = "a later run has to know which containers to disconnect"
    return [WriteFile(host, why, CONNECTED, content, previous)]
