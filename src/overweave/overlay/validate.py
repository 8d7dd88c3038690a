"""`fab validate-overlay`: prove the overlay without deploying."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from overweave.overlay.proof.booting import after_boot
from overweave.overlay.proof.choice import Choice
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.place import refuse_one, refuse_without_network, running_anchors
from overweave.overlay.proof.run import prove
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, make_plan

from . import anchor, gateway_bridge, python
from .changes import apply_plan
from .doctor.lower_layers import causes_first, explain_hanging
from .gather import gather_facts
from .image_sources import lent
from .images import busybox_for, probe_image, provide
from .interface.lookup import backend_of
from .network import has_probes, remove_left_over_probes
from .session import Session


def validate(session: Session, choice: Choice, facts: FleetFacts | None = None) -> Matrix:
    """Prove without deploying. ``facts`` are those that the caller has just gathered.

    Removes the probes that a killed run has left. If the proof needs new containers, hosts that lack the
    probe's image get it, and lose it afterwards. Before any change, raises what `refuse_one` does, and
    `Refused` if there is no network.
    """
    explain_hanging(session)
    refuse_one(session)
    facts = after_boot(session, facts or gather_facts(session))
    with causes_first(session, facts):
        refuse_without_network(session, facts, choice)
    without_probe = running_anchors(facts) | backend_of(facts.fleet).drained(facts)
    new = choice.fresh or len(without_probe) < len(session.fleet.names)
    if new and backend_of(facts.fleet).needs_anchors:
        network = facts.fleet.network.name
        if alone := [name for name in session.fleet.names if not anchor.is_held(facts.hosts[name], network)]:
            session.progress("", f"when the probes end, {anchor.needs_restart(alone)}")
    with probing(session, facts, new=new, joining=session.fleet.names if new else ()):
        return prove(session, facts, choice)


@contextlib.contextmanager
def probing(session: Session, facts: FleetFacts, *, new: bool, joining: Sequence[str] = ()) -> Iterator[None]:
    """Prepare the hosts for the proof in the block: remove what a killed proof has left, and lend them the
    probe's image if the proof runs ``new`` containers, and busybox if a host has no Python. ``joining``:
    hosts that need their gateway bridge."""
    fleet, without_python = facts.fleet, python.lacking(facts)
    if not new and not without_python and not has_probes(facts.hosts.values()):
        yield
        return
    running = [name for name in fleet.names if facts.hosts[name].running]
    with session.turn():
        # Since they were gathered, another reader may have brought or removed all of this.
        facts = gather_facts(session) if session.lock.shared else facts
        images = [
            *(
                provide(fleet, n, probe_image(fleet, facts.hosts[n]), "the proof runs it")
                for n in running
                if new
            ),
            *(busybox_for(fleet, n, without_python) for n in running if without_python),
        ]
        left_over = tuple(step for host in facts.hosts.values() for step in remove_left_over_probes(host))
        bridges = gateway_bridge.make_bridge_first(Plan(), facts, joining)
        with lent(session, facts, images):
            # An empty plan would be in the hosts' audit logs, and routine proofs would rotate changes away.
            if plan := make_plan(*bridges.stages, Stage("left over", left_over)):
                apply_plan(session, plan)
            yield
