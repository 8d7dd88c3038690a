"""Everything that apply can do to a host. A step says where, what and why, and has its action and its undo.

A step need not be listed here: that only shortens its import.
"""

from __future__ import annotations

from .base import abbreviate_names
from .consul_servers import (
    AwaitAgent,
    CheckVersion,
    ForgetAgent,
    ForgetQuorum,
    RecoverQuorum,
    RemovePeer,
    RetireServer,
)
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
from .endpoints import (
    ConnectContainer,
    DisconnectEndpoint,
    HoldAddresses,
    LeaveNetwork,
    ReconnectContainer,
    RejoinNetwork,
)
from .engine import ProvideImage, RemoveImage, RestartEngine, UpgradeEngine, matches_version
from .etcd_servers import AddMember, MoveMember, RemoveMember
from .files import RELOAD_STORE_SCRIPT, RecordBefore, RemoveFile, WriteFile, WriteSecret
from .forwarding import FdbRepair, RemoveVxlan, RepairFdb
from .gossip import AnnounceLeft, JoinGossip, PassGate, ProvePairs
from .mesh import ConnectTunnel, ReplaceTunnelKeys, RouteOverlay
from .networks import CreateNetwork, RemoveNetwork
from .packages import InstallPackages, RemovePackages
from .plan import Plan, Stage, Step, make_plan
from .store_keys import AwaitLeader, GrantAccess, KeyWrite, PutKeys
from .store_program import MoveStore, RemoveService, RunService, StartService
from .store_restore import RestoreKeys, RestoreStore
from .swarm import (
    ChangeRole,
    InitSwarm,
    JoinSwarm,
    LabelNode,
    LeaveSwarm,
    RemoveNode,
    ResizeIngress,
    TakeOverSwarm,
)
from .swarm_secrets import ChangeAutolock, RenewCa, RenewJoinTokens, RenewUnlockKey, UnlockSwarm
from .tunnel import ClosePorts, InstallTunnel, RemoveTunnel
from .units import InstallUnit, RemoveUnit, TuneLink
