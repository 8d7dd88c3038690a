"""`overweave destroy-overlay`: remove everything that a deployment made, also if some hosts are dead."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace

from overweave.checks.gather import gather_facts
from overweave.checks.preflight import migration
from overweave.checks.proof.proof_record import forget_proofs
from overweave.core.command import query
from overweave.core.errors import EngineSilent, FleetError, OverweaveError, Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.model import Host
from overweave.core.not_asked import find_unresponsive_hosts
from overweave.deploy.changes import apply_plan
from overweave.deploy.declared.plan import has_declared_networks, plan_declared_removal, strip_listed_networks
from overweave.deploy.membership import plan_remove_traces
from overweave.deploy.project_losses import advise_teardown
from overweave.fleet.converge import converge
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import find_fleet_networks
from overweave.fleet.session import Session
from overweave.network.engines import python
from overweave.network.firewall import plans as firewall
from overweave.network.guard.plans import plan_guard_removal
from overweave.network.planning.leaving import list_reachable_addresses
from overweave.network.planning.network_in_use import check_network_unused, check_removed_network_unused
from overweave.network.tunnel.phases import plan_unused_tunnel_removal
from overweave.network.underlay.addresses import collect_fleet_addresses
from overweave.network.units import monitor, mtu_probing
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.docker.docker_unit import DROP_IN, DROP_IN_FOLDER, FORMER_DROP_IN, STORE_FLAG
from overweave.remote.facts.docker.networks import gather_networks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import LeaveSwarm, Plan, RemoveNetwork, RestartEngine, Step, abbreviate_names

DETACH_STORE_COMMAND = (
    f"rm {DROP_IN_FOLDER}/*-overweave.conf; systemctl daemon-reload; systemctl restart docker"
)
"""The command that lets an engine continue without a store that does not answer (measured with 20.10.5)."""


def gather_teardown_facts(session: Session) -> FleetFacts:
    """Read the state of all hosts before the overlay is destroyed.

    If Docker hangs on a host that uses a cluster store, the raised error says how to run Docker without
    the store.
    """
    try:
        return gather_facts(session)
    except OverweaveError as e:
        silent = [error for error in find_unresponsive_hosts(e).values() if isinstance(error, EngineSilent)]
        for error in silent:
            (store_flag_search,) = session.hosts[error.host].ask(
                query("grep", "-qs", "--", STORE_FLAG, FORMER_DROP_IN, DROP_IN)
            )
            if store_flag_search.ok:
                error.hint = (
                    "it waits for its store: start that, or let the engine continue without it: "
                    f"`{DETACH_STORE_COMMAND}` there. Then run `overweave destroy-overlay` again"
                )
        if silent and isinstance(e, FleetError):
            raise FleetError(e.failures) from e
        raise


def make_teardown(session: Session, facts: FleetFacts, *, alone: bool = False) -> Plan:
    """Plan the removal of the overlay and of everything else that the deployment created.

    ``alone`` means that all of the overlay's hosts that the command did not name are known to be dead. Raises
    `Refused` if only some of the overlay's hosts were named, if a migration is under way, or if users'
    containers are on the overlay.
    """
    raise_refusals(findings_to_refusals(migration.check_no_migration_running(facts)))
    if (name := facts.fleet.network.name) in find_fleet_networks(facts):
        hint = (
            f"`overweave apply-networks --remove {name}` removes only that one; without --network, all are "
            "removed"
        )
        raise Refused(f"{name} is a further network of the fleet, and not its main one", hint=hint)
    try:
        return _build_teardown_plan(session, facts, alone=alone)
    except (Refused, FleetError) as e:
        e.also += advise_teardown(facts)
        if not alone and (dead := find_unnamed_members(facts)):
            e.also.append(format_dead_hosts_hint(session.fleet.network.name, list(dead), session.fleet.names))
        raise


def find_unnamed_members(facts: FleetFacts) -> dict[str, int]:
    """Return the addresses of overlay members that are missing from the command's host list and may be dead,
    each with a Docker port to probe."""
    known = backend_of(facts.fleet).removal.absent(facts)
    return {
        address: known[address]
        for address in sorted(known.keys() - collect_fleet_addresses(facts))
        if normalize_ip(address)
    }


def format_dead_hosts_hint(network: str, dead: Sequence[str], remaining: Sequence[str]) -> str:
    """Return a hint with the command that destroys the overlay without the ``dead`` hosts."""
    command = shlex.join(
        (
            "overweave",
            "destroy-overlay",
            "--network",
            network,
            "--dead",
            ",".join(dead),
            "-H",
            ",".join(remaining),
        )
    )
    return f"-> if {abbreviate_names(dead)} {'are' if dead[1:] else 'is'} gone for good: `{command}`"


def _build_teardown_plan(session: Session, facts: FleetFacts, *, alone: bool) -> Plan:
    """Build one plan that removes the monitors, networks, tunnel, firewall rules and all else that was
    deployed.

    If the backend must do something first, such as start stopped Docker engines, return only the plan for
    that. ``alone`` means that the overlay's hosts that the command did not name are known to be dead.
    """
    backend_removal = backend_of(session.fleet).removal
    if first_plan := backend_removal.prepare_destroy(facts, alone=alone):
        return first_plan
    declared_removal, facts = _plan_declared_networks_removal(session, facts)
    plan = backend_removal.plan_destroy(facts, alone=alone)
    raise_refusals(check_removed_network_unused(facts, plan))
    if facts.fleet.has_store:
        # Imported late: other fleets don't wait for the store's clients.
        from overweave.backends.cluster_store.removal import check_store_only_containers

        raise_refusals(check_store_only_containers(facts, plan, lambda name: session.hosts[name].engine))
    vacated = python.list_vacated_hosts(facts, facts.fleet.names, plan)
    parts = (
        monitor.plan_monitor_removal(facts, vacated, "the deployment created it"),
        declared_removal,
        plan,
        plan_unused_tunnel_removal(facts, plan),
        plan_guard_removal(facts, facts.fleet.names, vacated, plan),
        _plan_firewall_removal(facts, vacated, plan),
        mtu_probing.plan_mtu_probing_removal(facts, vacated),
        python.plan_python_removal(facts, vacated, plan),
    )
    return _mark_end_of_swarm(facts, Plan(tuple(stage for part in parts for stage in part.stages)))


def _mark_end_of_swarm(facts: FleetFacts, plan: Plan) -> Plan:
    """If all managers leave their swarm in the plan, tell the steps that remove networks that it ends."""
    managers = {name for name, host in facts.hosts.items() if host.member.manager}
    leaving = {step.host for step in plan.steps if isinstance(step, LeaveSwarm)}
    if not managers or managers - leaving:
        return plan

    def mark(step: Step) -> Step:
        return replace(step, swarm_ends=True) if isinstance(step, RemoveNetwork) else step

    return Plan(tuple(replace(stage, steps=tuple(map(mark, stage.steps))) for stage in plan.stages))


def _plan_firewall_removal(facts: FleetFacts, vacated: list[str], teardown: Plan) -> Plan:
    """Plan the removal of the firewall rules that the deployment added.

    The rules stay if, after the ``teardown`` plan, a Docker engine still uses the deployment's swarm or
    cluster store for other networks.
    """
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    leaving = {step.host for step in teardown.steps if isinstance(step, LeaveSwarm | RestartEngine)}
    staying = any(host.name not in leaving and (host.uses_store or host.member.there) for host in hosts)
    if staying and not any(host.before and host.before.swarm for host in hosts):
        return Plan()
    return firewall.plan_firewall_removal(facts, vacated)


def _plan_declared_networks_removal(session: Session, facts: FleetFacts) -> tuple[Plan, FleetFacts]:
    """Return the plan that removes the networks made for the inventory's `networks:` list, and the hosts'
    state without these networks.

    While a Docker engine is down, the plan is empty, and the removal is left to the teardown's next round
    of planning. Raises `Refused` if the networks have containers that Overweave did not connect.
    """
    deployed = any(map(has_declared_networks, facts.hosts.values()))
    if not deployed or not all(host.running for host in facts.hosts.values()):
        return Plan(), facts
    found = session.each(session.fleet.names, lambda n: gather_networks(session.hosts[n], devices=False))
    why = "it was made for the inventory, and goes with the overlay"
    reconciliation = plan_declared_removal(facts, found.all(), why=why)
    raise_refusals(reconciliation.refused)
    return reconciliation.plan, strip_listed_networks(facts)


def tear_down(session: Session, plan: Plan, make: Callable[[Session, FleetFacts], Plan]) -> Plan:
    """Apply the plan that destroys the overlay, plan again with ``make`` until nothing is left, and return
    all applied stages. One plan may not be enough, because a stopped engine has to start first."""
    if not session.fleet.has_store:  # A store takes the records with it.
        forget_proofs(session)
    return converge(
        plan,
        lambda next_plan: apply_plan(session, next_plan),
        lambda: make(session, gather_teardown_facts(session)),
    )


def make_teardown_without(session: Session, facts: FleetFacts, dead: Sequence[Host]) -> Plan:
    """Plan the teardown on the hosts that are left when the ``dead`` ones are gone for good."""
    if not dead:
        return make_teardown(session, facts)
    return backend_of(facts.fleet).removal.plan_destroy_without(
        session, facts, _DeadHostsTeardown(session, dead)
    )


@frozen
class _DeadHostsTeardown:
    """The hosts named with --dead, and the operations that a backend needs to plan a teardown without
    them."""

    session: Session
    hosts: Sequence[Host]

    def teardown(self, facts: FleetFacts, *, alone: bool = False) -> Plan:
        """Plan the removal of the overlay from the remaining hosts. ``alone`` means that all its other hosts
        are known to be dead."""
        return make_teardown(self.session, facts, alone=alone)

    def forget(self) -> Plan:
        """Plan the removal of what the remaining hosts still store about the dead hosts."""
        plans = (plan_remove_traces(self.session, host.name, host)[0] for host in self.hosts)
        return Plan(tuple(stage for plan in plans for stage in plan.stages))

    def refuse_unless_gone(self, facts: FleetFacts) -> None:
        """Raise `Refused` unless the overlay is unused, and all its members that are missing from the
        command's host list are dead.

        They must not outnumber the --dead hosts, and none may answer a probe. The two lists can't be
        matched by address, because ssh and the overlay may use different addresses for a host.
        """
        raise_refusals(check_network_unused(facts))
        missing, dead_count = find_unnamed_members(facts), len(self.hosts)
        if len(missing) > dead_count:
            raise Refused(
                f"the overlay has {len(missing)} more hosts, at {abbreviate_names(missing)}, "
                f"and --dead names {dead_count}",
                hint="name each of them: with -H, or with --dead if it is gone for good",
            )
        if alive := list_reachable_addresses(self.session, facts.fleet.names[0], missing):
            raise Refused(
                f"not all other hosts are dead: an engine answers at {abbreviate_names(alive)}",
                hint="name its host with -H, or power it off first",
            )
