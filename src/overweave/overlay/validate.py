"""`fab validate-overlay`: prove the overlay without deploying."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from overweave.overlay.proof.booting import wait_for_boot_anchors
from overweave.overlay.proof.choice import Choice
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.run import prove
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, make_plan

from .changes import apply_plan
from .doctor.lower_layers import explain_hanging_engines, refuse_with_root_cause
from .engines import python
from .engines.image_sources import provide_images_temporarily
from .engines.images import choose_probe_image, make_busybox_step, make_image_step
from .fleet_networks import list_networks
from .gather import gather_facts
from .interface.lookup import backend_of
from .planning import anchor, gateway_bridge
from .planning.network import has_leftover_probes, remove_left_over_probes
from .proof.each_network import pick_decisive_proof, prove_each_network
from .proof.proof_target import find_running_anchors, refuse_without_network, require_two_hosts
from .session import Session


def validate(session: Session, choice: Choice, facts: FleetFacts | None = None) -> Matrix:
    """Run `fab validate-overlay`: test the existing network's connectivity without deploying. Pass ``facts``
    if they were just gathered.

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
    if needs_probes and backend_of(facts.fleet).needs_anchors:
        network = facts.fleet.network.name
        if unanchored_hosts := [
            name for name in session.fleet.names if not anchor.has_container_on(facts.hosts[name], network)
        ]:
            session.progress("", f"when the probes end, {anchor.format_restart_warning(unanchored_hosts)}")
    with prepare_hosts_for_proof(
        session, facts, new=needs_probes, joining=session.fleet.names if needs_probes else ()
    ):
        return prove(session, facts, choice)


def validate_all_networks(session: Session, choice: Choice) -> Matrix:
    """Validate each of the fleet's networks. Return the first proof that failed, or else the main one's."""
    facts = gather_facts(session)
    proofs = prove_each_network(
        session,
        facts,
        list_networks(facts),
        lambda focused, focused_facts: validate(focused, choice, focused_facts),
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
                apply_plan(session, plan)
            yield
