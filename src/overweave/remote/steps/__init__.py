"""Everything that apply can do to a host. A step says where, what and why, and has its action and its undo.

A step need not be listed here: that only shortens its import.
"""

from __future__ import annotations

from .base import abbreviate_names
from .containers import (
    FinishBoot,
    RemoveContainer,
    RemoveVolume,
    RewireContainer,
    RunContainer,
    StartContainer,
    StartContainers,
    StopContainers,
)
from .endpoints import ConnectContainer, HoldAddresses, LeaveNetwork, ReconnectContainer, RejoinNetwork
from .engine import ProvideImage, RemoveImage, RestartEngine, UpgradeEngine, matches_version
from .files import RecordBefore, RemoveFile, WriteFile, WriteSecret
from .forwarding import FdbRepair, RemoveVxlan, RepairFdb
from .gossip import JoinGossip, PassGate, ProvePairs
from .mesh import ConnectTunnel, ReplaceTunnelKeys, RouteOverlay
from .networks import CreateNetwork, RemoveNetwork
from .packages import InstallPackages, RemovePackages
from .plan import Plan, Stage, Step, make_plan
from .store_waits import AwaitLeader
from .swarm import InitSwarm, JoinSwarm, LeaveSwarm, RemoveNode
from .tunnel import ClosePorts, InstallTunnel, RemoveTunnel
from .units import InstallUnit, RemoveUnit, TuneLink
