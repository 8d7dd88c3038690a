"""What a routed network adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from overweave.agent.model.routed_config import PEER_PORT, VXLAN
from overweave.core.findings import Finding
from overweave.core.model import VXLAN_OVERHEAD
from overweave.fleet.interface.checks import FIRST, Added, Checks, Needs, Vnis
from overweave.fleet.interface.ports import RequiredPort
from overweave.network.required_ports import PYTHON_PROCESS_NAMES
from overweave.remote.facts.between.report import Port
from overweave.remote.steps import CreateNetwork, Step

from . import flannel, network, policy, preflight, segments, slices
from .deploy import uses_bgp

if TYPE_CHECKING:
    from overweave.checks.doctor.checks import Check as DoctorCheck
    from overweave.checks.preflight.checks import Check
    from overweave.fleet.fault import Fault
    from overweave.fleet.places import Places
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.live import Live


def _check_bgp_if_used(facts: FleetFacts) -> Iterator[Finding]:
    if uses_bgp(facts):
        from .bgp_checks import check_bgp_preconditions

        yield from check_bgp_preconditions(facts)


def _find_bgp_faults_if_used(live: Live, places: Places) -> Iterator[Fault]:
    if uses_bgp(live.facts):
        from .bgp_checks import find_bgp_faults

        yield from find_bgp_faults(live.facts)


class RoutedChecks(Checks):
    """The checks and repairs that a routed network adds to `overweave preflight`, `overweave doctor` and
    `overweave repair`."""

    def preflight(self) -> Added[Check]:
        """Return the checks that a routed network adds to preflight."""
        return {
            FIRST: (
                preflight.check_hosts,
                preflight.check_members,
                segments.check_returning_hosts,
                policy.check_policy_preconditions,
                policy.check_packet_mark_conflicts,
                _check_bgp_if_used,
            )
        }

    def doctor(self) -> Added[DoctorCheck]:
        """Return the checks that a routed network adds to doctor."""
        from . import doctor

        return {
            FIRST: (
                doctor.check_hosts,
                doctor.check_peer_connections,
                doctor.check_policies,
                doctor.check_slices,
                doctor.check_segments,
                doctor.check_segment_macs,
                _find_bgp_faults_if_used,
            )
        }

    def preflight_in_doctor(self) -> Sequence[Check]:
        """Return the pre-deployment checks that `overweave doctor` also runs on a deployed network."""
        return (
            flannel.check_deployed_network,
            policy.check_packet_mark_conflicts,
            policy.check_wanted_selectors,
        )

    def list_needs(self, facts: FleetFacts) -> Needs:
        matters = "containers would not resolve the names of those on other hosts"
        return Needs(
            ports=(RequiredPort(Port("tcp", PEER_PORT), PYTHON_PROCESS_NAMES, matters, everywhere=True),),
            vnis=Vnis(other_port="give the network another port: `routed: {port: 8473}` in the inventory"),
        )

    def plan_missing_main_network(self, facts: FleetFacts) -> Sequence[Step]:
        """Plan to create the missing slices from their agents' settings."""
        steps = []
        for name, config in slices.collect_configs(facts.fleet, facts.hosts).items():
            if (engine := facts.engines.get(name)) and not engine.network(config.network):
                overhead = VXLAN_OVERHEAD if config.mode == VXLAN else 0
                spec = network.build_network_spec(facts.fleet, config, engine, overhead)
                steps.append(
                    CreateNetwork(name, "it is the host's slice of the network", config.network, spec)
                )
        return steps
