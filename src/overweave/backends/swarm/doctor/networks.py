"""A swarm's networks: their records, their addresses, and the ingress network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.backends.swarm.ingress import INGRESS_REMOVAL_SECONDS, check_leftover_ingress, find_ingress_ids
from overweave.backends.swarm.overlay_state import EngineOverlayState, gather_engine_overlay_state
from overweave.checks.doctor.endpoints import is_swarm_anchor, make_rejoin_step, report_pool_usage
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.fleet.session import Session
from overweave.network.engines.restarts import make_restart_step
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm import contents
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.facts.swarm.contents import AssignedAddresses
from overweave.remote.facts.swarm.nodes import ACTIVE


def gather_swarm_records(session: Session, live: Live) -> Live:
    """Return the live state with the endpoints, gossip peers and assigned addresses that the swarm's engines
    know."""

    def gather_host_records(name: str) -> EngineOverlayState:
        """Ask one host's engine for its overlay endpoints and gossip peers."""
        host = live.facts.hosts[name]
        return gather_engine_overlay_state(session.hosts[name].engine, host.engine, host.advertised)

    running = [name for name, live_host in live.hosts.items() if live_host.attachments is not None]
    by_host = session.each(running, gather_host_records).all()
    endpoints = tuple(endpoint for host_records in by_host.values() for endpoint in host_records.endpoints)
    hosts = dict(live.hosts)
    for name, own in by_host.items():
        # These belong to no container, and are not stale.
        engine_endpoint_ids = frozenset(endpoint.id for endpoint in own.endpoints)
        hosts[name] = replace(hosts[name], inspected=engine_endpoint_ids, peers=own.peers)
    manager = live.facts.manager(session.fleet.names)
    assigned = contents.gather_assigned_addresses(session.hosts[manager].engine) if manager else {}
    return replace(live, hosts=hosts, records=swarm_records.records(live.facts, endpoints), assigned=assigned)


RESERVED_ADDRESS_COUNT = 3
"""No container gets these addresses of a subnet: its first, its last and the gateway's."""


def check_address_usage(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each overlay whose subnets are full, or nearly so.

    Each node with a container on a network takes one more address for its load balancer, and so does each
    service. On the ingress network, every node takes one.
    """
    swarm, records = live.facts.swarm, live.records
    if swarm is None or records is None:
        return
    overlays = {n.id: n for host in live.facts.hosts.values() for n in host.networks if n.driver == "overlay"}
    balancers = Counter(endpoint.network for endpoint in records.endpoints)
    for network in overlays.values():
        subnets = [IPv4Network(subnet, strict=False) for subnet in network.subnets if ":" not in subnet]
        assigned = live.assigned.get(network.id, AssignedAddresses())
        taken = assigned.addresses | {
            place.attachment.address for place in places.list_on_network(network.id)
        }
        nodes = len(swarm.nodes) if network.is_ingress else max(len(assigned.nodes), balancers[network.id])
        used = (
            sum(1 for address in taken if normalize_ipv4(address))
            + nodes
            + RESERVED_ADDRESS_COUNT * len(subnets)
        )
        # When one subnet is full, the swarm goes on with the next.
        size = sum(subnet.num_addresses for subnet in subnets)
        yield from report_pool_usage(f"{', '.join(map(str, subnets))} ({network.name})", used, size)


REJOIN_FIX = "`overweave repair` gives it another address, after asking"


def check_addresses_assigned(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each container whose address the swarm did not assign, with the step that reconnects
    it. The module `unassigned_addresses` gives the cause."""
    for place in places.live.values():
        attachment = place.attachment
        if attachment.address and not attachment.fixed:
            finding = _warn_of_unassigned_address(place.host, attachment, REJOIN_FIX)
            yield Fault(finding, (make_rejoin_step(place, finding.seen),))


ATTACHING_SECONDS = 5.0
"""For how long the managers and an engine may disagree about a container that starts or stops."""


def check_attachments(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault wherever the managers and an engine disagree about which containers are on a network, or
    with which address."""
    swarm = live.facts.led_swarm
    if swarm is None or swarm.contents is None:
        return
    by_node = group_by_key((joined.node, joined) for joined in swarm.contents.joined)
    for name, host in live.facts.hosts.items():
        node, attachments = live.facts.node(name), live.hosts[name].attachments
        if node is None or not node.ready or node.availability != ACTIVE or attachments is None:
            continue
        ids = {container.name: container.id for container in host.containers}
        joined = (j for j in by_node.get(node.id, ()) if j.network in live.networks)
        listed = group_by_key(((j.container, j.network), j.address) for j in joined)
        running = {c.id: c.networks for c in host.containers if c.id and (c.running or c.paused)}
        for container, network in sorted(listed):
            if live.networks[network].name not in running.get(container, ()):
                yield _make_stale_attachment_fault(name, container, live.networks[network].name)
        for a in (a for a in attachments if a.fixed and not a.swarm_service and a.network in live.networks):
            container = ids.get(a.container, "")
            is_assigned = {a.address, ""} & {*listed.get((container, a.network), ())}
            # It was on the network before the managers were asked.
            if a.network_name in running.get(container, ()) and not is_assigned:
                yield _make_unknown_address_fault(live, places, name, a)


def _make_stale_attachment_fault(host: str, container: str, network: str) -> Fault:
    """Build the warning that the module `stale_attachments` explains. `repair` restarts nothing for it."""
    finding = warning(
        "endpoints.held",
        f"the engine holds network {network} for a container that has left ({container[:12]})",
        matters="its address stays taken, and the network can't be removed (moby#31068)",
        fix=f"`{RESTART_COMMAND}` there, when its containers may restart",
        host=host,
    )
    return Fault(finding, moment=ATTACHING_SECONDS)


def _make_unknown_address_fault(live: Live, places: Places, host: str, attachment: Attachment) -> Fault:
    """Build the warning that a container has an address without the swarm's knowledge. Only of an anchor is
    it known that nobody has chosen the address."""
    if is_swarm_anchor(live, host, attachment) and (place := places.live.get(attachment.endpoint)):
        finding = _warn_of_unassigned_address(host, attachment, REJOIN_FIX)
        return Fault(finding, (make_rejoin_step(place, finding.seen, takes_any=True),), ATTACHING_SECONDS)
    is_taken = attachment.address in live.assigned.get(attachment.network, AssignedAddresses()).addresses
    endpoint = f"{attachment.network_name} {attachment.container}"
    fix = (
        "the swarm has assigned this one to another container. If you did not choose it, a failed start has "
        f"pinned it: `docker network disconnect {endpoint}; docker network connect {endpoint}` there, with "
        "--alias as it was"
        if is_taken
        else f"`docker restart {attachment.container}` there asks the swarm for it"
    )
    return Fault(_warn_of_unassigned_address(host, attachment, fix), moment=ATTACHING_SECONDS)


def _warn_of_unassigned_address(host: str, attachment: Attachment, fix: str) -> Finding:
    message = (
        f"container {attachment.container} has {attachment.address} on {attachment.network_name}, "
        "which the swarm did not assign to it"
    )
    matters = "the swarm can give the same address to another container or a service"
    return warning("endpoints.unassigned", message, matters=matters, fix=fix, host=host)


def check_ingress(live: Live, places: Places) -> list[Fault]:
    """Return faults for a missing ingress network, and for engines that still have a removed one."""
    faults = []
    for finding in check_leftover_ingress(live.facts):
        step = make_restart_step(finding.host, finding.seen, live.facts.hosts[finding.host].engine, same=True)
        faults.append(Fault(finding, (step,), INGRESS_REMOVAL_SECONDS))
    if find_ingress_ids(live.facts) == frozenset():
        message = "the swarm has no ingress network"
        matters = "no service can publish a port, except with `--publish mode=host` (moby/moby#33420)"
        fix = "`docker network create --driver overlay --ingress ingress` on a manager"
        fix = f"`overweave repair`, then {fix}" if faults else fix
        faults.append(
            Fault(error("swarm.ingress", message, matters=matters, fix=fix), moment=INGRESS_REMOVAL_SECONDS)
        )
    return faults
