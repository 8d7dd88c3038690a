"""Plan the removal of a host from a cluster store, phase by phase. Pure.

A reachable host is restored first. Then its traces are removed from the store and from the other hosts. For a
dead host, only the traces are removed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field, replace
from functools import cached_property
from ipaddress import IPv4Address

from overweave.agent.gossip.serf import SerfEndpoint
from overweave.agent.model.segments import FLOOD_MAC
from overweave.checks.doctor.plan import plan_repair
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.fleet.places import Places, locate_containers
from overweave.network.engines.images import forget_deployment
from overweave.network.planning.leaving import LEAVE_REASON, list_user_attachments, remove_own_containers
from overweave.network.planning.phases import make_plan_of
from overweave.network.units import boot_unit
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import NODES_PREFIX, EndpointRecord
from overweave.remote.steps import (
    LeaveNetwork,
    PassGate,
    Plan,
    RepairFdb,
    RestartEngine,
    Stage,
    Step,
    make_plan,
)

from . import deploy as cluster_store
from .doctor.endpoints import check_stale_endpoints
from .facts.consul import ConsulMember, RaftPeer
from .host_facts import StoreHost
from .placement import mark_servers
from .remaining import derive_remaining_fleet, exclude_engine, list_endpoints_at
from .steps.consul_servers import ForgetAgent
from .steps.endpoints import AnnounceLeft
from .steps.store_keys import KeyWrite, PutKeys
from .stores import consul
from .teardown import plan_host_restore

DOCKER_ID_PATTERN = re.compile("[0-9a-f]{64}")
MAC_PATTERN = re.compile("[0-9a-f]{2}(:[0-9a-f]{2}){5}")


def plan_host_removal(
    live: Live, name: str, address: str, membership: StoreMembership, store_host: str
) -> Plan:
    """Plan removing the reachable host ``name`` from the fleet: undo its deployment, and delete its
    entries from the store and the other hosts.

    ``live`` is the observed state of all hosts, including this one. ``address`` is what its engine
    advertises. ``store_host`` is a remaining host that runs the store.
    """
    others = derive_remaining_fleet(live, [other for other in live.fleet.names if other != name])
    endpoints = list_endpoints_at(others, address)
    others = exclude_engine(others, address, {a.endpoint for a in live.hosts[name].attachments or ()})
    return make_plan(
        *plan_leaving_host_restore(live, name),
        *plan_trace_removal(others, name, address, membership, store_host, endpoints),
        plan_boot_peer_update(others),
    )


def plan_leaving_host_restore(live: Live, name: str) -> tuple[Stage, ...]:
    """Return the stages that restore a reachable host to its state before Overweave; empty if nothing is left
    to do."""
    phases = (
        disconnect_containers,
        remove_anchor_and_probes,
        remove_store_and_configuration,
        wait_for_engine,
        remove_images_and_records,
    )
    return make_plan_of(phases, LeavingHost(live, name)).stages


def plan_trace_removal(
    live: Live,
    name: str,
    address: str,
    membership: StoreMembership,
    store_host: str,
    endpoints: Sequence[EndpointRecord],
) -> tuple[Stage, ...]:
    """Return the plan stages that delete a departed host's store membership, engine registration,
    ``endpoints`` and FDB entries.

    ``live`` is the observed state of the remaining hosts, and ``store_host`` is one of them that runs the
    store.
    """
    phases = (
        remove_store_agent,
        remove_registration,
        announce_removed_endpoints,
        disconnect_stale_endpoints,
        remove_fdb_entries,
    )
    return make_plan_of(phases, HostTraces(live, name, address, membership, store_host, endpoints)).stages


@frozen
class LeavingHost:
    """A reachable host that is being removed from the fleet."""

    live: Live
    name: str

    @property
    def host(self) -> HostFacts:
        """The gathered facts about the leaving host."""
        return self.live.facts.hosts[self.name]

    @cached_property
    def users(self) -> tuple[Attachment, ...]:
        """The overlay attachments of the users' containers on this host."""
        return list_user_attachments(self.live, self.name)

    @cached_property
    def restore_steps(self) -> list[Step]:
        """The steps that remove the store and Docker's cluster flags from the host.

        After Docker's restart, containers that were running are started again, even without a restart
        policy. The restart needs no rollback, since the host is leaving.
        """
        steps = plan_host_restore(self.host)
        return [replace(step, same=True) if isinstance(step, RestartEngine) else step for step in steps]


def disconnect_containers(leaving: LeavingHost) -> Stage:
    """Plan disconnecting the users' containers on the leaving host from the overlays."""
    steps = (
        LeaveNetwork(leaving.name, LEAVE_REASON, a.container, a.network or a.network_name, a.network_name)
        for a in leaving.users
    )
    return Stage("containers off the overlay", tuple(steps))


def remove_anchor_and_probes(leaving: LeavingHost) -> Stage:
    """Plan removing the idle container that keeps the host on the overlay, and leftover test containers."""
    return Stage("anchor and probes", tuple(remove_own_containers(leaving.host)))


def remove_store_and_configuration(leaving: LeavingHost) -> Stage:
    """Plan removing the host's Consul or etcd, and restarting Docker without the cluster flags."""
    return Stage("store and configuration", tuple(leaving.restore_steps))


def wait_for_engine(leaving: LeavingHost) -> Iterator[Stage]:
    """Plan waiting until the restarted Docker engine and the users' containers run again."""
    disconnected = {a.container for a in leaving.users}
    for step in leaving.restore_steps:
        if isinstance(step, RestartEngine):
            others = {step.host: tuple(name for name in step.stops if name not in disconnected)}
            yield Stage(
                "gate", (PassGate("", "the engine restarts", (step.host,), {}, {}, others, started=True),)
            )


def remove_images_and_records(leaving: LeavingHost) -> Stage:
    """Plan removing the images that Overweave brought, and its note of the host's original state."""
    return Stage("what was brought along", tuple(forget_deployment(leaving.live.fleet, leaving.host)))


@frozen
class StoreMembership:
    """The store's membership, in which a leaving host is looked up: the agents, the voting servers, and the
    engines' registration keys by ``address:port``."""

    members: Sequence[ConsulMember] = ()
    peers: Sequence[RaftPeer] = ()
    registered: Mapping[str, bytes] = field(default_factory=dict)


@frozen
class HostTraces:
    """The input for cleaning up after a host that has left the fleet.

    - ``live``: the observed state of the remaining hosts.
    - ``name``, ``address``: the departed host's name and former address.
    - ``known``: the members of the cluster store.
    - ``via``: a remaining host that runs the cluster store.
    - ``endpoints``: the records of the network endpoints that the departed host had.
    """

    live: Live
    name: str
    address: str
    known: StoreMembership
    via: str
    endpoints: Sequence[EndpointRecord]


def remove_store_agent(traces: HostTraces) -> Stage:
    """Plan removing the departed host's agent or server from the store's membership."""
    membership, store_host, address = traces.known, traces.via, traces.address
    server_ids = {peer.id for peer in membership.peers if peer.address.rpartition(":")[0] == address}
    member_ids = {m.id for m in membership.members}
    agents = (
        ForgetAgent(store_host, LEAVE_REASON, m.name, m.id if m.id in server_ids else "")
        for m in membership.members
        if m.address == address and (not m.gone or m.id in server_ids)
    )
    # A server that the gossip has forgotten may still have a vote.
    forgotten_voters = (
        ForgetAgent(store_host, LEAVE_REASON, address, id_) for id_ in sorted(server_ids - member_ids)
    )
    return Stage("the store's agent", (*agents, *forgotten_voters))


def remove_registration(traces: HostTraces) -> Stage:
    """Plan deleting the key with which the departed host's Docker engine registered in the store."""
    steps = []
    for node, value in sorted(traces.known.registered.items()):
        if node.rpartition(":")[0] == traces.address:
            description = f"remove the registration of the engine at {node}"
            steps.append(
                PutKeys(traces.via, LEAVE_REASON, description, (KeyWrite(NODES_PREFIX + node, value, None),))
            )
    return Stage("registration", tuple(steps))


def announce_removed_endpoints(traces: HostTraces) -> Stage:
    """Plan telling the other engines by gossip that the departed host's containers are gone.

    An engine announces only its own containers' removal. Nobody would announce the endpoints that other
    hosts delete on its behalf.
    """
    removed_endpoints = list_endpoints_to_announce(traces)
    steps = (
        AnnounceLeft(host, "no engine announces this", str(view.address), removed_endpoints)
        for host, view in traces.live.facts.views.items()
    )
    return Stage("news", tuple(steps) if removed_endpoints else ())


def list_endpoints_to_announce(traces: HostTraces) -> tuple[SerfEndpoint, ...]:
    """Return a leave announcement for each of the host's endpoints whose record is well formed."""
    return tuple(
        SerfEndpoint(traces.address, e.network, e.id, e.address, str(subnet.subnet.netmask), e.mac)
        for e in traces.endpoints
        if DOCKER_ID_PATTERN.fullmatch(e.id)
        and DOCKER_ID_PATTERN.fullmatch(e.network)
        and MAC_PATTERN.fullmatch(e.mac)
        and normalize_ipv4(e.address)
        for subnet in traces.live.networks[e.network].subnets
        if IPv4Address(e.address) in subnet.subnet
    )


def disconnect_stale_endpoints(traces: HostTraces) -> Sequence[Stage]:
    """Plan removing the container endpoints that the departed host has left in the store."""
    live, address = traces.live, traces.address
    return plan_repair(
        live, check_stale_endpoints(live, _locate_stale_endpoints_at(live, address)), gone=(address,)
    ).stages


def check_endpoints_deletable(live: Live, address: str) -> list[Refused]:
    """Return a refusal for each endpoint of a dead host that no other host can disconnect."""
    faults = check_stale_endpoints(live, _locate_stale_endpoints_at(live, address))
    return [fault.finding.refusal() for fault in faults if not fault.remedies]


def _locate_stale_endpoints_at(live: Live, address: str) -> Places:
    """Return which host has each overlay endpoint. Stale endpoints, which have no container, are included
    only for the host at ``address``."""
    places = locate_containers(live)
    return replace(places, stale=tuple(e for e in places.stale if e.locator == address))


def remove_fdb_entries(traces: HostTraces) -> Stage:
    """Plan deleting the other hosts' FDB and neighbour entries that lead to the departed host."""
    why = f"they lead to {traces.name}, which leaves"
    return Stage("rows", tuple(plan_vtep_entry_removal(traces.live, traces.address, why)))


def plan_vtep_entry_removal(live: Live, address: str, reason: str) -> list[RepairFdb]:
    """Return the steps that delete, on all hosts, every FDB and neighbour entry that leads to this VTEP."""
    steps = []
    networks = live.networks.values()
    for host, host_state in live.hosts.items():
        for name, namespace in host_state.docker.items():
            network = next((n.name for n in networks if namespace.belongs_to(n.id)), name)
            for device in namespace.vxlans():
                fdb = [
                    f
                    for f in namespace.forwarding
                    if f.device == device.name and f.vtep and f.mac != FLOOD_MAC
                ]
                vtep_entries = tuple((f.mac, f.vtep) for f in fdb if f.vtep == address)
                exclusive_macs = {mac for mac, _ in vtep_entries} - {f.mac for f in fdb if f.vtep != address}
                neighbours = tuple(
                    n.address
                    for n in namespace.neighbours
                    if n.device == device.name and n.mac in exclusive_macs
                )
                if vtep_entries:
                    steps.append(
                        RepairFdb(host, reason, network, name, device.name, (), neighbours, vtep_entries)
                    )
    return steps


def plan_boot_peer_update(live: Live) -> Stage:
    """Plan new peer addresses for the service that rejoins each remaining host to the overlay at boot."""
    steps = (
        step
        for name, host in live.facts.hosts.items()
        if host.boot.serves_overlay and name in live.chosen
        for step in boot_unit.plan_boot_unit_install(name, host.boot, live.chosen[name], dict(live.chosen))
    )
    return Stage("boot units", tuple(steps))


def plan_dead_server_removal(live: Live, address: str) -> Plan:
    """Plan to drop the dead Consul server at ``address`` from the remaining hosts' settings, and to start
    a replacement if a host is available. The plan is empty if no host lists that server.

    This is a full deployment plan, so check it for side effects with
    `obstacles.check_only_settings_change`.
    """
    fleet = live.fleet
    server_lists = [
        consul.parse_server_addresses(host.part(StoreHost).store_config) for host in live.facts.hosts.values()
    ]
    count = max((len(servers) for servers in server_lists if address in servers), default=0)
    if not count:
        return Plan()
    store = replace(fleet.store, servers=fleet.store.servers or min(count, len(fleet.hosts)))
    wanted_fleet = mark_servers(replace(fleet, store=store), live.facts.hosts)
    return cluster_store.plan_store_deployment(live.facts.with_fleet(wanted_fleet))
