"""Run the proof of a fleet's overlay."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.checks.doctor.lower_layers import find_lower_layer_outages
from overweave.checks.gather import gather_facts
from overweave.checks.gather_details import measure_paths
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.network.tunnel.connections import get_configured_relays
from overweave.network.tunnel.move import list_unrouted_hosts
from overweave.network.underlay.addresses import get_vxlan_port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.gossip.islands import find_unseen_peers

from . import pairs, underlay
from .agents import DirectedPair
from .choice import OVERLAY_ONLY, Choice
from .diagnose import attribute_to_lower_layers, diagnose_causes
from .matrix import UNDERLAY_CHECKS, Matrix
from .proof_record import record_proof_results
from .proof_target import ProofTarget, add_isolation_targets, find_proof_target
from .repeated import merge_matrices


def prove(
    session: Session,
    facts: FleetFacts,
    choice: Choice = OVERLAY_ONLY,
    *,
    recording: bool = True,
    observed: pairs.ProofObservations | None = None,
) -> Matrix:
    """Test connectivity between containers on all hosts, and diagnose any failures. Save the outcome for
    later runs, unless ``recording`` is false. Pass ``observed`` if the checks have just been made.

    The underlay is measured too, if ``choice`` asks for it or if a check fails. Raises `Refused` if there is
    no network.
    """
    place = find_proof_target(session, facts, choice)
    observed = observed or observe_networks(session, facts, [place], choice)[0]
    matrix, has_failed = replace(observed.matrix, closed=place.closed), observed.matrix.failed
    matrix, largest = _add_underlay_verdicts(
        session, facts, place, matrix, UNDERLAY_CHECKS if has_failed else choice.underlay
    )
    # The gossip may have healed or split since the facts were gathered.
    current_facts = gather_facts(session) if has_failed else facts
    context = replace(
        observed.context,
        unseen=find_unseen_peers(current_facts.views),
        largest=largest,
        vxlan=get_vxlan_port(facts),
        shared_signs=place.transport.signs,
        foreign=place.is_foreign,
        tunnel=current_facts.fleet.tunnel.port
        if has_failed and current_facts.fleet.tunnel and not list_unrouted_hosts(current_facts)
        else 0,
    )
    matrix = replace(matrix, causes=diagnose_causes(matrix, context))
    if matrix.red:
        lower_outages = find_lower_layer_outages(
            session, current_facts, [(pair.source, pair.target) for pair in matrix.red]
        )
        matrix = replace(
            matrix,
            causes=attribute_to_lower_layers(
                matrix.causes, lower_outages, get_configured_relays(current_facts)
            ),
        )
    if recording:
        record_proof_results(session, facts, [matrix], is_complete=choice.whole)
    return matrix


def observe_networks(
    session: Session, facts: FleetFacts, places: Sequence[ProofTarget], choice: Choice
) -> list[pairs.ProofObservations]:
    """Make the checks between containers on all these networks, ``choice.repeat`` times, and return each
    network's merged results. A check fails if it failed in any run."""
    writers = {name: host for name, host in session.hosts.items() if name not in places[0].closed}
    places, runs = add_isolation_targets(session, facts, places) if choice.isolation else places, []
    for number in range(1, choice.repeat + 1):
        if choice.repeat > 1:
            session.progress("", f"proof {number} of {choice.repeat}")
        with session.turn():
            runs.append(
                pairs.prove(
                    writers,
                    places,
                    choice,
                    clock=session.clock,
                    cancel=session.cancel,
                    progress=session.progress,
                )
            )
    return [_merge_runs(of_network) for of_network in zip(*runs, strict=True)]


def _merge_runs(runs: Sequence[pairs.ProofObservations]) -> pairs.ProofObservations:
    # A red run is explained by what was seen in it.
    context = next((run for run in runs if run.matrix.failed), runs[-1]).context
    lost = {host: why for run in runs for host, why in run.context.lost.items()}
    return pairs.ProofObservations(merge_matrices([run.matrix for run in runs]), replace(context, lost=lost))


def _add_underlay_verdicts(
    session: Session, facts: FleetFacts, place: ProofTarget, matrix: Matrix, checks: tuple[str, ...]
) -> tuple[Matrix, Mapping[DirectedPair, int]]:
    """Run ``checks`` on the hosts' own network (the underlay), and add their verdicts to ``matrix``.

    Return the new matrix, and the path MTU of each host pair for which it is below ``place.underlay_mtu``.
    """
    if not checks:
        return matrix, {}
    session.progress("", Activity("testing the underlay between the hosts"))
    started = session.clock.monotonic()
    measured = measure_paths(session, facts, mtu=place.underlay_mtu)
    verdicts = underlay.judge_underlay(measured, checks)
    updated_pairs = tuple(
        replace(pair, underlay=verdicts.get((pair.source, pair.target), {})) for pair in matrix.pairs
    )
    seconds = matrix.seconds + session.clock.monotonic() - started
    matrix = replace(matrix, pairs=updated_pairs, seconds=seconds, vxlan_port=measured.vxlan)
    return matrix, underlay.find_narrow_path_mtus(measured)
