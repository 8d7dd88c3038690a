"""Applies plans to the hosts of a session, and proves the overlay after a change."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import NoReturn, cast

from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.parallel import meanwhile
from overweave.core.protocols import unless_gone
from overweave.core.store_protocols import KeyValue
from overweave.overlay.check.egress import measure_egress, with_egress
from overweave.overlay.doctor import repair
from overweave.overlay.proof.again import prove_until_settled
from overweave.overlay.proof.choice import OVERLAY_ONLY, Choice
from overweave.overlay.proof.matrix import CHECKS, Matrix, Pair
from overweave.overlay.proof.place import running_anchors
from overweave.overlay.proof.proof_record import record
from overweave.overlay.proof.run import prove
from overweave.remote.apply.fleet_context import Done, StepContext
from overweave.remote.apply.run import apply
from overweave.remote.facts.engine import parse_network
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveContainer, RemoveNetwork, RunContainer, Stage
from overweave.remote.undo import network_words

from . import anchor
from .gather import gather_facts
from .interface.lookup import backend_of, no_store
from .network import spec_of
from .session import Session
from .tunnel.move import unrouted


@frozen
class _NoStore:
    fleet: Fleet

    def __getattr__(self, name: str) -> NoReturn:
        raise no_store(self.fleet)


def step_context(session: Session) -> StepContext:
    """What `apply` needs. A health gate can have the pairs of its hosts proven."""

    def prove_pairs_of(hosts: Sequence[str]) -> None:
        facts = gather_facts(session)
        # Hosts whose turn in a move is still to come send in clear.
        matrix = proven(session, facts, Choice(names=CHECKS) if unrouted(facts) else OVERLAY_ONLY)
        red = [p for p in matrix.red if p.source in hosts or p.target in hosts]
        if red:
            raise OverweaveError(
                f"the proof is red for {red_pairs(red)}",
                hint=matrix.causes[0].summary if matrix.causes else "`fab status` shows the gossip",
            )
        if matrix.failed and not matrix.red:
            raise OverweaveError(f"the proof is red: {matrix.summary}", hint="see `fab validate-overlay`")

    def store(at: str = "") -> KeyValue:
        return backend_of(session.fleet).store(session, at) or cast(KeyValue, _NoStore(session.fleet))

    return StepContext(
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


def apply_plan(session: Session, plan: Plan, done: Done | None = None) -> Done:
    return apply(plan, step_context(session), done)


def red_pairs(red: Sequence[Pair]) -> str:
    return ", ".join(f"{p.source} -> {p.target} ({' '.join(p.failed)})" for p in red[:10])


def proven(
    session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY, *, recording: bool = True
) -> Matrix:
    """The proof after a change. `again.prove_until_settled` says what follows a red one.

    An engine keeps the FDB entry of a container that is gone. If another host gets the container's address,
    packets go astray until somebody removes the entry (moby#52661; measured with two anchors that were
    replaced and got each other's addresses).
    """
    known = [facts]
    return prove_until_settled(
        lambda: prove(session, known.pop() if known else gather_facts(session), choice, recording=recording),
        lambda: repair.repair_entries(session, step_context(session)),
        clock=session.clock,
        progress=session.progress,
        seconds=backend_of(session.fleet).convergence_seconds,
    )


def proven_with_egress(session: Session, facts: FleetFacts) -> Matrix:
    """The proof at the end of a deployment. Egress is measured once, beside the pairs: it waits by itself
    until a failure has lasted, and does not depend on engines that learn of each other late."""
    egress = meanwhile(lambda: measure_egress(session, facts))
    matrix = with_egress(proven(session, facts, recording=False), egress())
    if running_anchors(facts):
        record(session, session.found, matrix, whole=True, deployment=True)
    return matrix


def bring_back_anchors(session: Session, plan: Plan, failed: OverweaveError) -> None:
    """The rollback of a plan that replaces the network creates the former one again, but not its anchors.
    Run these, and add the state of the network to the error."""
    removal = next((s for s in plan.steps if isinstance(s, RemoveNetwork) and s.former), None)
    if removal is None or removal.former is None:
        return
    name = removal.name
    with session.cancel.lifted():
        try:
            network = unless_gone(session.hosts[removal.host].engine.network, name)
            if network is not None:
                apply_plan(session, Plan((Stage("anchors", tuple(_missing_anchors(session, plan))),)))
        except OverweaveError as e:
            failed.also.append(f"network {name} may lack its anchors: {e.message}")
            return
    if network is None:
        command = shlex.join(("docker", "network", "create", *network_words(removal.former)))
        failed.also.append(f"network {name} is gone: `{command}` on {removal.host} creates it as it was")
    elif spec_of(parse_network(network)) == removal.former:
        failed.also.append(f"network {name} is as it was before")


def _missing_anchors(session: Session, plan: Plan) -> list[RunContainer]:
    hosts = session.found.hosts
    removed = {
        step.host: step.name
        for step in plan.steps
        if isinstance(step, RemoveContainer) and step.name == anchor.name(session.fleet, step.host)
    }
    return [
        RunContainer(host, "it keeps the host in the overlay", name, anchor.spec(session.fleet, hosts[host]))
        for host, name in removed.items()
        if unless_gone(session.hosts[host].engine.container, name) is None
    ]
