"""Plans the steps that give hosts the networks of an inventory, or remove them, and the refusals. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from overweave.core.declared_networks import (
    COMPOSE_LABEL,
    DECLARED_NETWORK_LABEL,
    EXTERNAL_LABEL,
    WantedAttachment,
    WantedNetwork,
)
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.fleet.interface.lookup import backend_of
from overweave.network.planning import anchor, pins
from overweave.network.planning.network import remove_left_over_probes
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.declared_networks import CONNECTED_FILE, render_connected_record
from overweave.remote.steps import Plan, RemoveFile, Stage, Step, WriteFile, make_plan

from . import anchors, shim
from .connections import UNLISTED_REASON, ConnectionChanges, plan_connection_changes
from .network_changes import NetworkChanges, NetworkDrift
from .selection import LISTED_ONLY, NetworkSelection
from .subnets import assign_subnets, refuse_taken_subnets


@frozen
class Reconciliation:
    """The plan that makes the hosts' networks match the inventory.

    - ``drift``: the differences found between existing networks and the inventory.
    - ``refused``: the errors that prevent the plan from running.
    - ``waiting``: the containers that the inventory lists but that don't exist yet.
    - ``harmed``: the hosts whose engines need a restart afterwards, since they leave an overlay.
    - ``notes``: what the user should know about Compose projects' networks.
    - ``reconfigured``: the hosts whose agents need new settings.
    """

    plan: Plan
    drift: tuple[NetworkDrift, ...] = ()
    refused: tuple[Refused, ...] = ()
    waiting: tuple[WantedAttachment, ...] = ()
    harmed: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    reconfigured: tuple[str, ...] = ()


def reconcile_networks(
    facts: FleetFacts,
    on_hosts: Mapping[str, HostNetworks],
    *,
    replace_networks: bool = False,
    selection: NetworkSelection = LISTED_ONLY,
) -> Reconciliation:
    """Plan the steps that give hosts the networks of an inventory. Whatever already matches is left alone.

    ``replace_networks`` allows recreating Overweave's networks whose settings differ.
    """
    wanted = {n.name: replace(n, shrinks=replace_networks) for n in facts.fleet.networks or ()}
    spanning = [network for network in wanted.values() if network.is_fleet_wide]
    per_host = backend_of(facts.fleet).plan_per_host_networks(facts, spanning, ahead=selection.ahead)
    if per_host and per_host.refused:
        return Reconciliation(Plan(), refused=per_host.refused)
    if selection.ahead and not all(host.running for host in facts.hosts.values()):
        # The deployment starts or installs these engines, and only then do their networks show.
        return Reconciliation(Plan())
    networks = NetworkChanges(facts, on_hosts, per_host, ahead=selection.ahead)
    why = "it is no longer wanted" if selection.removed else UNLISTED_REASON
    reconciliation = plan_wanted_networks(
        wanted, networks, why=why, replace_networks=replace_networks, listed=selection.listed
    )
    refused = (
        *reconciliation.refused,
        *anchors.refuse_unnamed_hosts(reconciliation.plan, facts, on_hosts),
        *refuse_taken_subnets(reconciliation.plan, facts),
    )
    return replace(reconciliation, plan=assign_subnets(reconciliation.plan, facts), refused=refused)


def plan_wanted_networks(
    wanted: Mapping[str, WantedNetwork],
    networks: NetworkChanges,
    *,
    why: str,
    replace_networks: bool = False,
    listed: bool = True,
) -> Reconciliation:
    """Plan the changes that give the hosts the ``wanted`` networks, with their container connections and
    host-side macvlan or ipvlan interfaces.

    ``why`` is the reason shown for removing what is not wanted. ``replace_networks`` allows recreating
    networks whose settings differ. Without ``listed``, all that was made for the inventory stays.
    """
    facts, on_hosts = networks.facts, networks.on_hosts
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    if unavailable := tuple(
        filter(None, (_refuse_unavailable_engine(host, on_hosts[host.name]) for host in hosts))
    ):
        return Reconciliation(Plan(), refused=unavailable)
    if not listed:
        existing = (fact for _, fact in networks.iter_existing_networks())
        networks.untouched |= {
            fact.name
            for fact in existing
            if not (
                (fact.spans_hosts and fact.scope == "local")
                or {COMPOSE_LABEL, EXTERNAL_LABEL} & fact.labels.keys()
            )
        } - wanted.keys()
        hosts = []
    for network in wanted.values():
        networks.add_listed(network, replace=replace_networks)
    networks.remove_unlisted(wanted, why)
    connections = [
        plan_connection_changes(
            host, on_hosts[host.name], wanted.values(), leaving=networks.disconnect, why=why
        )
        for host in hosts
    ]
    refused = [*networks.refused, *(refusal for changes in connections for refusal in changes.refused)]
    # A swarm keeps a network for its services, and for hosts that are off.
    for step in networks.remove.values():
        refused += backend_of(facts.fleet).network_users(facts, step.name)
    waiting = tuple(joining for changes in connections for joining in changes.waiting)
    plan = _assemble_stages(wanted, networks, hosts, connections, why)
    return Reconciliation(
        plan,
        tuple(networks.drift),
        tuple(refused),
        waiting,
        anchors.list_hosts_needing_restart(networks),
        reconfigured=tuple(step.host for step in networks.per_host.steps) if networks.per_host else (),
    )


def _refuse_unavailable_engine(host: HostFacts, host_networks: HostNetworks) -> Refused | None:
    """Return an error if the host's Docker is missing, down, or did not list its networks and containers, or
    else None."""
    engine = host.engine
    if not isinstance(engine, Engine):
        return Refused(engine.why, host=host.name, hint="install Docker there")
    if not engine.running:
        message = f"its engine is down: {engine.reason}"
        return Refused(message, host=host.name, hint="`systemctl start docker` there")
    if host_networks.networks is None or host_networks.containers is None:
        return Refused(
            "; ".join(host_networks.problems), host=host.name, hint="`overweave status` shows the engines"
        )
    return None


def _assemble_stages(
    wanted: Mapping[str, WantedNetwork],
    networks: NetworkChanges,
    hosts: list[HostFacts],
    connections: list[ConnectionChanges],
    why: str,
) -> Plan:
    """Arrange the changes in a plan: first the removals, then the additions. If an addition fails, all
    additions are undone. ``hosts`` are those whose ``connections`` and shims are to be updated."""
    facts = networks.facts
    disconnect = (*networks.disconnect.values(), *(s for changes in connections for s in changes.disconnect))
    connect = tuple(step for changes in connections for step in changes.connect)
    removals = (*networks.remove.values(), *networks.moved)
    changes_networks = removals or networks.create or disconnect or connect
    probes = [step for host in facts.hosts.values() for step in remove_left_over_probes(host)]
    records = [
        _plan_connection_record(host, changes) for host, changes in zip(hosts, connections, strict=True)
    ]
    # Local networks may share a parent interface, or leave their subnets to the engine.
    are_independent = all(wanted[step.name].is_fleet_wide for step in networks.create)
    # An engine may choose the very subnet that another network asks for, so that one must exist first.
    creations = sorted(networks.create, key=lambda step: not step.pools)
    are_independent &= len({bool(step.pools) for step in creations}) == 1
    return make_plan(
        Stage("left over", tuple(probes) if changes_networks else ()),
        Stage("note", tuple(step for before, _ in records for step in before), guarded=True),
        Stage("containers off networks", disconnect),
        Stage(
            "old anchors",
            tuple(anchors.plan_anchor_removal(wanted, networks, why)),
            together=bool(networks.per_host),
        ),
        Stage("old shims", tuple(s for h in hosts for s in _plan_shim_removals(h, wanted, networks, why))),
        Stage("old networks", removals, guarded=any(step.former for step in removals)),
        Stage("agents", networks.per_host.steps if networks.per_host else (), guarded=True),
        Stage("networks", tuple(creations), guarded=True, together=are_independent),
        Stage(
            "shims", tuple(s for h in hosts for s in _plan_shim_installs(h, wanted, networks)), guarded=True
        ),
        Stage("containers on networks", connect, guarded=True),
        Stage(
            "anchors",
            tuple(anchors.plan_anchor_start(wanted, networks)),
            guarded=True,
            in_turns=not networks.per_host,
            # An engine that joins two overlays at once may hang for 30 s: docs/contributing/decisions.md.
            together=bool(networks.per_host),
        ),
        Stage("note of it", tuple(step for _, after in records for step in after)),
    )


def _needs_shim(host: HostFacts, network: WantedNetwork | None) -> bool:
    """Return whether the inventory gives this host a shim: its own interface on a macvlan or ipvlan network,
    to reach its containers."""
    return network is not None and network.shim and host.name in network.hosts


def _plan_shim_installs(
    host: HostFacts, wanted: Mapping[str, WantedNetwork], networks: NetworkChanges
) -> Iterator[Step]:
    """Yield the steps that set up the host's own interfaces (shims) on macvlan and ipvlan networks, through
    which it reaches its containers."""
    created = {step.name for step in networks.create if step.host == host.name}
    for network in wanted.values():
        if _needs_shim(host, network):
            yield from shim.plan_shim_install(network, host, recreated=network.name in created)


def _plan_shim_removals(
    host: HostFacts, wanted: Mapping[str, WantedNetwork], networks: NetworkChanges, why: str
) -> list[Step]:
    """Plan removing the host's own interfaces (shims) on macvlan and ipvlan networks where they are no longer
    wanted.

    A shim is also removed with its network, even if both are created again.
    """
    removed = {step.name for step in networks.remove.values() if step.host == host.name}
    return [
        shim.plan_shim_removal(name, host.name, "its network is recreated" if kept else why)
        for name in host.notes.shims
        if not (kept := _needs_shim(host, wanted.get(name))) or name in removed
    ]


def _plan_connection_record(host: HostFacts, connections: ConnectionChanges) -> tuple[list[Step], list[Step]]:
    """Plan updating the host's file that lists which containers Overweave connected. Return the steps to run
    before the changes, and those to run after.

    In between, the file has both the old and the new connections, so that an interrupted run forgets none.
    """
    old, new = host.notes.connected, connections.ours
    both = {network: {**old.get(network, {}), **new.get(network, {})} for network in {*old, *new}}
    return _plan_record_write(host.name, host.notes.text, render_connected_record(both)), _plan_record_write(
        host.name, render_connected_record(both), render_connected_record(new)
    )


def _plan_record_write(host: str, previous: str, content: str) -> list[Step]:
    """Plan writing the host's file of containers that Overweave connected, or deleting it if ``content`` is
    empty. There is no step if it is unchanged."""
    if content == previous:
        return []
    if not content:
        return [
            RemoveFile(host, "no listed container is connected any more", CONNECTED_FILE, with_folder=True)
        ]
    why = "a later run has to know which containers to disconnect"
    return [WriteFile(host, why, CONNECTED_FILE, content, previous)]


def plan_declared_removal(
    facts: FleetFacts, on_hosts: Mapping[str, HostNetworks], *, why: str = UNLISTED_REASON
) -> Reconciliation:
    """Plan removing everything that Overweave created for the inventory's ``networks`` section, as if that
    section were empty. ``why`` is the reason that the plan shows."""
    return plan_wanted_networks({}, NetworkChanges(facts, on_hosts), why=why)


def plan_departing_host_cleanup(facts: FleetFacts, host_networks: HostNetworks, why: str) -> Reconciliation:
    """Plan removing the inventory's host-local networks from a host that leaves the fleet. Overlays stay,
    with their containers on that host."""
    name = host_networks.host
    single_host_fleet = replace(facts.fleet, hosts=(facts.fleet.host(name),))
    local = tuple(
        network
        for network in host_networks.networks or ()
        if network.fact.scope == "local" and not network.fact.spans_hosts
    )
    local_keys = {key for network in local for key in (network.fact.id, network.fact.name)}
    if host_networks.networks is not None and host_networks.containers is not None:
        containers = tuple(
            replace(c, endpoints=tuple(e for e in c.endpoints if (e.network_id or e.network) in local_keys))
            for c in host_networks.containers
        )
        host_networks = replace(host_networks, networks=local, containers=containers)
    # The host's departure removes all of its anchors.
    single_host_facts = strip_listed_networks(
        replace(facts, hosts={name: facts.hosts[name]}, fleet=single_host_fleet)
    )
    return plan_declared_removal(single_host_facts, {name: host_networks}, why=why)


def has_declared_networks(host: HostFacts) -> bool:
    """Return whether a host has any network, helper container, interface or record that Overweave created
    for an inventory's ``networks`` section."""
    artifacts = host.notes.text or host.notes.shims or anchor.find_listed_network_anchors(host)
    return bool(artifacts) or any(DECLARED_NETWORK_LABEL in n.labels for n in host.networks)


def strip_listed_networks(facts: FleetFacts) -> FleetFacts:
    """Return the hosts' state as it will be once the networks from the inventory's list, and Overweave's idle
    anchor containers on them, are removed."""

    def strip_host(host: HostFacts) -> HostFacts:
        """Return one host's state without the inventory's networks and Overweave's idle containers on
        them."""
        if not isinstance(host.engine, Engine):
            return host
        unlisted_networks = tuple(n for n in host.engine.networks if DECLARED_NETWORK_LABEL not in n.labels)
        listed = [n.name for n in host.engine.networks if DECLARED_NETWORK_LABEL in n.labels]
        idle = (*anchor.find_listed_network_anchors(host), *pins.find_holders(host, listed))
        containers = tuple(c for c in host.containers if c not in idle)
        return replace(host, engine=replace(host.engine, networks=unlisted_networks, containers=containers))

    return replace(facts, hosts={name: strip_host(host) for name, host in facts.hosts.items()})
