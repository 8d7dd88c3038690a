"""`fab validate-overlay`: prove the overlay without deploying."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from overweave.core.errors import refuse
from overweave.core.image_names import listed_name
from overweave.overlay.proof.booting import after_boot
from overweave.overlay.proof.choice import Choice
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.place import refuse_one, refuse_without_network, running_anchors
from overweave.overlay.proof.run import prove
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, ProvideImage, Stage, make_plan

from . import gateway_bridge
from .backend import backend_of
from .changes import apply_plan
from .doctor.lower_layers import causes_first, explain_hanging
from .gather import gather_facts
from .images import missing_archives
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
    with probing(session, facts, new=new, joining=session.fleet.names if new else ()):
        return prove(session, facts, choice)


@contextlib.contextmanager
def probing(session: Session, facts: FleetFacts, *, new: bool, joining: Sequence[str] = ()) -> Iterator[None]:
    """Prepare the hosts for the proof in the block: remove what a killed proof has left, and bring the
    probe's image if the proof runs ``new`` containers. ``joining``: hosts that need their gateway bridge."""
    if not new and not has_probes(facts.hosts.values()):
        yield
        return
    if new:
        refuse(missing_archives(session.fleet))
    with session.turn():
        # Since they were gathered, another reader may have brought or removed all of this.
        facts = gather_facts(session) if session.lock.shared else facts
        image = session.fleet.images.probe
        running = {name: engine for name, engine in facts.engines.items() if new and engine.running}
        lacking = [name for name, engine in running.items() if listed_name(image) not in engine.images]
        archive = session.fleet.images.archive_of(image)
        left_over = tuple(step for host in facts.hosts.values() for step in remove_left_over_probes(host))
        images = tuple(ProvideImage(name, "the proof runs it", image, archive) for name in lacking)
        bridges = gateway_bridge.make_bridge_first(Plan(), facts, joining)
        # An empty plan would be in the hosts' audit logs, and routine proofs would rotate the changes away.
        if plan := make_plan(*bridges.stages, Stage("left over", left_over), Stage("image", images)):
            apply_plan(session, plan)
        try:
            yield
        finally:
            session.each(lacking, lambda name: session.hosts[name].engine.remove_image(image))
