"""What it takes to apply a plan to a session's hosts, and the proof behind a change."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NoReturn, cast

from overweave.core.errors import OverweaveError
from overweave.core.model import Fleet
from overweave.core.store_protocols import KeyValue
from overweave.overlay.doctor import repair
from overweave.overlay.proof.again import (
    prove_until_settled,
)
from overweave.overlay.proof.choice import OVERLAY_ONLY, Choice
from overweave.overlay.proof.matrix import CHECKS, Matrix
from overweave.overlay.proof.run import prove
from overweave.remote.apply.world import World
from overweave.remote.facts.fleet import FleetFacts

from .backend import backend_of, no_store
from .gather import gather_facts
from .session import Session
from .tunnel.move import unrouted


@dataclass(frozen=True)
class _NoStore:
    fleet: Fleet

    def __getattr__(self, name: str) -> NoReturn:
        raise no_store(self.fleet)


def world(session: Session) -> World:
    """What `apply` needs. A health gate can have the pairs of its hosts proven."""

    def prove_pairs_of(hosts: Sequence[str]) -> None:
        facts = gather_facts(session)
        # Hosts whose turn in a move is still to come send in clear.
        matrix = proven(session, facts, Choice(names=CHECKS) if unrouted(facts) else OVERLAY_ONLY)
        red = [p for p in matrix.red if p.source in hosts or p.target in hosts]
        if red:
            pairs = ", ".join(f"{p.source} -> {p.target} ({' '.join(p.failed)})" for p in red[:10])
            raise OverweaveError(
                f"the proof is red for {pairs}",
                hint=matrix.causes[0].summary if matrix.causes else "`fab status` shows the gossip",
            )
        if matrix.failed and not matrix.red:
            raise OverweaveError(f"the proof is red: {matrix.summary}", hint="see `fab validate-overlay`")

    def store(at: str = "") -> KeyValue:
        return backend_of(session.fleet).store(session, at) or cast(KeyValue, _NoStore(session.fleet))

    return World(
        session.hosts,
        store(),
        session.clock,
        session.cancel,
        session.progress,
        audit=session.audit,
        lock=session.lock.check,
        prove=prove_pairs_of,
        agent=store,
        logs=session.fleet.store.logs,
        unstarted=session.unstarted,
        record=session.record,
    )


def proven(session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY) -> Matrix:
    """The proof behind a change. `again.prove_until_settled` says what follows a red one.

    An engine keeps the row of a container that is gone. If another host gets the container's address, packets
    go astray until somebody removes the row (moby#52661; measured with two anchors that were replaced and got
    each other's addresses).
    """
    known = [facts]
    return prove_until_settled(
        lambda: prove(session, known.pop() if known else gather_facts(session), choice),
        lambda: repair.repair_entries(session, world(session)),
        clock=session.clock,
        progress=session.progress,
        seconds=backend_of(session.fleet).settle_seconds,
    )
