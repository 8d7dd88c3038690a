"""What the tasks that add, remove and replace hosts share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from overweave.core.errors import refuse
from overweave.core.model import ALL_AT_ONCE
from overweave.networks.declared.removal import carries_listed, departing
from overweave.overlay import changes
from overweave.overlay.backend import backend_of
from overweave.overlay.converge import converge
from overweave.overlay.gather import gather_facts
from overweave.overlay.leaving import WHY
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.noted import noted
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.apply.world import Done
from overweave.remote.facts import networks
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.live import Live
from overweave.remote.steps import Plan, Stage

ROUNDS = 4
"""Plans in a row until no host knows the removed one any more: a late packet can bring rows back."""

Before = Callable[[Plan], None]
"""Called with the plan before anything changes. It may raise to stop there."""


@dataclass(frozen=True)
class Change:
    """``address`` is the removed host's, "" if nobody knew it. ``matrix`` is None if the hosts already have a
    proof of this very state, or if the network does not exist."""

    plan: Plan
    done: Done
    address: str
    matrix: Matrix | None


def listed_networks(session: Session, live: Live, name: str) -> tuple[Stage, ...]:
    """The stages that remove the host's networks from the inventory's list. Raises `Refused` if containers
    are on them that Overweave did not connect."""
    if not carries_listed(live.facts.hosts[name]):
        return ()
    host_networks = networks.gather_networks(session.hosts[name], devices=False)
    reconciliation = departing(live.facts, host_networks, WHY)
    refuse(reconciliation.refused)
    return reconciliation.plan.stages


def until_gone(session: Session, plan: Plan, again: Callable[[], Plan], before: Before) -> tuple[Plan, Done]:
    """Carry out a plan, and then what is still left to do. Only the first plan is shown."""
    before(plan)
    done = Done()
    steps = converge(
        plan,
        lambda one: apply(one, changes.world(session), done),
        again,
        rounds=ROUNDS,
        left="the host has left traces",
        hint="run the same command again; `fab doctor` shows what else is wrong",
    )
    return steps, done


def prove_others(session: Session, names: Sequence[str], change: Change) -> Change:
    """Add a proof of the hosts that stay, unless the network is missing or this state is already proven."""
    backend = backend_of(session.fleet)
    rest = session.with_fleet(backend.removal.roles_after(session.fleet, change.plan).only(names))
    facts = gather_facts(rest)
    if backend.plan_deploy(facts, ALL_AT_ONCE):
        session.progress("", "`fab deploy-overlay` has work on the other hosts: see `fab plan-overlay`")
    engines = [host.engine for host in facts.hosts.values()]
    if not all(isinstance(e, Engine) and e.network(rest.fleet.network.name) for e in engines):
        session.progress(
            "", f"no proof: network {rest.fleet.network.name} is missing on some of the other hosts"
        )
        return change
    if not change.plan and noted(rest, facts):
        return change
    return replace(change, matrix=changes.proven(rest, facts))
