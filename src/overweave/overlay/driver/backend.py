"""The base class for backends on Docker's overlay driver."""

from __future__ import annotations

from overweave.core.model import VXLAN_PORT
from overweave.overlay.base_backend import BaseBackend
from overweave.overlay.interface.data_path import DataPath
from overweave.overlay.planning.network import list_overlay_differences
from overweave.overlay.proof.retry import SETTLE_SECONDS
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

from .data_path import OVERLAY_DRIVER


class OverlayDriverBackend(BaseBackend):
    """The base class of backends whose traffic Docker's overlay driver carries. A subclass adds the control
    plane."""

    convergence_seconds = SETTLE_SECONDS

    @property
    def data_path(self) -> DataPath:
        """The description of how packets travel between hosts: through Docker's overlay driver."""
        return OVERLAY_DRIVER

    def network_differences(self, facts: FleetFacts, existing: NetworkFact) -> list[str]:
        """Describe how the existing overlay network differs from the wanted one."""
        return list_overlay_differences(facts, existing)

    def vxlan_port(self, facts: FleetFacts) -> int:
        return VXLAN_PORT
