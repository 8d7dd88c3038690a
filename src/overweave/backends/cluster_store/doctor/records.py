"""What doctor needs to know of the store's networks."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.parallel import each
from overweave.overlay.doctor.places import doubtful
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live, inspect
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.records import Records


def with_records(session: Session, live: Live) -> Live:
    """Adds the store's records, and what the engines say of the containers whose endpoints look stale."""
    live = replace(live, records=_read_records(session, live.facts))
    doubts = doubtful(live)
    if not doubts:
        return live
    inspected = each(
        doubts, lambda name: inspect(session.hosts[name], sorted(doubts[name])), cancel=session.cancel
    ).all()
    more = {name: replace(live.hosts[name], inspected=endpoints) for name, endpoints in inspected.items()}
    return replace(live, hosts={**live.hosts, **more})


def _read_records(session: Session, facts: FleetFacts) -> Records | None:
    if facts.store is None or not facts.store.leader:
        return None
    return store_records.parse_records(session.keys().tree(store_records.ROOT))
