"""Take a host out of a cluster store, phase by phase. Pure.

A host that answers is restored first. Then its traces are removed from the store and from the other hosts; of
a dead host, that is all.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field, replace
from functools import cached_property
from ipaddress import IPv4Address

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.overlay import boot_unit
from overweave.overlay.doctor.forwarding import FLOOD_MAC
from overweave.overlay.doctor.places import Places, find
from overweave.overlay.doctor.plan import plan_repair
from overweave.overlay.images import forget_deployment
from overweave.overlay.leaving import WHY, remove_own_containers, users_on_overlays
from overweave.overlay.phases import make_plan_of
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import belongs
from overweave.remote.facts.parsing import ipv4
from overweave.remote.facts.store.consul import ConsulMember, Peer
from overweave.remote.facts.store.records import NODES, Endpoint
from overweave.remote.gossip.exchange import Left
from overweave.remote.steps import (
    AnnounceLeft,
    ForgetAgent,
    KeyWrite,
    LeaveNetwork,
    PassGate,
    Plan,
    PutKeys,
    RepairFdb,
    RestartEngine,
    Stage,
    Step,
    make_plan,
)
from overweave.remote.stores import consul

from . import deploy as cluster_store
from .doctor.endpoints import stale
from .placement import mark_servers
from .remaining import endpoints_at, without_engine, without_host
from .teardown import restore_host

ID = re.compile("[0-9a-f]{64}")
MAC = re.compile("[0-9a-f]{2}(:[0-9a-f]{2}){5}")


def leave(live: Live, name: str, address: str, known: Known, via: str) -> Plan:
    """Takes out a host that answers. ``live`` includes it. See `Traces` for the others."""
    others = without_host(live, [other for other in live.fleet.names if other != name])
    endpoints = endpoints_at(others, address)
    others = without_engine(others, address, {a.endpoint for a in live.hosts[name].attachments or ()})
    return make_plan(
        *restore_leaving_host(live, name),
        *remove_traces(others, name, address, known, via, endpoints),
        update_peers(others),
    )


def restore_leaving_host(live: Live, name: str) -> tuple[Stage, ...]:
    """What restores a host that answers to its state before Overweave; empty if nothing is left to do."""
    phases = (
        disconnect_containers,
        remove_anchor_and_probes,
        remove_store_and_configuration,
        wait_for_engine,
        remove_images_and_records,
    )
    return make_plan_of(phases, LeavingHost(live, name)).stages


def remove_traces(
    live: Live, name: str, address: str, known: Known, via: str, endpoints: Sequence[Endpoint]
) -> tuple[Stage, ...]:
    """What removes all traces of a host from the store and the other hosts. See `Traces`."""
    phases = (
        remove_store_agent,
        remove_registration,
        announce_removed_endpoints,
        disconnect_stale_endpoints,
        remove_fdb_entries,
    )
    return make_plan_of(phases, Traces(live, name, address, known, via, endpoints)).stages


@frozen
class LeavingHost:
    """A host that leaves, and answers."""

    live: Live
    name: str

    @property
    def host(self) -> HostFacts:
        return self.live.facts.hosts[self.name]

    @cached_property
    def users(self) -> tuple[Attachment, ...]:
        return users_on_overlays(self.live, self.name)

    @cached_property
    def restoration(self) -> list[Step]:
        """The steps of `restore_host`. Containers without a restart policy must run again after a restart of
        the engine, and a host that leaves needs no undo."""
        steps = restore_host(self.host)
        return [replace(step, same=True) if isinstance(step, RestartEngine) else step for step in steps]


def disconnect_containers(leaving: LeavingHost) -> Stage:
    """Disconnect the users' containers from the overlays."""
    steps = (
        LeaveNetwork(leaving.name, WHY, a.container, a.network or a.network_name, a.network_name)
        for a in leaving.users
    )
    return Stage("containers off the overlay", tuple(steps))


def remove_anchor_and_probes(leaving: LeavingHost) -> Stage:
    """Remove the anchor, and probes that a proof has left."""
    return Stage("anchor and probes", tuple(remove_own_containers(leaving.host)))


def remove_store_and_configuration(leaving: LeavingHost) -> Stage:
    """Remove the host's part of the store, and restart the engine without the cluster flags."""
    return Stage("store and configuration", tuple(leaving.restoration))


def wait_for_engine(leaving: LeavingHost) -> Iterator[Stage]:
    """Wait until the engine and the users' containers run again."""
    disconnected = {a.container for a in leaving.users}
    for step in leaving.restoration:
        if isinstance(step, RestartEngine):
            others = {step.host: tuple(name for name in step.stops if name not in disconnected)}
            yield Stage(
                "gate", (PassGate("", "the engine restarts", (step.host,), {}, {}, others, started=True),)
            )


def remove_images_and_records(leaving: LeavingHost) -> Stage:
    """Remove the images that the deployment brought, and the record of the host's first state."""
    return Stage("what was brought along", tuple(forget_deployment(leaving.live.fleet, leaving.host)))


@frozen
class Known:
    """What the store knows of a host that leaves: its agents, the voting servers, and the engines'
    registration keys by ``address:port``."""

    members: Sequence[ConsulMember] = ()
    peers: Sequence[Peer] = ()
    registered: Mapping[str, bytes] = field(default_factory=dict)


@frozen
class Traces:
    """The traces of the host that was at ``address``. ``live`` describes the other hosts; ``via`` is one of
    them that runs the store; ``endpoints`` are those that the host had."""

    live: Live
    name: str
    address: str
    known: Known
    via: str
    endpoints: Sequence[Endpoint]


def remove_store_agent(traces: Traces) -> Stage:
    """Remove the host's agent or server from the store."""
    known, via, address = traces.known, traces.via, traces.address
    servers = {peer.id for peer in known.peers if peer.address.rpartition(":")[0] == address}
    ids = {m.id for m in known.members}
    agents = (
        ForgetAgent(via, WHY, m.name, m.id if m.id in servers else "")
        for m in known.members
        if m.address == address and (not m.gone or m.id in servers)
    )
    # A server that the gossip has forgotten may still have a vote.
    unheard = (ForgetAgent(via, WHY, address, id_) for id_ in sorted(servers - ids))
    return Stage("the store's agent", (*agents, *unheard))


def remove_registration(traces: Traces) -> Stage:
    """Remove the engine's registration from the store."""
    steps = []
    for node, value in sorted(traces.known.registered.items()):
        if node.rpartition(":")[0] == traces.address:
            what = f"remove the registration of the engine at {node}"
            steps.append(PutKeys(traces.via, WHY, what, (KeyWrite(NODES + node, value, None),)))
    return Stage("registration", tuple(steps))


def announce_removed_endpoints(traces: Traces) -> Stage:
    """Tell the other engines which containers are gone.

    An engine that leaves announces that of its own containers, but not the endpoints that other hosts remove
    for it.
    """
    gone = endpoints_to_announce(traces)
    steps = (
        AnnounceLeft(host, "no engine announces this", str(view.address), gone)
        for host, view in traces.live.facts.views.items()
    )
    return Stage("news", tuple(steps) if gone else ())


def endpoints_to_announce(traces: Traces) -> tuple[Left, ...]:
    """The host's endpoints whose records make sense."""
    return tuple(
        Left(traces.address, e.network, e.id, e.address, str(subnet.subnet.netmask), e.mac)
        for e in traces.endpoints
        if ID.fullmatch(e.id) and ID.fullmatch(e.network) and MAC.fullmatch(e.mac) and ipv4(e.address)
        for subnet in traces.live.networks[e.network].subnets
        if IPv4Address(e.address) in subnet.subnet
    )


def disconnect_stale_endpoints(traces: Traces) -> Sequence[Stage]:
    """Remove the endpoints that the host has left in the store."""
    live, address = traces.live, traces.address
    return plan_repair(live, stale(live, _stale_at(live, address)), gone=(address,)).stages


def undeletable_endpoints(live: Live, address: str) -> list[Refused]:
    """A refusal for each endpoint of a dead host that no other host can disconnect."""
    faults = stale(live, _stale_at(live, address))
    return [fault.finding.refusal() for fault in faults if not fault.remedies]


def _stale_at(live: Live, address: str) -> Places:
    """All places, with only those stale endpoints that were at this address."""
    places = find(live)
    return replace(places, stale=tuple(e for e in places.stale if e.locator == address))


def remove_fdb_entries(traces: Traces) -> Stage:
    """Remove the FDB and neighbour entries that lead to the host from all other hosts."""
    why = f"they lead to {traces.name}, which leaves"
    return Stage("rows", tuple(entries_to(traces.live, traces.address, why)))


def entries_to(live: Live, address: str, why: str) -> list[RepairFdb]:
    """Steps that delete every entry that leads to this VTEP, on all hosts."""
    steps = []
    networks = live.networks.values()
    for host, seen in live.hosts.items():
        for name, space in seen.docker.items():
            network = next((n.name for n in networks if belongs(name, n.id)), name)
            for device in space.vxlans():
                fdb = [
                    f for f in space.forwarding if f.device == device.name and f.vtep and f.mac != FLOOD_MAC
                ]
                leads = tuple((f.mac, f.vtep) for f in fdb if f.vtep == address)
                only_there = {mac for mac, _ in leads} - {f.mac for f in fdb if f.vtep != address}
                neighbours = tuple(
                    n.address for n in space.neighbours if n.device == device.name and n.mac in only_there
                )
                if leads:
                    steps.append(RepairFdb(host, why, network, name, device.name, (), neighbours, leads))
    return steps


def update_peers(live: Live) -> Stage:
    """Bring the list of peers in each boot unit in line with these hosts."""
    steps = (
        step
        for name, host in live.facts.hosts.items()
        if host.boot.files and name in live.chosen
        for step in boot_unit.install(name, host.boot, live.chosen[name], dict(live.chosen))
    )
    return Stage("boot units", tuple(steps))


def settings_without_server(live: Live, address: str) -> Plan:
    """Removes a dead server from the other hosts' store settings, and lets another host take its place if
    there is one. Empty if no list has it. See `obstacles.changes_to_others`."""
    fleet = live.fleet
    lists = [consul.servers_of(host.store_config) for host in live.facts.hosts.values()]
    count = max((len(servers) for servers in lists if address in servers), default=0)
    if not count:
        return Plan()
    store = replace(fleet.store, servers=fleet.store.servers or min(count, len(fleet.hosts)))
    wanted = mark_servers(replace(fleet, store=store), live.facts.hosts)
    return cluster_store.deployment(live.facts.with_fleet(wanted))
