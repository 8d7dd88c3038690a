"""`fab replace-host`: a new machine takes the place of a dead one."""

from __future__ import annotations

from dataclasses import replace

from overweave.overlay.session import Session
from overweave.remote.steps import ChangeRole, Plan, RemoveNode

from .add import add, make_add
from .change import Before, Change, until_gone
from .remove_dead import make_forget


def make_replace(session: Session, name: str, *, address: str = "") -> tuple[Plan, Plan, str]:
    """What removing the old machine's traces would do, what adding the new machine would do, and the old
    machine's address. Raises `Refused` with everything that prevents either."""
    gone, address = make_forget(session, name, session.fleet.host(name), address=address)
    if any(isinstance(step, ChangeRole) for step in gone.steps) and not session.fleet.swarm.managers:
        # The old machine was a manager, and the swarm would have one too few.
        hosts = tuple(
            replace(host, manager=host.manager or host.name == name) for host in session.fleet.hosts
        )
        session.fleet = replace(session.fleet, hosts=hosts)
    removed = [step.node for step in gone.steps if isinstance(step, RemoveNode)]
    return gone, make_add(session, (name,), removed), address


def swap(session: Session, name: str, before: Before, *, address: str = "") -> Change:
    """Remove the traces of a dead machine, and add the one that has its name now."""
    gone, added, address = make_replace(session, name, address=address)
    shown = Plan(gone.stages + added.stages)
    before(shown)
    host = session.fleet.host(name)
    steps, done = until_gone(
        session, gone, lambda: make_forget(session, name, host, address=address)[0], lambda plan: None
    )

    def again(plan: Plan) -> None:
        # The first plan was made while the old machine's traces were still there, so this one may differ.
        if plan and plan != added:
            before(plan)

    then = add(session, (name,), again)
    done.steps += then.done.steps
    return Change(Plan(steps.stages + then.plan.stages), done, address, then.matrix)
