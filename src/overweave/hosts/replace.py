"""`fab replace-host`: a new machine takes the place of a dead one."""

from __future__ import annotations

from overweave.overlay.backend import backend_of
from overweave.overlay.session import Session
from overweave.remote.steps import Plan

from .add import add, make_add
from .change import Before, Change, until_gone
from .remove_dead import make_forget


def make_replace(session: Session, name: str, *, address: str = "") -> tuple[Plan, Plan, str]:
    """What removing the old machine's traces would do, what adding the new machine would do, and the old
    machine's address. Raises `Refused` with everything that prevents either."""
    gone, address = make_forget(session, name, session.fleet.host(name), address=address)
    session.continue_with(backend_of(session.fleet).removal.with_successor(session.fleet, name, gone))
    return gone, make_add(session, (name,), after=gone), address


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
