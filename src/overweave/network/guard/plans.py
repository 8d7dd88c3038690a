"""Plans whom each host's guard admits, and to which ports. Pure.

An address is admitted before a change needs it. It is dropped only when the facts show that no member has it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.render import render_template
from overweave.fleet.interface.lookup import backend_of, describe_control_plane, serves_other_network
from overweave.network.engines.python import list_hosts_losing_services
from overweave.network.guard_script import render_guard_script
from overweave.network.required_ports import get_monitor_peer_port
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.underlay.tunnel_interface import get_tunnel_ips
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.guard import MEMBERS_FILE, SCRIPT, UNIT_FILE, Members
from overweave.remote.steps import Plan, Stage, Step, abbreviate_names, make_plan
from overweave.remote.steps.guard import RemoveGuard, SetGuard
from overweave.remote.steps.monitor import RunMonitor

STAGE = "guard"
INSTALL_REASON = "nobody else may send into the overlay"


@frozen
class GuardNeeds:
    """What the guards have to admit and to close, once the plan ``pending`` has run."""

    facts: FleetFacts
    pending: Plan = Plan()

    @cached_property
    def host_addresses(self) -> dict[str, set[str]]:
        """The addresses from which each host's packets may arrive: its own in and outside of a tunnel, and
        that of a router in front of it."""
        facts, backend = self.facts, backend_of(self.facts.fleet)
        planes = (choose_underlay_addresses(facts)[0], backend.control_addresses(facts))
        known = [{name: advertise.address for name, advertise in plane.items()} for plane in planes]
        known += [backend.routers(facts), backend.routers(facts, control=True)]
        known += [get_tunnel_ips(facts)] if facts.fleet.tunnel else []
        known += [{name: host.advertised for name, host in facts.hosts.items()}]
        return {
            name: {address for by_host in known if (address := normalize_ip(by_host.get(name, "")))}
            for name in facts.fleet.names
        }

    @cached_property
    def addresses(self) -> frozenset[str]:
        """The addresses of the run's hosts, and those of other members that the control plane names."""
        others = map(normalize_ip, describe_control_plane(self.facts).other_addresses)
        return frozenset(filter(None, others)).union(*self.host_addresses.values())

    @cached_property
    def _knows_all_members(self) -> bool:
        plane = describe_control_plane(self.facts)
        is_shared = any(_is_shared(self.facts, name) for name in self.facts.hosts)
        return plane.knows_all_members and not (plane.unnamed_engines or is_shared)

    @cached_property
    def _recorded_addresses(self) -> frozenset[str]:
        return frozenset().union(*(host.guard.members.addresses for host in self.facts.hosts.values()))

    @cached_property
    def _monitored_hosts(self) -> set[str]:
        """The hosts with a monitor. On others, its port may be that of another program."""
        installed = {name for name, host in self.facts.hosts.items() if host.monitor.there}
        return installed | {step.host for step in self.pending.steps if isinstance(step, RunMonitor)}

    def compute_members(self, name: str) -> Members:
        """Return the wanted settings of a host's guard."""
        facts, backend, host = self.facts, backend_of(self.facts.fleet), self.facts.hosts[name]
        needed = [*backend.list_guarded_ports(facts)]
        if name in self._monitored_hosts and (monitors := get_monitor_peer_port(facts)):
            needed.append(monitors.port)
        ports = _format_ports(needed)
        if _is_shared(facts, name):
            ports |= host.guard.members.ports
        if self._knows_all_members and not self.pending:
            return Members(ports, self.addresses)
        kept = host.guard.members.addresses
        if not (kept or self._knows_all_members):
            kept = self._recorded_addresses
        return Members(ports, self.addresses | kept)

    def make_step(self, name: str) -> SetGuard | None:
        """Return the step that makes a host's guard as wanted, or None if it is."""
        guard, wanted = self.facts.hosts[name].guard, self.compute_members(name)
        files, found = render_guard_files(wanted), guard.members
        if not wanted.ports:
            return None
        if not guard.files or wanted.ports != found.ports:
            why = INSTALL_REASON
        elif new := wanted.addresses - found.addresses:
            why = f"it has to admit {abbreviate_names(sorted(new))}"
        elif gone := found.addresses - wanted.addresses:
            why = _describe_gone(gone)
        elif files != guard.files:
            why = "it differs from what is wanted"
        elif guard.lacks:
            why = "its guard is not whole"
        else:
            return None
        return SetGuard(name, why, files, guard.files)


def _is_shared(facts: FleetFacts, name: str) -> bool:
    """Return whether a host's guard also serves a network of another backend, whose members are unknown."""
    host, has_overlays = facts.hosts[name], backend_of(facts.fleet).traits.scope != "local"
    has_other_overlay = host.boot.serves_overlay and not has_overlays
    return has_other_overlay or serves_other_network(host, facts.fleet.network.name)


def _format_ports(ports: Iterable[Port]) -> frozenset[str]:
    return frozenset(f"{port.protocol}/{port.number}" for port in ports)


def _describe_gone(addresses: Iterable[str]) -> str:
    return f"no member has {abbreviate_names(sorted(addresses))} any more"


def render_guard_files(members: Members) -> dict[str, str]:
    """Return the text of the guard's script, unit and settings, by path."""
    return {
        SCRIPT: render_guard_script(),
        UNIT_FILE: render_template("network/guard/guard-members.service.j2", guard=SCRIPT),
        MEMBERS_FILE: members.text(),
    }


def plan_guard(facts: FleetFacts, pending: Plan) -> Plan:
    """Plan the guards that the hosts need before the plan ``pending``. If that is empty, they also drop the
    addresses that no member has any more."""
    needs = GuardNeeds(facts, pending)
    return make_plan(Stage(STAGE, tuple(filter(None, map(needs.make_step, facts.fleet.names)))))


def plan_guard_narrowing(facts: FleetFacts, gone: Collection[str]) -> Plan:
    """Plan that the guards no longer admit the addresses of a host that is not in the fleet any more."""
    dropped = {*gone}.difference(*GuardNeeds(facts).host_addresses.values())
    steps = []
    for name in facts.fleet.names:
        guard = facts.hosts[name].guard
        if (admitted := guard.members.addresses & dropped) and not _is_shared(facts, name):
            wanted = Members(guard.members.ports, guard.members.addresses - admitted)
            steps.append(SetGuard(name, _describe_gone(admitted), render_guard_files(wanted), guard.files))
    return make_plan(Stage(STAGE, tuple(steps)))


def plan_guard_removal(
    facts: FleetFacts, names: Collection[str], vacated: Collection[str], removal: Plan
) -> Plan:
    """Plan that the guards go from the hosts that the ``removal`` plan has ``vacated``. One that also serves
    another network only gives up this one's ports."""
    leaving = list_hosts_losing_services(removal)
    steps: list[Step] = []
    for name in (name for name in names if facts.hosts[name].guard.files):
        guard = facts.hosts[name].guard
        if name in vacated:
            steps.append(RemoveGuard(name, "the deployment created it"))
        elif name in leaving and (
            freed := guard.members.ports & _format_ports(backend_of(facts.fleet).list_guarded_ports(facts))
        ):
            files = render_guard_files(Members(guard.members.ports - freed, guard.members.addresses))
            steps.append(SetGuard(name, "it stays only for another network", files, guard.files))
    return make_plan(Stage(STAGE, tuple(steps)))


def find_unadmitted_addresses(facts: FleetFacts) -> dict[str, list[str]]:
    """Return, for each host with a guard, the addresses of the run's hosts that it does not admit."""
    guards = {name: guard for name in facts.fleet.names if (guard := facts.hosts[name].guard).members.ports}
    needed = set[str]().union(*GuardNeeds(facts).host_addresses.values()) if guards else set()
    return {name: sorted(needed - guard.members.addresses) for name, guard in guards.items()}


def describe_open_guards(facts: FleetFacts) -> Iterator[tuple[str, str]]:
    """Yield each host that can't have the guard, with a warning."""
    for name in (name for name in facts.fleet.names if facts.hosts[name].guard.is_open):
        ports = facts.hosts[name].guard.members.describe_ports()
        fix = f"Install nftables there, or let a firewall accept {ports} only from the fleet"
        yield name, f"warning: it can't have the guard, so strangers can send into the overlay. {fix}"
