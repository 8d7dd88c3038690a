"""`fab destroy-overlay`: remove everything that a deployment made, also if some hosts are dead."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence

from overweave.core.command import query
from overweave.core.errors import EngineSilent, FleetError, OverweaveError, Refused, refuse
from overweave.core.findings import refusals
from overweave.core.frozen import frozen
from overweave.core.model import Host
from overweave.core.not_asked import unanswered
from overweave.networks.declared.plan import has_declared_networks, removal, without_listed
from overweave.overlay import monitor, mtu_probing, python
from overweave.overlay.addresses import own_addresses
from overweave.overlay.changes import apply_plan
from overweave.overlay.converge import converge
from overweave.overlay.firewall import plans as firewall
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.leaving import answering
from overweave.overlay.occupied import in_use
from overweave.overlay.preflight import migration
from overweave.overlay.session import Session
from overweave.overlay.tunnel.phases import remove_unused
from overweave.remote.facts.docker_unit import DROP_IN, DROP_IN_FOLDER, FORMER_DROP_IN, STORE_FLAG
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import gather_networks
from overweave.remote.facts.parsing import ip
from overweave.remote.steps import LeaveSwarm, Plan, RestartEngine, some

from .membership import remove_traces

ON_ITS_OWN = f"rm {DROP_IN_FOLDER}/*-overweave.conf; systemctl daemon-reload; systemctl restart docker"
"""The command that lets an engine continue without a store that does not answer (measured with 20.10.5)."""


def gather_overlay(session: Session) -> FleetFacts:
    """As `gather_facts`. The error about an engine that hangs says how it can continue without its store."""
    try:
        return gather_facts(session)
    except OverweaveError as e:
        silent = [error for error in unanswered(e).values() if isinstance(error, EngineSilent)]
        for error in silent:
            (waits,) = session.hosts[error.host].ask(
                query("grep", "-qs", "--", STORE_FLAG, FORMER_DROP_IN, DROP_IN)
            )
            if waits.ok:
                error.hint = (
                    "it waits for its store: start that, or let the engine continue without it: "
                    f"`{ON_ITS_OWN}` there. Then run `fab destroy-overlay` again"
                )
        if silent and isinstance(e, FleetError):
            raise FleetError(e.failures) from e
        raise


def make_teardown(session: Session, facts: FleetFacts, *, alone: bool = False) -> Plan:
    """Everything that a teardown removes, in order. ``alone``: all that are `absent` are known to be dead.

    Raises `Refused` if only some of the overlay's hosts were named, if a migration is under way, and if
    users' containers are on the overlay.
    """
    refuse(refusals(migration.under_way(facts)))
    try:
        return _make_teardown(session, facts, alone=alone)
    except (Refused, FleetError) as e:
        if not alone and (dead := absent(facts)):
            e.also.append(if_gone(session.fleet.network.name, list(dead), session.fleet.names))
        raise


def absent(facts: FleetFacts) -> dict[str, int]:
    """Addresses of the overlay's machines that were not named and may be dead, each with a port of its
    engine."""
    known = backend_of(facts.fleet).removal.absent(facts)
    return {address: known[address] for address in sorted(known.keys() - own_addresses(facts)) if ip(address)}


def if_gone(network: str, dead: Sequence[str], left: Sequence[str]) -> str:
    command = shlex.join(
        ("fab", "destroy-overlay", "--network", network, "--dead", ",".join(dead), "-H", ",".join(left))
    )
    return f"-> if {some(dead)} {'are' if dead[1:] else 'is'} gone for good: `{command}`"


def _make_teardown(session: Session, facts: FleetFacts, *, alone: bool) -> Plan:
    of_backend = backend_of(session.fleet).removal
    if first := of_backend.prepare_destroy(facts, alone=alone):
        return first
    listed, facts = _without_listed(session, facts)
    plan = of_backend.plan_destroy(facts, alone=alone)
    refuse(in_use(facts, plan))
    refuse(of_backend.unseen_users(session, facts, plan))
    last = python.remove(facts, facts.fleet.names, plan)
    leaving = python.left_by(facts, facts.fleet.names, plan)
    last = Plan(mtu_probing.remove(facts, leaving).stages + last.stages)
    first = monitor.remove(facts, leaving, "the deployment created it")
    parts = (first, listed, plan, remove_unused(facts, plan), _close_firewalls(facts, plan), last)
    return Plan(tuple(stage for part in parts for stage in part.stages))


def _close_firewalls(facts: FleetFacts, teardown: Plan) -> Plan:
    """Engines that stay in the swarm or the store of the deployment, for other networks, keep the rules."""
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    leaving = {step.host for step in teardown.steps if isinstance(step, LeaveSwarm | RestartEngine)}
    staying = any(host.name not in leaving and (host.uses_store or host.member.there) for host in hosts)
    if staying and not any(host.before and host.before.swarm for host in hosts):
        return Plan()
    return firewall.removal(facts, python.left_by(facts, facts.fleet.names, teardown))


def _without_listed(session: Session, facts: FleetFacts) -> tuple[Plan, FleetFacts]:
    """The plan that removes the inventory's networks, and the facts without them. The plan is empty while an
    engine is down: the next plan has them.

    Raises `Refused` if containers are on these networks that Overweave did not connect.
    """
    deployed = any(map(has_declared_networks, facts.hosts.values()))
    if not deployed or not all(host.running for host in facts.hosts.values()):
        return Plan(), facts
    found = session.each(session.fleet.names, lambda n: gather_networks(session.hosts[n], devices=False))
    why = "it was made for the inventory, and goes with the overlay"
    reconciliation = removal(facts, found.all(), why=why)
    refuse(reconciliation.refused)
    return reconciliation.plan, without_listed(facts)


def tear_down(session: Session, plan: Plan, make: Callable[[Session, FleetFacts], Plan]) -> None:
    """Apply a teardown, and plan again until nothing is left: a stopped engine has to start first."""
    backend_of(session.fleet).removal.begin_destroy(session)
    converge(plan, lambda one: apply_plan(session, one), lambda: make(session, gather_overlay(session)))


def make_teardown_without(session: Session, facts: FleetFacts, dead: Sequence[Host]) -> Plan:
    """As `make_teardown`, for the hosts that are left."""
    if not dead:
        return make_teardown(session, facts)
    return backend_of(facts.fleet).removal.plan_destroy_without(session, facts, _Dead(session, dead))


@frozen
class _Dead:
    session: Session
    hosts: Sequence[Host]

    def teardown(self, facts: FleetFacts, *, alone: bool = False) -> Plan:
        return make_teardown(self.session, facts, alone=alone)

    def forget(self) -> Plan:
        plans = (remove_traces(self.session, host.name, host)[0] for host in self.hosts)
        return Plan(tuple(stage for plan in plans for stage in plan.stages))

    def refuse_unless_gone(self, facts: FleetFacts) -> None:
        """ssh may know the dead by other addresses than the overlay does, so they are counted, and called."""
        missing, named = absent(facts), len(self.hosts)
        if len(missing) > named:
            raise Refused(
                f"the overlay has {len(missing)} more hosts, at {some(missing)}, and --dead names {named}",
                hint="name each of them: with -H, or with --dead if it is gone for good",
            )
        if alive := answering(self.session, facts.fleet.names[0], missing):
            raise Refused(
                f"not all other hosts are dead: an engine answers at {some(alive)}",
                hint="name its host with -H, or power it off first",
            )
