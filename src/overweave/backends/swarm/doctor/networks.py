"""A swarm's networks: their records, their addresses, and the ingress network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.backends.swarm.ingress import INGRESS_REMOVAL_SECONDS, check_leftover_ingress, find_ingress_ids
from overweave.core.findings import error, warning
from overweave.overlay.doctor.endpoints import make_rejoin_step, report_pool_usage
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.overlay.engines.restarts import make_restart_step
from overweave.overlay.session import Session
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm import contents
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.facts.swarm.contents import AssignedAddresses
from overweave.remote.facts.swarm.records import EngineOverlayState


def gather_swarm_records(session: Session, live: Live) -> Live:
    """Return the live state with the endpoints, gossip peers and assigned addresses that the swarm's engines
    know."""

    def gather_host_records(name: str) -> EngineOverlayState:
        """Ask one host's engine for its overlay endpoints and gossip peers."""
        host = live.facts.hosts[name]
        return swarm_records.gather_engine_overlay_state(
            session.hosts[name].engine, host.engine, host.advertised
        )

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


def check_addresses_assigned(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each container whose address the swarm did not assign, with the step that reconnects
    it. The module `unassigned_addresses` gives the cause."""
    for place in places.live.values():
        attachment = place.attachment
        if attachment.address and not attachment.fixed:
            message = (
                f"container {attachment.container} has {attachment.address} on {attachment.network_name}, "
                "which the swarm did not assign to it"
            )
            matters = "the swarm can give the same address to another container or a service"
            fix = "`fab repair` gives it another address, after asking"
            finding = warning("endpoints.unassigned", message, matters=matters, fix=fix, host=place.host)
            yield Fault(finding, (make_rejoin_step(place, message),))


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
        fix = f"`fab repair`, then {fix}" if faults else fix
        faults.append(
            Fault(error("swarm.ingress", message, matters=matters, fix=fix), moment=INGRESS_REMOVAL_SECONDS)
        )
    return faults
