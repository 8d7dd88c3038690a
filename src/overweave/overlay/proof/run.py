"""Run the proof of a fleet's overlay."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from overweave.core.errors import StoreError
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.doctor.lower_layers import outages
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import measure_paths
from overweave.overlay.session import Session
from overweave.overlay.tunnel.move import unrouted
from overweave.overlay.tunnel.relays import relays_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.gossip.islands import unseen

from . import pairs, underlay
from .choice import OVERLAY_ONLY, Choice
from .diagnose import with_lower_layers
from .matrix import UNDERLAY, Matrix, Verdict
from .noted import fingerprint, write_note
from .place import Place, find_place, stands
from .repeated import merged
from .signs import Context


def prove(
    session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY, *, noting: bool = True
) -> Matrix:
    """Prove the network between all hosts, and note a green proof in the store, unless ``noting`` is false.

    The underlay is measured, too, if the ``choice`` asks for it, or if something is red. Raises `Refused` if
    there is no network.
    """
    place = find_place(session, facts, choice)
    proven = _prove_overlay(session, place, choice)
    red = proven.matrix.failed
    measured = _measure_underlay(session, facts, place, UNDERLAY if red else choice.underlay)
    # The gossip may have healed or split since the facts were gathered.
    now = gather_facts(session) if red else facts
    context = Context(
        place.vteps,
        unseen=unseen(now.views),
        largest=measured.largest,
        vxlan=vxlan_port(facts),
        foreign=not place.stands,
        tunnel=now.fleet.tunnel.port if red and now.fleet.tunnel and not unrouted(now) else 0,
    )
    matrix = pairs.explained(proven, context, measured.verdicts)
    matrix = replace(matrix, seconds=matrix.seconds + measured.seconds, closed=place.closed)
    if matrix.red:
        below = outages(session, now, [(pair.source, pair.target) for pair in matrix.red])
        matrix = replace(matrix, causes=with_lower_layers(matrix.causes, below, relays_of(now)))
    if noting:
        _note_proof(session, facts, matrix, choice)
    return matrix


def _prove_overlay(session: Session, place: Place, choice: Choice) -> pairs.Observed:
    """As often as the choice has it: what failed once has failed."""
    runs = []
    for number in range(1, choice.repeat + 1):
        if choice.repeat > 1:
            session.progress("", f"proof {number} of {choice.repeat}")
        run = pairs.prove(
            {name: host for name, host in session.hosts.items() if name not in place.closed},
            place,
            choice,
            clock=session.clock,
            cancel=session.cancel,
            progress=session.progress,
        )
        runs.append(run)
    # A red run is explained by what was seen in it.
    telling = next((run for run in runs if run.matrix.failed), runs[-1])
    lost = {host: why for run in runs for host, why in run.lost.items()}
    return replace(telling, matrix=merged([run.matrix for run in runs]), lost=lost)


@dataclass(frozen=True)
class _Underlay:
    """``largest``: bytes of the largest packet that passes between two hosts, where it is not enough."""

    verdicts: Mapping[tuple[str, str], Mapping[str, Verdict]] = field(default_factory=dict)
    largest: Mapping[tuple[str, str], int] = field(default_factory=dict)
    seconds: float = 0.0


def _measure_underlay(
    session: Session, facts: FleetFacts, place: Place, checks: tuple[str, ...]
) -> _Underlay:
    if not checks:
        return _Underlay()
    session.progress("", "testing the underlay between the hosts")
    started = session.clock.monotonic()
    measured = measure_paths(session, facts, mtu=place.underlay_mtu)
    return _Underlay(
        underlay.verdicts(measured, checks),
        underlay.largest(measured),
        session.clock.monotonic() - started,
    )


def _note_proof(session: Session, facts: FleetFacts, matrix: Matrix, choice: Choice) -> None:
    """Note a green proof, and forget an earlier one where this one is red. Nobody would ever remove the note
    of a network that Overweave has not deployed."""
    if not stands(facts):
        return
    with contextlib.suppress(StoreError):
        if matrix.green and choice.whole:
            write_note(session, fingerprint(session, facts).encode())
        elif matrix.failed:
            write_note(session, b"")
