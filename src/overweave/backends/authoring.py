"""The stable names for the author of a backend. docs/contributing/extend.md has an example."""

from overweave.core.errors import Refused
from overweave.core.findings import Finding, error, note, warning
from overweave.core.model import MANAGER_PORT, VXLAN_PORT
from overweave.fleet.interface.checks import FIRST, Checks, Needs
from overweave.fleet.interface.control_plane import ControlPlane, Membership
from overweave.fleet.interface.ports import RequiredPort
from overweave.fleet.interface.removal import Removal
from overweave.fleet.interface.traits import Traits
from overweave.network.base_backend import PROOF_RECORDS
from overweave.network.driver.backend import OverlayDriverBackend
from overweave.network.engines.images import forget_deployment, provide_images
from overweave.network.planning.network import remove_anchors, remove_gateway_bridge
from overweave.network.planning.phases import make_plan_of
from overweave.network.planning.planner import (
    Planner,
    create_network,
    record_first_state,
    remove_old_network,
    run_anchors,
)
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import gather_nodes
from overweave.remote.facts.swarm.records import records
from overweave.remote.steps import (
    InitSwarm,
    JoinSwarm,
    LeaveSwarm,
    Plan,
    RemoveFile,
    RemoveNode,
    Stage,
    make_plan,
)
from overweave.remote.steps.base import HostStep

__all__ = [
    "FIRST",
    "MANAGER_PORT",
    "PROOF_RECORDS",
    "VXLAN_PORT",
    "Checks",
    "ControlPlane",
    "Finding",
    "FleetFacts",
    "HostStep",
    "InitSwarm",
    "JoinSwarm",
    "LeaveSwarm",
    "Membership",
    "Needs",
    "OverlayDriverBackend",
    "Plan",
    "Planner",
    "Port",
    "Refused",
    "Removal",
    "RemoveFile",
    "RemoveNode",
    "RequiredPort",
    "Stage",
    "Traits",
    "create_network",
    "error",
    "forget_deployment",
    "gather_nodes",
    "make_plan",
    "make_plan_of",
    "note",
    "provide_images",
    "record_first_state",
    "records",
    "remove_anchors",
    "remove_gateway_bridge",
    "remove_old_network",
    "run_anchors",
    "warning",
]
