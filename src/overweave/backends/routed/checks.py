"""What a routed network adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from overweave.agent.routed_config import PEER_PORT
from overweave.core.findings import Finding, Severity
from overweave.overlay.backend_checks import FIRST, Added, Checks, Vnis
from overweave.overlay.preflight.needed_ports import PYTHON, Need
from overweave.remote.facts.between.report import Port
from overweave.remote.steps import Plan, Stage, Step, make_plan
from overweave.remote.steps.routed import RunRouted

from . import flannel, policy, preflight, slices
from .deploy import uses_bgp

if TYPE_CHECKING:
    from overweave.overlay.doctor.checks import Check as DoctorCheck
    from overweave.overlay.doctor.fault import Fault
    from overweave.overlay.doctor.places import Places
    from overweave.overlay.preflight.checks import Check
    from overweave.overlay.session import Session
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.live import Live


def _bgp_findings(facts: FleetFacts) -> Iterator[Finding]:
    if uses_bgp(facts):
        from .bgp_checks import findings

        yield from findings(facts)


def _bgp_faults(live: Live, places: Places) -> Iterator[Fault]:
    if uses_bgp(live.facts):
        from .bgp_checks import faults

        yield from faults(live.facts)


class RoutedChecks(Checks):
    same_host_name = (Severity.NOTE, "a routed network knows its hosts by their slices")
    not_joined = "has no slice of the routed network"

    def preflight(self) -> Added[Check]:
        return {
            FIRST: (preflight.hosts, preflight.members, policy.findings, policy.foreign_marks, _bgp_findings)
        }

    def doctor(self) -> Added[DoctorCheck]:
        from . import doctor

        return {FIRST: (doctor.hosts, doctor.peers, doctor.policies, doctor.check_slices, _bgp_faults)}

    def preflight_in_doctor(self) -> Sequence[Check]:
        return (flannel.faults, policy.foreign_marks, policy.check_wanted_selectors)

    def ports(self, facts: FleetFacts) -> Sequence[Need]:
        matters = "containers would not resolve the names of those on other hosts"
        return (Need(Port("tcp", PEER_PORT), PYTHON, matters, everywhere=True),)

    def vnis(self, facts: FleetFacts) -> Vnis:
        return Vnis(other_port="give the network another port: `routed: {port: 8473}` in the inventory")

    def knows_all_members(self, facts: FleetFacts) -> bool:
        # An overlay beside the routed network shares the firewall's rules, and may have other hosts.
        has_overlay = any(host.member.there or host.uses_store for host in facts.hosts.values())
        return not has_overlay and slices.newest(facts.fleet, facts.hosts) is not None

    def unnamed_engines(self, facts: FleetFacts) -> Sequence[str]:
        return [member.name for member in slices.unnamed(facts)]

    def first_repair(
        self, session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Sequence[Step]
    ) -> Plan:
        from overweave.remote.steps.bgp import RunBgp

        remedies = (step for fault in faults for step in fault.remedies)
        steps = {(step.host, type(step)): step for step in remedies if isinstance(step, RunRouted | RunBgp)}
        tried = {(step.host, type(step)) for step in done}
        return make_plan(Stage("agents", tuple(step for key, step in steps.items() if key not in tried)))
