"""Applies plans to the hosts of a session, and proves the overlay after a change."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import cache, partial

from overweave.checks.gather import gather_facts
from overweave.checks.proof.booting import wait_for_boot_anchors
from overweave.checks.proof.choice import OVERLAY_ONLY, Choice
from overweave.checks.proof.each_network import pick_decisive_proof, prove_each_network
from overweave.checks.proof.egress import add_egress_results, measure_egress
from overweave.checks.proof.matrix import OVERLAY_CHECKS, Matrix, PairResult
from overweave.checks.proof.moves import find_adopted_networks, require_connected_hosts
from overweave.checks.proof.pairs import ProofObservations
from overweave.checks.proof.proof_record import record_proof_results
from overweave.checks.proof.retry import prove_until_settled
from overweave.checks.proof.run import prove
from overweave.core.errors import OverweaveError
from overweave.core.parallel import count_probe_rounds, start_in_background
from overweave.core.protocols import Activity, call_ignoring_404
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import list_anchored_networks, list_networks
from overweave.fleet.session import Session
from overweave.fleet.step_context import build_step_context
from overweave.network.guard.plans import plan_guard, plan_guard_narrowing
from overweave.network.planning import anchor
from overweave.network.planning.network import build_existing_network_spec
from overweave.network.tunnel.move import list_unrouted_hosts
from overweave.remote.apply.fleet_context import Done, StepContext
from overweave.remote.apply.run import apply
from overweave.remote.facts.docker.engine import parse_network
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveContainer, RemoveNetwork, RunContainer, Stage
from overweave.remote.undo import build_network_create_args


def step_context(session: Session) -> StepContext:
    """Build the context in which plan steps run, including the callback that tests connectivity after a
    change."""

    def prove_pairs_of(hosts: Sequence[str]) -> None:
        """Run the connectivity test, and raise if a path to or from ``hosts`` fails. Also raise if no host
        pair fails but the test as a whole does, for example because of unencrypted traffic."""
        facts = gather_facts(session)
        # Hosts whose turn in a move is still to come send in clear. The further networks are deployed
        # only after the plan that this gate is in, and are proven then.
        matrix = prove_network(
            session, facts, Choice(names=OVERLAY_CHECKS) if list_unrouted_hosts(facts) else OVERLAY_ONLY
        )
        red = [p for p in matrix.red if p.source in hosts or p.target in hosts]
        if red:
            raise OverweaveError(
                f"the proof is red for {format_failed_pairs(red)}",
                hint=matrix.causes[0].summary if matrix.causes else "`overweave status` shows the gossip",
            )
        if matrix.failed and not matrix.red:
            raise OverweaveError(
                f"the proof is red: {matrix.summary}", hint="see `overweave validate-overlay`"
            )

    return replace(build_step_context(session), prove=prove_pairs_of)


def apply_plan(session: Session, plan: Plan, done: Done | None = None) -> Done:
    """Run a plan's steps on the session's hosts, and return the record of completed steps, continuing
    ``done`` if given. A move that cuts running containers off is rolled back."""
    return apply(plan, step_context(session), done, then=partial(_verify_moves, session, plan))


def update_guards(session: Session, gone: Collection[str] = ()) -> FleetFacts:
    """Bring the guards in line with a fleet whose addresses or ports have changed, and return its facts.
    ``gone`` has addresses that a host has given up."""
    facts = gather_facts(session)
    if plan := plan_guard(facts, Plan()) or plan_guard_narrowing(facts, gone):
        apply_plan(session, plan)
    return facts


def _verify_moves(session: Session, plan: Plan) -> None:
    """Raise if the containers that the plan has moved from a local bridge are cut off."""
    if not (adopted := find_adopted_networks(plan)):
        return
    session.progress("", Activity("testing the new networks while the move can still be rolled back"))
    for name, matrix in prove_deployed_networks(
        session, gather_facts(session), adopted, recording=False
    ).items():
        require_connected_hosts(name, adopted[name], matrix)


def format_failed_pairs(red: Sequence[PairResult]) -> str:
    """Format up to ten host pairs that failed the connectivity test, each with its failed checks."""
    return ", ".join(f"{p.source} -> {p.target} ({' '.join(p.failed)})" for p in red[:10])


def proven(
    session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY, *, recording: bool = True
) -> Matrix:
    """Prove all of the fleet's networks after a change, as `prove_network` does. Return the first proof that
    failed, or else that of the main network."""

    def prove_after_boot(
        focused: Session, focused_facts: FleetFacts, observed: ProofObservations | None
    ) -> Matrix:
        booted = wait_for_boot_anchors(focused, focused_facts)
        return prove_network(focused, booted, choice, recording=recording, observed=observed)

    return pick_decisive_proof(
        prove_each_network(session, facts, list_anchored_networks(facts), choice, prove_after_boot)
    )


def prove_network(
    session: Session,
    facts: FleetFacts,
    choice: Choice = OVERLAY_ONLY,
    *,
    recording: bool = True,
    observed: ProofObservations | None = None,
) -> Matrix:
    """Test one network between all hosts after a change, and return the results. After a failure, repair
    stale kernel entries and retry. ``choice`` selects the checks; ``recording`` saves the outcome for
    later runs. Checks that were ``observed`` to pass are not repeated.

    The repair is needed because Docker keeps the FDB entry of a removed container. If a container on
    another host gets that address, packets go astray until the entry is deleted (moby#52661; measured with
    two replaced containers that swapped addresses).
    """
    if observed and observed.matrix.green and not choice.underlay:
        return prove(session, facts, choice, recording=recording, observed=observed)
    # Imported late: it brings all of the doctor, and most runs prove nothing.
    from overweave.checks.doctor import repair

    unused_facts = [facts]
    return prove_until_settled(
        lambda: prove(
            session,
            unused_facts.pop() if unused_facts else gather_facts(session),
            choice,
            recording=recording,
        ),
        lambda: repair.repair_entries(session, step_context(session)),
        clock=session.clock,
        progress=session.progress,
        seconds=backend_of(session.fleet).traits.convergence_seconds,
    )


def prove_with_egress(session: Session, facts: FleetFacts) -> Matrix:
    """Run a deployment's final proof of the main network."""
    return pick_decisive_proof(prove_deployed_networks(session, facts, {facts.fleet.network.name}))


def prove_deployed_networks(
    session: Session, facts: FleetFacts, names: Collection[str], *, recording: bool = True
) -> dict[str, Matrix]:
    """Run a deployment's final proof of these networks: between all hosts, and from containers to
    the outside (egress). ``recording`` saves the outcomes.

    Only the test between hosts is retried. The egress test already waits out transient failures, and does
    not need the Docker engines to have discovered each other.
    """
    networks = [network for network in list_networks(facts) if network.name in names]
    measure = partial(measure_egress, session, facts, networks)
    # The hosts of a large fleet probe in turns to limit the load, which a parallel test would defeat.
    egress = cache(measure if count_probe_rounds(len(facts.hosts)) > 1 else start_in_background(measure))

    def prove_and_add_egress(
        focused: Session, focused_facts: FleetFacts, observed: ProofObservations | None
    ) -> Matrix:
        matrix = prove_network(focused, focused_facts, recording=False, observed=observed)
        return add_egress_results(matrix, egress().get(matrix.network, ()))

    proofs = prove_each_network(session, facts, networks, OVERLAY_ONLY, prove_and_add_egress)
    if recording:
        record_proof_results(session, session.found, proofs.values(), is_complete=True, deployment=True)
    return proofs


def restore_anchors(session: Session, plan: Plan, failure: OverweaveError) -> None:
    """Recreate the idle anchor containers after a network replacement was rolled back, and add the network's
    state to ``failure``. The rollback recreates the former network, but not these containers."""
    removals = {s.name: s for s in reversed(plan.steps) if isinstance(s, RemoveNetwork) and s.former}
    for removal in removals.values():
        _restore_network_anchors(session, plan, removal, failure)


def _restore_network_anchors(
    session: Session, plan: Plan, removal: RemoveNetwork, failure: OverweaveError
) -> None:
    assert removal.former
    name = removal.name
    with session.cancel.lifted():
        try:
            network = call_ignoring_404(session.hosts[removal.host].engine.network, name)
            if network is not None and (missing := _plan_missing_anchors(session, plan, name)):
                apply_plan(session, Plan((Stage("anchors", tuple(missing)),)))
        except OverweaveError as e:
            failure.also.append(f"network {name} may lack its anchors: {e.message}")
            return
    if network is None:
        command = shlex.join(("docker", "network", "create", *build_network_create_args(removal.former)))
        failure.also.append(f"network {name} is gone: `{command}` on {removal.host} creates it as it was")
    elif build_existing_network_spec(parse_network(network)) == removal.former:
        failure.also.append(f"network {name} is as it was before")


def _plan_missing_anchors(session: Session, plan: Plan, network: str) -> list[RunContainer]:
    """Return steps that recreate the idle anchor containers which ``plan`` removed and which are still
    missing."""
    hosts, fleet = session.found.hosts, session.fleet.with_network(network)
    removed = {
        step.host: step.name
        for step in plan.steps
        if isinstance(step, RemoveContainer) and step.name == anchor.make_anchor_name(fleet, step.host)
    }
    steps = [
        RunContainer(
            host,
            "it keeps the host in the overlay",
            name,
            anchor.build_anchor_spec(fleet, hosts[host]),
        )
        for host, name in removed.items()
        if call_ignoring_404(session.hosts[host].engine.container, name) is None
    ]
    is_main = network == session.fleet.network.name
    return [step if is_main else anchor.adapt_to_listed_network(step, network, "") for step in steps]
