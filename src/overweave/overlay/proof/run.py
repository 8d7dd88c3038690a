"""Run the proof of a fleet's overlay."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from overweave.overlay.addresses import vxlan_port
from overweave.overlay.doctor.lower_layers import outages
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import measure_paths
from overweave.overlay.session import Session
from overweave.overlay.tunnel.connections import relays_of
from overweave.overlay.tunnel.move import unrouted
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.gossip.islands import unseen

from . import pairs, underlay
from .agents import Directed
from .choice import OVERLAY_ONLY, Choice
from .diagnose import causes, with_lower_layers
from .matrix import UNDERLAY, Matrix
from .place import Place, find_place
from .proof_record import record
from .repeated import merged


def prove(
    session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY, *, recording: bool = True
) -> Matrix:
    """Prove the network between all hosts, and record a green proof, unless ``recording`` is false.

    The underlay is measured, too, if the ``choice`` asks for it, or if something is red. Raises `Refused` if
    there is no network.
    """
    place = find_place(session, facts, choice)
    proven = _prove_overlay(session, place, choice)
    matrix, red = replace(proven.matrix, closed=place.closed), proven.matrix.failed
    matrix, largest = _with_underlay(session, facts, place, matrix, UNDERLAY if red else choice.underlay)
    # The gossip may have healed or split since the facts were gathered.
    now = gather_facts(session) if red else facts
    context = replace(
        proven.context,
        unseen=unseen(now.views),
        largest=largest,
        vxlan=vxlan_port(facts),
        shared_signs=place.transport.signs,
        foreign=place.foreign,
        tunnel=now.fleet.tunnel.port if red and now.fleet.tunnel and not unrouted(now) else 0,
    )
    matrix = replace(matrix, causes=causes(matrix, context))
    if matrix.red:
        below = outages(session, now, [(pair.source, pair.target) for pair in matrix.red])
        matrix = replace(matrix, causes=with_lower_layers(matrix.causes, below, relays_of(now)))
    # Nobody would ever remove the record of a network that Overweave has not deployed.
    if recording and not place.foreign:
        record(session, facts, matrix, whole=choice.whole)
    return matrix


def _prove_overlay(session: Session, place: Place, choice: Choice) -> pairs.Observed:
    """As often as the choice has it: what failed once has failed."""
    runs = []
    for number in range(1, choice.repeat + 1):
        if choice.repeat > 1:
            session.progress("", f"proof {number} of {choice.repeat}")
        with session.turn():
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
    context = next((run for run in runs if run.matrix.failed), runs[-1]).context
    lost = {host: why for run in runs for host, why in run.context.lost.items()}
    return pairs.Observed(merged([run.matrix for run in runs]), replace(context, lost=lost))


def _with_underlay(
    session: Session, facts: FleetFacts, place: Place, matrix: Matrix, checks: tuple[str, ...]
) -> tuple[Matrix, Mapping[Directed, int]]:
    if not checks:
        return matrix, {}
    session.progress("", "testing the underlay between the hosts")
    started = session.clock.monotonic()
    measured = measure_paths(session, facts, mtu=place.underlay_mtu)
    verdicts = underlay.verdicts(measured, checks)
    both = tuple(
        replace(pair, underlay=verdicts.get((pair.source, pair.target), {})) for pair in matrix.pairs
    )
    seconds = matrix.seconds + session.clock.monotonic() - started
    matrix = replace(matrix, pairs=both, seconds=seconds, vxlan_port=measured.vxlan)
    return matrix, underlay.largest(measured)
