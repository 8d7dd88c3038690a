"""`overweave validate-overlay`: prove the overlay without deploying."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Sequence

from overweave.core.errors import raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.grouping import group_by_key
from overweave.core.image_names import normalise_image_name
from overweave.core.protocols import call_ignoring_404
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import list_networks
from overweave.fleet.session import Session
from overweave.fleet.step_context import build_step_context
from overweave.network.engines import python
from overweave.network.engines.image_sources import check_image_steps
from overweave.network.engines.images import (
    choose_probe_image,
    make_busybox_step,
    make_image_step,
    require_step_archives,
)
from overweave.network.planning import anchor, gateway_bridge
from overweave.network.planning.anchor import find_running_anchors
from overweave.network.planning.network import has_leftover_probes, remove_left_over_probes
from overweave.remote.apply.run import apply
from overweave.remote.facts.docker.engine import parse_images
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, ProvideImage, Stage, make_plan

from .doctor.lower_layers import explain_hanging_engines, refuse_with_root_cause
from .gather import gather_facts
from .proof.booting import wait_for_boot_anchors
from .proof.choice import Choice
from .proof.each_network import pick_decisive_proof, prove_each_network
from .proof.matrix import Matrix
from .proof.pairs import ProofObservations
from .proof.proof_target import refuse_without_network, require_two_hosts
from .proof.run import prove


def validate(
    session: Session,
    choice: Choice,
    facts: FleetFacts | None = None,
    observed: ProofObservations | None = None,
) -> Matrix:
    """Run `overweave validate-overlay`: test the existing network's connectivity without deploying. Pass
    ``facts`` if they were just gathered, and ``observed`` if the checks were just made.

    Removes the probe containers that a killed run has left. If the test needs new containers, hosts that lack
    their image get it temporarily. Before any change, raises what `require_two_hosts` does, and `Refused` if
    there is no network.
    """
    explain_hanging_engines(session)
    require_two_hosts(session)
    facts = wait_for_boot_anchors(session, facts or gather_facts(session))
    with refuse_with_root_cause(session, facts):
        refuse_without_network(session, facts, choice)
    without_probe = find_running_anchors(facts) | backend_of(facts.fleet).drained(facts)
    needs_probes = choice.fresh or len(without_probe) < len(session.fleet.names)
    if needs_probes and backend_of(facts.fleet).traits.needs_anchors:
        network = facts.fleet.network.name
        if unanchored_hosts := [
            name for name in session.fleet.names if not anchor.has_container_on(facts.hosts[name], network)
        ]:
            session.progress("", f"when the probes end, {anchor.format_restart_warning(unanchored_hosts)}")
    with prepare_hosts_for_proof(
        session, facts, new=needs_probes, joining=session.fleet.names if needs_probes else ()
    ):
        return prove(session, facts, choice, observed=observed)


def validate_all_networks(session: Session, choice: Choice) -> Matrix:
    """Validate each of the fleet's networks. Return the first proof that failed, or else the main one's."""
    facts = gather_facts(session)
    proofs = prove_each_network(
        session,
        facts,
        list_networks(facts),
        choice,
        lambda focused, focused_facts, observed: validate(focused, choice, focused_facts, observed),
    )
    return pick_decisive_proof(proofs)


@contextlib.contextmanager
def prepare_hosts_for_proof(
    session: Session, facts: FleetFacts, *, new: bool, joining: Sequence[str] = ()
) -> Iterator[None]:
    """Prepare the hosts for a connectivity test in the block: remove leftover probe containers, and provide
    images temporarily.

    The probe image is provided if the test starts ``new`` containers, and busybox if a host has no Python.
    ``joining`` are the hosts that need docker_gwbridge.
    """
    fleet, without_python = facts.fleet, python.list_hosts_without_python(facts)
    if not new and not without_python and not has_leftover_probes(facts.hosts.values()):
        yield
        return
    running = [name for name in fleet.names if facts.hosts[name].running]
    with session.turn():
        # Since they were gathered, another reader may have brought or removed all of this.
        facts = gather_facts(session) if session.lock.shared else facts
        images = [
            *(
                make_image_step(fleet, n, choose_probe_image(fleet, facts.hosts[n]), "the proof runs it")
                for n in running
                if new
            ),
            *(make_busybox_step(fleet, n, without_python) for n in running if without_python),
        ]
        left_over = tuple(step for host in facts.hosts.values() for step in remove_left_over_probes(host))
        bridges = gateway_bridge.prepend_bridge_creation(Plan(), facts, joining)
        with provide_images_temporarily(session, facts, images):
            # An empty plan would be in the hosts' audit logs, and routine proofs would rotate changes away.
            if plan := make_plan(*bridges.stages, Stage("left over", left_over)):
                apply(plan, build_step_context(session))
            yield


@contextlib.contextmanager
def provide_images_temporarily(
    session: Session, facts: FleetFacts, wanted: Iterable[ProvideImage]
) -> Iterator[None]:
    """Give hosts the ``wanted`` images that they lack, and remove these after the block. Raises `Refused`,
    before any change, if a host can't get them."""
    distinct = {(step.host, step.image): step for step in wanted}
    by_host = group_by_key((host, step) for (host, _), step in distinct.items())

    def list_missing_images(host: str) -> list[ProvideImage]:
        # Not from the facts: since then, another reader may have brought or removed an image.
        images = parse_images(session.hosts[host].engine.images())
        return [step for step in by_host[host] if normalise_image_name(step.image) not in images]

    def remove_lent_images(host: str) -> None:
        """Remove the images that were put on a host only for the duration of the block."""
        for step in missing_by_host[host]:
            call_ignoring_404(session.hosts[host].engine.remove_image, step.image)

    with session.turn():
        missing_by_host = session.each(by_host, list_missing_images).all()
        steps = tuple(step for host_steps in missing_by_host.values() for step in host_steps)
        require_step_archives(steps)
        raise_refusals(findings_to_refusals(check_image_steps(session, facts, steps)))
        try:
            if plan := make_plan(Stage("image", steps)):
                apply(plan, build_step_context(session))
            yield
        finally:
            with session.cancel.lifted():
                session.each(missing_by_host, remove_lent_images)
