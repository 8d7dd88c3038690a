"""What doctor needs to know of a swarm's networks."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.parallel import each
from overweave.overlay.session import Session
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm import addresses as swarm_addresses
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.facts.swarm.records import Own


def with_records(session: Session, live: Live) -> Live:
    """Adds what the swarm's engines know."""

    def of_host(name: str) -> Own:
        host = live.facts.hosts[name]
        return swarm_records.own(session.hosts[name].engine, host.engine, host.advertised)

    running = [name for name, live_host in live.hosts.items() if live_host.attachments is not None]
    by_host = each(running, of_host, cancel=session.cancel).all()
    endpoints = tuple(endpoint for own in by_host.values() for endpoint in own.endpoints)
    hosts = dict(live.hosts)
    for name, own in by_host.items():
        # These belong to no container, and are not stale.
        engines_own = frozenset(endpoint.id for endpoint in own.endpoints)
        hosts[name] = replace(hosts[name], inspected=engines_own, peers=own.peers)
    manager = live.facts.manager(session.fleet.names)
    assigned = swarm_addresses.assigned(session.hosts[manager].engine) if manager else {}
    return replace(live, hosts=hosts, records=swarm_records.records(live.facts, endpoints), assigned=assigned)
