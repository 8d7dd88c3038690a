"""What a routed network adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from overweave.agent.routed_config import PEER_PORT
from overweave.core.findings import Severity
from overweave.overlay.backend_checks import FIRST, Added, Checks, Vnis
from overweave.overlay.preflight.needed_ports import PYTHON, Need
from overweave.remote.facts.between.report import Port
from overweave.remote.steps import Plan, Stage, Step, make_plan
from overweave.remote.steps.routed import RunRouted

from . import flannel, policy, preflight, slices

if TYPE_CHECKING:
    from overweave.overlay.doctor.checks import Check as DoctorCheck
    from overweave.overlay.doctor.fault import Fault
    from overweave.overlay.preflight.checks import Check
    from overweave.overlay.session import Session
    from overweave.remote.facts.fleet import FleetFacts


class RoutedChecks(Checks):
    same_host_name = (Severity.NOTE, "a routed network knows its hosts by their slices")
    not_joined = "has no slice of the routed network"

    def preflight(self) -> Added[Check]:
        return {FIRST: (preflight.hosts, preflight.members, policy.findings)}

    def doctor(self) -> Added[DoctorCheck]:
        from . import doctor

        return {FIRST: (doctor.hosts, doctor.peers, doctor.policies)}

    def preflight_in_doctor(self) -> Sequence[Check]:
        return (flannel.faults,)

    def ports(self, facts: FleetFacts) -> Sequence[Need]:
        matters = "containers would not resolve the names of those on other hosts"
        return (Need(Port("tcp", PEER_PORT), PYTHON, matters, everywhere=True),)

    def vnis(self, facts: FleetFacts) -> Vnis:
        return Vnis(other_port="give the network another port: `routed: {port: 8473}` in the inventory")

    def unnamed_engines(self, facts: FleetFacts) -> Sequence[str]:
        return [member.name for member in slices.unnamed(facts)]

    def first_repair(
        self, session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Sequence[Step]
    ) -> Plan:
        steps = {
            step.host: step for fault in faults for step in fault.remedies if isinstance(step, RunRouted)
        }
        tried = {step.host for step in done if isinstance(step, RunRouted)}
        return make_plan(Stage("agents", tuple(step for host, step in steps.items() if host not in tried)))
