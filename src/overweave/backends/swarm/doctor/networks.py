"""A swarm's networks: their records, how full their subnets are, and the ingress network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.backends.swarm.ingress import SECONDS, current, left_over
from overweave.core.findings import error
from overweave.overlay.doctor.endpoints import filling
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.overlay.restarts import restart
from overweave.overlay.session import Session
from overweave.remote.facts.live import Live
from overweave.remote.facts.parsing import ipv4
from overweave.remote.facts.swarm import contents
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.facts.swarm.contents import Assigned
from overweave.remote.facts.swarm.records import Own


def with_records(session: Session, live: Live) -> Live:
    """Adds what the swarm's engines know."""

    def of_host(name: str) -> Own:
        host = live.facts.hosts[name]
        return swarm_records.own(session.hosts[name].engine, host.engine, host.advertised)

    running = [name for name, live_host in live.hosts.items() if live_host.attachments is not None]
    by_host = session.each(running, of_host).all()
    endpoints = tuple(endpoint for own in by_host.values() for endpoint in own.endpoints)
    hosts = dict(live.hosts)
    for name, own in by_host.items():
        # These belong to no container, and are not stale.
        engines_own = frozenset(endpoint.id for endpoint in own.endpoints)
        hosts[name] = replace(hosts[name], inspected=engines_own, peers=own.peers)
    manager = live.facts.manager(session.fleet.names)
    assigned = contents.assigned(session.hosts[manager].engine) if manager else {}
    return replace(live, hosts=hosts, records=swarm_records.records(live.facts, endpoints), assigned=assigned)


RESERVED = 3
"""No container gets these addresses of a subnet: its first, its last and the gateway's."""


def addresses(live: Live, places: Places) -> Iterator[Fault]:
    """Each node with a container on a network takes one more address for its load balancer, and so does each
    service. On the ingress network, every node takes one."""
    swarm, records = live.facts.swarm, live.records
    if swarm is None or records is None:
        return
    overlays = {n.id: n for host in live.facts.hosts.values() for n in host.networks if n.driver == "overlay"}
    balancers = Counter(endpoint.network for endpoint in records.endpoints)
    for network in overlays.values():
        subnets = [IPv4Network(subnet, strict=False) for subnet in network.subnets if ":" not in subnet]
        assigned = live.assigned.get(network.id, Assigned())
        taken = assigned.addresses | {place.attachment.address for place in places.on(network.id)}
        nodes = len(swarm.nodes) if network.is_ingress else max(len(assigned.nodes), balancers[network.id])
        used = sum(1 for address in taken if ipv4(address)) + nodes + RESERVED * len(subnets)
        # When one subnet is full, the swarm goes on with the next.
        size = sum(subnet.num_addresses for subnet in subnets)
        yield from filling(f"{', '.join(map(str, subnets))} ({network.name})", used, size)


def ingress(live: Live, places: Places) -> list[Fault]:
    faults = []
    for finding in left_over(live.facts):
        step = restart(finding.host, finding.seen, live.facts.hosts[finding.host].engine, same=True)
        faults.append(Fault(finding, (step,), SECONDS))
    if current(live.facts) == frozenset():
        seen = "the swarm has no ingress network"
        matters = "no service can publish a port, except with `--publish mode=host` (moby/moby#33420)"
        fix = "`docker network create --driver overlay --ingress ingress` on a manager"
        fix = f"`fab repair`, then {fix}" if faults else fix
        faults.append(Fault(error("swarm.ingress", seen, matters=matters, fix=fix), moment=SECONDS))
    return faults
