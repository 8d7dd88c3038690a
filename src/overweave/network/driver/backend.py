"""The base class for backends on Docker's overlay driver."""

from __future__ import annotations

from overweave.core.declared_networks import WantedNetwork
from overweave.core.findings import Finding, error
from overweave.core.model import VXLAN_PORT
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.data_path import DataPath
from overweave.network.base_backend import BaseBackend
from overweave.network.planning.network import list_overlay_differences
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

from .data_path import OVERLAY_DRIVER


class OverlayDriverBackend(BaseBackend):
    """The base class of backends whose traffic Docker's overlay driver carries. A subclass adds the control
    plane."""

    @property
    def data_path(self) -> DataPath:
        """The description of how packets travel between hosts: through Docker's overlay driver."""
        return OVERLAY_DRIVER

    def network_differences(self, facts: FleetFacts, existing: NetworkFact) -> list[str]:
        """Describe how the existing overlay network differs from the wanted one."""
        return list_overlay_differences(facts, existing)

    def check_further_network(self, facts: FleetFacts, network: WantedNetwork) -> list[Finding]:
        """Return an error for each setting of a Compose file that Docker's overlay driver can't honour."""
        if network.kept:
            return []
        settings = [f"the option {to_safe_line(key)}" for key in network.options if ".bridge." in key]
        settings += ["IPv6"] if network.ipv6 else []
        settings += (
            ["the option encrypted"] if network.encrypted and not self.traits.encrypts_networks else []
        )
        errors = []
        for setting in settings:
            message = f"network {network.name} has {setting}, which the overlays of a {self.traits.noun} lack"
            errors.append(
                error("networks.feature", message, fix="remove the setting, or use --backend routed")
            )
        others = [(other.name, pool.subnet) for other in facts.fleet.networks or () for pool in other.subnets]
        for name, subnet in (*others, (facts.fleet.network.name, facts.fleet.network.subnet)):
            if name != network.name and any(pool.subnet.overlaps(subnet) for pool in network.subnets):
                message = f"network {network.name}: its subnet overlaps {subnet} of network {name}"
                errors.append(error("networks.routes", message, fix="choose another subnet"))
        return errors

    def vxlan_port(self, facts: FleetFacts) -> int:
        return VXLAN_PORT

    def list_guarded_ports(self, facts: FleetFacts) -> tuple[Port, ...]:
        return (Port("udp", self.vxlan_port(facts)),)
