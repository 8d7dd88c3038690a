"""`fab add-host`, `remove-host` and `replace-host`.

Each task has a function that only plans, and one that applies and proves. Both raise `Refused`, or
`FleetError` with several of them, for everything that prevents the change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial

from overweave.core.errors import Refused, refuse
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Host
from overweave.networks.declared.plan import departing, has_declared_networks
from overweave.overlay import changes, deploy, monitor, mtu_probing, python
from overweave.overlay.converge import converge
from overweave.overlay.doctor import repair
from overweave.overlay.firewall import plans as firewall
from overweave.overlay.firewall.run import with_rules
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.leaving import WHY, gather_live
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.proof_record import is_proven
from overweave.overlay.session import Session
from overweave.overlay.tunnel import phases as tunnel
from overweave.overlay.tunnel.connections import lost_address
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts import networks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import Plan, Stage

ROUNDS = 4
"""Plans in a row until no host knows the removed one any more: a late packet can bring FDB entries back."""

Before = Callable[[Plan], None]
"""Called with the plan before anything changes. It may raise to stop there."""


@frozen
class Change:
    """``address`` is the removed host's, "" if nobody knew it. ``matrix`` is None if the hosts already have a
    proof of this very state, or if the network does not exist."""

    plan: Plan
    done: Done
    address: str
    matrix: Matrix | None = None


def make_add(session: Session, names: Collection[str], after: Plan | None = None) -> Plan:
    """The plan that adds these hosts, ``after`` the one that forgets a dead host."""
    checked, facts = deploy.preflight(session)
    if after:
        facts = backend_of(facts.fleet).removal.facts_after(facts, after)
    return deploy.make_deployment(session, facts, checked=checked, about=names)


def add(session: Session, names: Collection[str], before: Before) -> Change:
    """Deploy to these hosts only, and prove all pairs. A fault of another host is only a warning."""
    deployment = deploy.deploy(session, about=names, before=before)
    if deployment.plan:
        # An engine writes no FDB entry for a new container if it still remembers an earlier one with the same
        # address and VTEP, even one on another machine (measured). The first packets hide that.
        repair.repair_entries(session, changes.step_context(session))
    return Change(deployment.plan, deployment.done, "", deployment.matrix)


def make_leave(
    session: Session, name: str, *, disconnect: bool = False, address: str = ""
) -> tuple[Plan, str]:
    """The plan that removes a host that answers, and the host's address unless it was given."""
    if session.fleet.names == (name,):
        hint = "to remove the overlay from it, run `fab destroy-overlay`"
        raise Refused("it is the only host", host=name, hint=hint)
    live = gather_live(session)
    address = address or live.vteps.get(name, "")
    removal = backend_of(session.fleet).removal
    plan, address = removal.plan_leave(session, live, name, address, disconnect=disconnect)
    out_of_tunnel = tunnel.leave(live.facts, name, address)
    last = python.remove(live.facts, (name,), plan)
    last = Plan(
        mtu_probing.remove(live.facts, python.left_by(live.facts, (name,), plan)).stages + last.stages
    )
    first = monitor.forget(live.facts, name, address).stages + _remove_listed_networks(session, live, name)
    plan = Plan(first + plan.stages + out_of_tunnel.stages + last.stages)
    return _with_firewalls(session, live.facts, plan, name, address), address


def _with_firewalls(session: Session, facts: FleetFacts, plan: Plan, name: str, *addresses: str) -> Plan:
    """A host that takes over a role gets its rules first. In the end, no firewall knows the one that left."""
    if facts.fleet.open_firewall:
        staying = {*facts.fleet.names} - {name}
        fleet = backend_of(facts.fleet).removal.roles_after(facts.fleet, plan).only(staying)
        then = with_rules(session, facts.with_fleet(fleet))
        opened = firewall.opening(then)
        closed = firewall.closing(then, opened, gone=firewall.addresses_of(facts, name, addresses))
        plan = Plan(opened.stages + plan.stages + closed.stages)
    return Plan(plan.stages + firewall.removal(facts, {name} & facts.hosts.keys()).stages)


def _remove_listed_networks(session: Session, live: Live, name: str) -> tuple[Stage, ...]:
    """Those of the inventory. Raises `Refused` if containers are on them that Overweave did not connect."""
    if not has_declared_networks(live.facts.hosts[name]):
        return ()
    host_networks = networks.gather_networks(session.hosts[name], devices=False)
    reconciliation = departing(live.facts, host_networks, WHY)
    refuse(reconciliation.refused)
    return reconciliation.plan.stages


def leave(session: Session, name: str, before: Before, *, disconnect: bool = False) -> Change:
    """Remove a host until it is as it was before and no other host knows it; then prove the others."""
    make = partial(make_leave, session, name, disconnect=disconnect)
    plan, address = make()
    before(plan)
    change = _until_gone(session, plan, address, make)
    return _prove_others(session, {*session.fleet.names} - {name}, change)


def make_forget(session: Session, name: str, host: Host | None, *, address: str = "") -> tuple[Plan, str]:
    """As `remove_traces`, and the monitors and the firewalls forget the host."""
    plan, address = remove_traces(session, name, host, address=address)
    plan = Plan(plan.stages + monitor.forget(session.found, name, address).stages)
    return _with_firewalls(
        session, session.found, plan, name, address, host.access.address if host else name
    ), address


def remove_traces(session: Session, name: str, host: Host | None, *, address: str = "") -> tuple[Plan, str]:
    """The plan that removes a dead host from the overlay, and the address that it had.

    If the session has a host of that name, it is a new machine, and only the old machine's traces are
    removed. ``host`` is the inventory's entry; ``address`` is the old address, if the user named it.
    """
    live = gather_live(session)
    lost = lost_address(live.facts, {name, address, host.access.address if host else name} - {""})
    plan, address = backend_of(session.fleet).removal.plan_forget(session, live, name, host, lost or address)
    if not lost:
        return plan, address
    others = live.facts.with_fleet(live.fleet.only({*live.fleet.names} - {name}))
    return Plan(plan.stages + tunnel.forget(others, lost).stages), address


def forget(session: Session, name: str, host: Host | None, before: Before, *, address: str = "") -> Change:
    """Remove a host that is gone for good, and prove the others."""
    make = partial(make_forget, session, name, host)
    plan, address = make(address=address)
    before(plan)
    return _prove_others(session, session.fleet.names, _until_gone(session, plan, address, make))


def make_replace(session: Session, name: str, *, address: str = "") -> tuple[Plan, Plan, str]:
    """The plans that remove the old machine's traces and add the new one, and the old machine's address."""
    gone, address = remove_traces(session, name, session.fleet.host(name), address=address)
    session.continue_with(backend_of(session.fleet).removal.with_successor(session.fleet, name, gone))
    return gone, make_add(session, (name,), after=gone), address


def swap(session: Session, name: str, before: Before, *, address: str = "") -> Change:
    """Remove the traces of a dead machine, and add the one that has its name now."""
    gone, added, address = make_replace(session, name, address=address)
    before(Plan(gone.stages + added.stages))
    first = _until_gone(
        session, gone, address, partial(remove_traces, session, name, session.fleet.host(name))
    )

    def again(plan: Plan) -> None:
        # The first plan was made while the old machine's traces were still there, so this one may differ.
        if plan and plan != added:
            before(plan)

    then = add(session, (name,), again)
    first.done.steps += then.done.steps
    return replace(first, plan=Plan(first.plan.stages + then.plan.stages), matrix=then.matrix)


def _until_gone(session: Session, plan: Plan, address: str, make: Callable[..., tuple[Plan, str]]) -> Change:
    """Apply a plan, and then what ``make`` still finds to do for this address."""
    done = Done()
    applied = converge(
        plan,
        lambda one: changes.apply_plan(session, one, done),
        lambda: make(address=address)[0],
        rounds=ROUNDS,
        left="the host has left traces",
        hint="run the same command again; `fab doctor` shows what else is wrong",
    )
    return Change(applied, done, address)


def _prove_others(session: Session, names: Collection[str], change: Change) -> Change:
    """Add a proof of the hosts that stay, unless the network is missing or this state is already proven."""
    backend, network = backend_of(session.fleet), session.fleet.network.name
    rest = session.with_fleet(backend.removal.roles_after(session.fleet, change.plan).only(names))
    facts = gather_facts(rest)
    if backend.plan_deploy(facts, ALL_AT_ONCE):
        session.progress("", "`fab deploy-overlay` has work on the other hosts: see `fab plan-overlay`")
    if not all(host.network(network) for host in facts.hosts.values()):
        session.progress("", f"no proof: network {network} is missing on some of the other hosts")
        return change
    if not change.plan and is_proven(rest, facts):
        return change
    return replace(change, matrix=changes.proven(rest, facts))
