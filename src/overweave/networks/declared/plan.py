"""Plans the steps that give hosts the networks of an inventory, or remove them, and the refusals. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from overweave.core.declared_networks import LABEL, Joining, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.overlay import anchor
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.network import remove_left_over_probes
from overweave.remote.facts.declared_networks import CONNECTED, note
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import Plan, RemoveFile, Stage, Step, WriteFile, make_plan

from . import anchors, shim
from .connections import UNLISTED, ConnectionChanges, change_connections
from .network_changes import Drift, NetworkChanges
from .subnets import placed


@frozen
class Reconciliation:
    """``refused`` is what prevents the plan. ``waiting`` are listed containers that don't exist yet.
    ``harmed`` are the hosts whose engines need a restart afterwards, since they leave an overlay."""

    plan: Plan
    drift: tuple[Drift, ...] = ()
    refused: tuple[Refused, ...] = ()
    waiting: tuple[Joining, ...] = ()
    harmed: tuple[str, ...] = ()


def reconcile(
    facts: FleetFacts, on_hosts: Mapping[str, HostNetworks], *, replace_networks: bool = False
) -> Reconciliation:
    """The steps that give hosts the networks of an inventory. What is already right stays."""
    wanted = {network.name: network for network in facts.fleet.networks or ()}
    decided = plan_for(wanted, facts, on_hosts, why=UNLISTED, replace_networks=replace_networks)
    refused = (*decided.refused, *anchors.refuse_unnamed_hosts(decided.plan, facts, on_hosts))
    return replace(decided, plan=placed(decided.plan, facts), refused=refused)


def plan_for(
    wanted: Mapping[str, WantedNetwork],
    facts: FleetFacts,
    on_hosts: Mapping[str, HostNetworks],
    *,
    why: str,
    replace_networks: bool = False,
) -> Reconciliation:
    """The changes of networks, containers, shims and records. ``why`` is the reason for removing what is not
    ``wanted``."""
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    if silent := tuple(filter(None, (_refuse_silent(host, on_hosts[host.name]) for host in hosts))):
        return Reconciliation(Plan(), refused=silent)
    networks = NetworkChanges(facts, on_hosts)
    for network in wanted.values():
        networks.add_listed(network, replace=replace_networks)
    networks.remove_unlisted(wanted, why)
    connections = [
        change_connections(host, on_hosts[host.name], wanted.values(), leaving=networks.disconnect, why=why)
        for host in hosts
    ]
    refused = [*networks.refused, *(refusal for changes in connections for refusal in changes.refused)]
    # A swarm keeps a network for its services, and for hosts that are off.
    for step in networks.remove.values():
        refused += backend_of(facts.fleet).network_users(facts, step.name)
    waiting = tuple(joining for changes in connections for joining in changes.waiting)
    plan = _plan(wanted, networks, connections, why)
    return Reconciliation(plan, tuple(networks.drift), tuple(refused), waiting, anchors.harmed(networks))


def _refuse_silent(host: HostFacts, answer: HostNetworks) -> Refused | None:
    engine = host.engine
    if not isinstance(engine, Engine):
        return Refused(engine.why, host=host.name, hint="install Docker there")
    if not engine.running:
        seen = f"its engine is down: {engine.reason}"
        return Refused(seen, host=host.name, hint="`systemctl start docker` there")
    if answer.networks is None or answer.containers is None:
        return Refused("; ".join(answer.problems), host=host.name, hint="`fab status` shows the engines")
    return None


def _plan(
    wanted: Mapping[str, WantedNetwork],
    networks: NetworkChanges,
    connections: list[ConnectionChanges],
    why: str,
) -> Plan:
    """First the removals, then the additions. If an addition fails, all of them are undone."""
    facts = networks.facts
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    disconnect = (*networks.disconnect.values(), *(s for changes in connections for s in changes.disconnect))
    connect = tuple(step for changes in connections for step in changes.connect)
    changes_networks = networks.remove or networks.create or disconnect or connect
    probes = [step for host in facts.hosts.values() for step in remove_left_over_probes(host)]
    records = [_record(host, changes) for host, changes in zip(hosts, connections, strict=True)]
    return make_plan(
        Stage("left over", tuple(probes) if changes_networks else ()),
        Stage("note", tuple(step for before, _ in records for step in before), guarded=True),
        Stage("containers off networks", disconnect),
        Stage("old anchors", tuple(anchors.remove(wanted, networks, why))),
        Stage("old shims", tuple(s for h in hosts for s in _remove_shims(h, wanted, networks, why))),
        Stage("old networks", tuple(networks.remove.values())),
        Stage("networks", tuple(networks.create), guarded=True),
        Stage("shims", tuple(s for h in hosts for s in _install_shims(h, wanted, networks)), guarded=True),
        Stage("containers on networks", connect, guarded=True),
        Stage("anchors", tuple(anchors.run(wanted, networks)), guarded=True, in_turns=True),
        Stage("note of it", tuple(step for _, after in records for step in after)),
    )


def _has_shim(host: HostFacts, network: WantedNetwork | None) -> bool:
    return network is not None and network.shim and host.name in network.hosts


def _install_shims(
    host: HostFacts, wanted: Mapping[str, WantedNetwork], networks: NetworkChanges
) -> Iterator[Step]:
    created = {step.name for step in networks.create if step.host == host.name}
    for network in wanted.values():
        if _has_shim(host, network):
            yield from shim.install(network, host, recreated=network.name in created)


def _remove_shims(
    host: HostFacts, wanted: Mapping[str, WantedNetwork], networks: NetworkChanges, why: str
) -> list[Step]:
    """A shim is removed with its network, even if both are created again."""
    removed = {step.name for step in networks.remove.values() if step.host == host.name}
    return [
        shim.remove(name, host.name, "its network is recreated" if kept else why)
        for name in host.notes.shims
        if not (kept := _has_shim(host, wanted.get(name))) or name in removed
    ]


def _record(host: HostFacts, connections: ConnectionChanges) -> tuple[list[Step], list[Step]]:
    """What is recorded before the changes and after them. In between, the file has the old and the new
    connections, so that a run that is interrupted forgets none."""
    old, new = host.notes.connected, connections.ours
    both = {network: {**old.get(network, {}), **new.get(network, {})} for network in {*old, *new}}
    return _write(host.name, host.notes.text, note(both)), _write(host.name, note(both), note(new))


def _write(host: str, previous: str, content: str) -> list[Step]:
    if content == previous:
        return []
    if not content:
        return [RemoveFile(host, "no listed container is connected any more", CONNECTED, with_folder=True)]
    why = "a later run has to know which containers to disconnect"
    return [WriteFile(host, why, CONNECTED, content, previous)]


def removal(
    facts: FleetFacts, on_hosts: Mapping[str, HostNetworks], *, why: str = UNLISTED
) -> Reconciliation:
    """Remove everything that was ever made for an inventory's networks, whatever it lists now."""
    return plan_for({}, facts, on_hosts, why=why)


def departing(facts: FleetFacts, answer: HostNetworks, why: str) -> Reconciliation:
    """The same on one host that leaves the fleet. Overlays stay, with their containers on that host."""
    name = answer.host
    alone = replace(facts.fleet, hosts=(facts.fleet.host(name),))
    local = tuple(network for network in answer.networks or () if network.fact.scope == "local")
    own = {key for network in local for key in (network.fact.id, network.fact.name)}
    if answer.networks is not None and answer.containers is not None:
        containers = tuple(
            replace(c, endpoints=tuple(e for e in c.endpoints if (e.network_id or e.network) in own))
            for c in answer.containers
        )
        answer = replace(answer, networks=local, containers=containers)
    # The host's departure removes all of its anchors.
    of_host = without_listed(replace(facts, hosts={name: facts.hosts[name]}, fleet=alone))
    return removal(of_host, {name: answer}, why=why)


def has_declared_networks(host: HostFacts) -> bool:
    """Whether anything on a host was made because an inventory lists a network."""
    made = host.notes.text or host.notes.shims or anchor.of_listed_networks(host)
    return bool(made) or any(LABEL in n.labels for n in host.networks)


def without_listed(facts: FleetFacts) -> FleetFacts:
    """The facts as they are once the listed networks and their anchors are removed."""

    def bare(host: HostFacts) -> HostFacts:
        if not isinstance(host.engine, Engine):
            return host
        others = tuple(n for n in host.engine.networks if LABEL not in n.labels)
        leaving = anchor.of_listed_networks(host)
        containers = tuple(c for c in host.containers if c not in leaving)
        return replace(host, engine=replace(host.engine, networks=others, containers=containers))

    return replace(facts, hosts={name: bare(host) for name, host in facts.hosts.items()})
