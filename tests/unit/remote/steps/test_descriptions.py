"""Tests how each step is described in a plan."""

from __future__ import annotations

from inspect import getmembers, getmodule, isabstract, isclass
from ipaddress import IPv4Interface
from pathlib import Path

import pytest

from overweave.agent.gossip.serf import SerfEndpoint
from overweave.backends.cluster_store.facts.credentials import Credentials
from overweave.backends.cluster_store.steps.consul_servers import (
    AwaitAgent,
    CheckVersion,
    ForgetAgent,
    ForgetQuorum,
    RecoverQuorum,
    RemovePeer,
    RetireServer,
)
from overweave.backends.cluster_store.steps.endpoints import AnnounceLeft, DisconnectEndpoint
from overweave.backends.cluster_store.steps.etcd_servers import AddMember, MoveMember, RemoveMember
from overweave.backends.cluster_store.steps.store_keys import GrantAccess, KeyWrite, PutKeys
from overweave.backends.cluster_store.steps.store_program import (
    MoveStore,
    RemoveService,
    RunService,
    StartService,
)
from overweave.backends.cluster_store.steps.store_restore import RestoreKeys, RestoreStore
from overweave.backends.swarm.steps.nodes import ChangeRole, LabelNode, ResizeIngress, TakeOverSwarm
from overweave.backends.swarm.steps.swarm_secrets import (
    ChangeAutolock,
    RenewCa,
    RenewJoinTokens,
    RenewUnlockKey,
    UnlockSwarm,
)
from overweave.core.command import Secret
from overweave.core.model import ImageArchive
from overweave.remote import steps
from overweave.remote.facts.installed.tunnel import CONFIG
from overweave.remote.facts.installed.tunnel_files import InterfaceConfig
from overweave.remote.facts.system.before import Before
from overweave.remote.steps import (
    AwaitLeader,
    ClosePorts,
    ConnectContainer,
    ConnectTunnel,
    CreateNetwork,
    FdbRepair,
    FinishBoot,
    HoldAddresses,
    InitSwarm,
    InstallPackages,
    InstallTunnel,
    InstallUnit,
    JoinGossip,
    JoinSwarm,
    LeaveNetwork,
    LeaveSwarm,
    PassGate,
    ProvePairs,
    ProvideImage,
    ReconnectContainer,
    RecordBefore,
    RejoinNetwork,
    RemoveContainer,
    RemoveFile,
    RemoveImage,
    RemoveNetwork,
    RemoveNode,
    RemovePackages,
    RemoveTunnel,
    RemoveUnit,
    RemoveVolume,
    RemoveVxlan,
    RepairFdb,
    ReplaceTunnelKeys,
    RestartEngine,
    RewireContainer,
    RouteOverlay,
    RunContainer,
    Stage,
    StartContainer,
    StartContainers,
    Step,
    StopContainers,
    UpgradeEngine,
    WriteFile,
    WriteSecret,
    make_plan,
    matches_version,
)

NETWORK = {
    "Driver": "overlay",
    "IPAM": {"Config": [{"Subnet": "10.0.0.0/24"}]},
    "Options": {"b": "2", "a": "1"},
}
TUNNEL = {CONFIG: InterfaceConfig(51820, IPv4Interface("10.9.0.1/24"), 1420).text()}
DEPARTED_ENDPOINT = SerfEndpoint(
    "10.0.0.9", "n" * 64, "e" * 64, "10.1.0.2", "255.255.255.0", "02:42:0a:01:00:02"
)
STEPS = [
    (RecordBefore("h", "w", Before(frozenset(), frozenset(), False)), None, (), False),
    (WriteFile("h", "w", "/a", "new"), "write /a", (), False),
    (WriteFile("h", "w", "/a", "new", "old"), "change /a", (), False),
    (WriteFile("h", "w", "/a/z", "new", "old", replaces="/a/b"), "write /a/z in place of b", (), False),
    (RemoveFile("h", "w", "/a"), "remove /a", (), False),
    (InstallUnit("h", "w", "u.service", {"/a": "x"}, {}), "install u.service", (), False),
    (InstallUnit("h", "w", "u.service", {"/a": "x"}, {"/a": "y"}), "change u.service", (), False),
    (RemoveUnit("h", "w", "u.service", ("/a",)), "remove u.service", (), False),
    (InstallPackages("h", "w", "dnf", ("a", "b")), "install a and b", (), False),
    (RemovePackages("h", "w", "dnf", ("a",)), "remove a", (), False),
    (InstallTunnel("h", "w", TUNNEL, {}), "install the encrypted tunnel at 10.9.0.1, UDP 51820", (), False),
    (
        InstallTunnel("h", "w", TUNNEL, dict.fromkeys(TUNNEL, "older")),
        "change the encrypted tunnel at 10.9.0.1, UDP 51820",
        (),
        False,
    ),
    (ClosePorts("h", "w", ("udp/4789",)), "accept udp 4789 only from the tunnel", (), False),
    (
        InstallTunnel("h", "w", TUNNEL, TUNNEL),
        "start the encrypted tunnel at 10.9.0.1, UDP 51820 again",
        (),
        False,
    ),
    (ClosePorts("h", "w", ()), "accept the overlay's ports outside of the tunnel again", (), False),
    (RouteOverlay("", "w", ("a",), (), {"a": ""}, {}), "send the overlay of a through the tunnel", (), False),
    (RouteOverlay("", "w", ("a",), (), {}, {}), "send the overlay of a past the tunnel", (), False),
    (ReplaceTunnelKeys("", "w", {"a": ""}, {}), "replace the tunnel's keys of a, host by host", (), False),
    (ProvePairs("", "w", ("a",)), "test the pairs of a", (), False),
    (FinishBoot("h", "w"), "start the containers that Docker has given up, as after a boot", (), False),
    (LabelNode("h", "w", "m", {"disk": "ssd"}), "label its node: disk", (), False),
    (ReconnectContainer("h", "w", "web", "net", {}), "connect web to net again", (), False),
    (MoveMember("h", "w", "m", "10.0.0.9"), "tell the store that its server moves to 10.0.0.9", (), False),
    (RemoveTunnel("h", "w"), "remove the encrypted tunnel", (), False),
    (ConnectTunnel("", "w", {"a": (), "b": ()}, {}), "connect the tunnels of 2 hosts", (), False),
    (
        ConnectTunnel("", "w", {"a": (), "b": (), "c": ()}, {}, ("a and b go through c",)),
        "connect the tunnels of 3 hosts; a and b go through c",
        (),
        False,
    ),
    (
        ResizeIngress("h", "w", 1420),
        "recreate the swarm's network for published ports, with MTU 1420",
        (),
        False,
    ),
    (RestartEngine("h", "w"), "restart the engine", ("engine",), False),
    (
        RestartEngine("h", "w", ("db", "web")),
        "restart the engine, which also restarts db, web",
        ("engine", "db", "web"),
        False,
    ),
    (
        UpgradeEngine("h", "w", "apt-get install -y docker.io", "20.10.24", ("db", "web")),
        "upgrade the engine to 20.10.24 with `apt-get install -y docker.io`, which also restarts db, web",
        ("engine", "db", "web"),
        False,
    ),
    (ProvideImage("h", "w", "x:1"), "pull image x:1", (), False),
    (ProvideImage("h", "w", "x:1", ImageArchive(Path("x.tar"))), "upload image x:1", (), False),
    (RunContainer("h", "w", "c", {"Image": "x:1"}), "run container c from x:1", (), False),
    (RunContainer("h", "w", "c", {"Image": "x:1"}, True), "replace container c from x:1", ("c",), False),
    (StartContainer("h", "w", "c"), "start container c", (), False),
    (StartContainers("h", "w", ("c", "d")), "start c, d", (), False),
    (StopContainers("h", "w", ("c", "d")), "stop c, d", ("c", "d"), False),
    (
        RewireContainer("h", "w", "c", ("n",), {"n": {}, "m": {}}),
        "connect container c to the new n, m",
        (),
        False,
    ),
    (RunService("h", "w", "u.service", "/a", "x"), "run service u.service", (), False),
    (
        RunService("h", "w", "u.service", "/a", "x", "y", replace=True),
        "restart service u.service",
        ("consul",),
        False,
    ),
    (StartService("h", "w", "u.service"), "start service u.service", (), False),
    (
        RemoveService("h", "w", "u.service", "/a", "/data"),
        "remove service u.service, and its data",
        ("consul",),
        True,
    ),
    (
        MoveStore("h", "w", "service"),
        "stop the store, and copy its data for a service",
        ("consul",),
        False,
    ),
    (AwaitLeader("h", "w"), "wait until the store has elected a leader", (), False),
    (
        AwaitAgent("h", "w", ("a",), votes=True),
        "wait until its server votes and has caught up with the leader",
        (),
        False,
    ),
    (AwaitAgent("h", "w", ("a",)), "wait until its agent has joined the servers", (), False),
    (
        RetireServer("h", "w", "1", "n", ("a",)),
        "remove its server from the quorum, and delete its copy of the store",
        (),
        False,
    ),
    (
        RemovePeer("h", "w", "1", "", "10.0.0.1:8300"),
        "remove the server ? at 10.0.0.1:8300 from the quorum",
        (),
        False,
    ),
    (AddMember("h", "w", "b", "10.0.0.2"), "add the server on b at 10.0.0.2 to the store", (), False),
    (
        RemoveMember("h", "w", "1", "", "10.0.0.1:2380"),
        "remove the server ? at 10.0.0.1:2380 from the quorum",
        (),
        False,
    ),
    (ForgetQuorum("h", "w"), "stop its server, and delete its copy of the store", ("consul",), True),
    (
        RecoverQuorum("h", "w", "1", "10.0.0.1:8300"),
        "restart its server as the only voter (raft/peers.json)",
        ("consul",),
        True,
    ),
    (CheckVersion("h", "w", "x:1", ("1.8.7",)), "check which version x:1 has", (), False),
    (
        WriteSecret("h", "w", "/a/b", Secret("s3cret")),
        "write /a/b, readable only by root",
        (),
        False,
    ),
    (
        WriteSecret("h", "w", "/a/b", Secret("s3cret"), there=True),
        "change /a/b, readable only by root",
        (),
        False,
    ),
    (
        GrantAccess("h", "w", Credentials(Secret("g"), Secret("a"), Secret("e"))),
        "restrict the store to the fleet's agents and engines",
        (),
        False,
    ),
    (
        RestoreStore("h", "w", "of 2026-11-22 with n", b"snapshot", {"a": "10.0.0.1:2376"}),
        "replace all data in the store with the backup of 2026-11-22 with n",
        (),
        True,
    ),
    (
        RestoreKeys("h", "w", "of 2026-11-22 with n", {"docker/a": b"1"}, {"a": "10.0.0.1:2376"}),
        "replace all data in the store with the backup of 2026-11-22 with n",
        (),
        True,
    ),
    (
        JoinGossip("", "w", {"a": "1", "b": "2"}),
        "wait until the 2 engines see each other by gossip",
        (),
        False,
    ),
    (
        PassGate("", "w", ("a", "b"), {"a": "1:2376"}, {"a": "1", "b": "2"}, {"a": ("web",)}, prove=True),
        "health gate of a, b: engine running, registered in the store, gossip complete, containers running, "
        "pairs tested",
        (),
        False,
    ),
    (PassGate("", "w", ("a",), {}, {}, {}), "health gate of a: engine running", (), False),
    (InitSwarm("h", "w", "10.0.0.1", 4789), "create a swarm at 10.0.0.1 (VXLAN on UDP 4789)", (), False),
    (
        InitSwarm("h", "w", "10.0.0.1", 4790, "10.9.0.0/16"),
        "create a swarm at 10.0.0.1 (VXLAN on UDP 4790, networks from 10.9.0.0/16)",
        (),
        False,
    ),
    (
        JoinSwarm("h", "w", "10.0.0.2", "m", ("10.0.0.1:2377",), True),
        "join the swarm at 10.0.0.2 as a manager",
        (),
        False,
    ),
    (
        JoinSwarm("h", "w", "10.0.0.2", "m", ("10.0.0.1:2377",), False),
        "join the swarm at 10.0.0.2 as a worker",
        (),
        False,
    ),
    (ChangeRole("h", "w", "n" * 25, "web2", True), "make web2 a manager of the swarm", (), False),
    (ChangeRole("h", "w", "n" * 25, "web2", False), "make web2 a worker of the swarm", (), False),
    (LeaveSwarm("h", "w"), "leave the swarm", (), True),
    (RemoveNode("h", "w", "n" * 25, "web2"), "remove the node web2 (nnnnnnnnnnnn) from the swarm", (), True),
    (
        RenewCa("h", "w", 3),
        "renew the swarm's certificate authority, and the certificates of its 3 nodes",
        (),
        False,
    ),
    (
        TakeOverSwarm("h", "w", "10.0.0.1"),
        "make its engine the only manager of the swarm (--force-new-cluster)",
        (),
        True,
    ),
    (
        ChangeAutolock("h", "w", True),
        "lock the swarm's managers: when they start, they wait for the unlock key",
        (),
        False,
    ),
    (ChangeAutolock("h", "w", False), "let the swarm's managers start without an unlock key", (), False),
    (RenewUnlockKey("h", "w"), "renew the swarm's unlock key", (), False),
    (UnlockSwarm("h", "w", "web2"), "unlock its manager with the key from web2", (), False),
    (
        UnlockSwarm("h", "w", key=Secret("SWMKEY-1-x")),
        "unlock its manager with the saved key",
        (),
        False,
    ),
    (RenewJoinTokens("h", "w"), "renew the swarm's join tokens", (), False),
    (CreateNetwork("h", "w", "n", NETWORK), "create overlay network n (10.0.0.0/24, a=1, b=2)", (), False),
    (RemoveNetwork("h", "w", "n"), "remove network n", (), True),
    (RemoveContainer("h", "w", "c"), "remove container c", ("c",), True),
    (RemoveVolume("h", "w", "v"), "remove volume v", (), True),
    (RemoveImage("h", "w", "x:1"), "remove image x:1", (), False),
    (
        RepairFdb("h", "w", "n", "1-abc", "vxlan0", (FdbRepair("10.0.0.2", "02:42", "10.9.9.1"),)),
        "on network n: write the entries of 10.0.0.2 (02:42) at 10.9.9.1",
        (),
        False,
    ),
    (
        RepairFdb("h", "w", "n", "1-b", "vxlan0", (), ("10.0.0.3", "10.0.0.4"), (("m", "10.9.9.2"),) * 2),
        "on network n: delete the entries of 10.0.0.3, 10.0.0.4, m at 10.9.9.2 and 1 more",
        (),
        False,
    ),
    (
        DisconnectEndpoint("h", "w", "e" * 64, "web", "f" * 64, "n"),
        "disconnect web (endpoint eeeeeeeeee) from network n",
        (),
        False,
    ),
    (RemoveVxlan("h", "w", "", "vx0", 256), "remove vxlan device vx0 (VNI 256)", (), False),
    (
        RemoveVxlan("h", "w", "/a/1-b", "vx0", 256, with_namespace=True),
        "remove vxlan device vx0 (VNI 256) in /a/1-b, and the namespace",
        (),
        False,
    ),
    (RemoveVxlan("h", "w", "/a/1-b", "", 0, with_namespace=True), "remove namespace /a/1-b", (), False),
    (
        RejoinNetwork("h", "w", "web", "f" * 64, "n"),
        "reconnect web to network n with another address",
        (),
        False,
    ),
    (
        HoldAddresses("h", "w", "k", "10.0.0.0/24", ("10.0.0.2",)),
        "mark 10.0.0.2 of 10.0.0.0/24 as taken in the store",
        (),
        False,
    ),
    (PutKeys("h", "w", "write network n", (KeyWrite("k", None, b"1"),)), "write network n", (), False),
    (LeaveNetwork("h", "w", "c", "f" * 64, "n"), "disconnect container c from network n", (), True),
    (ConnectContainer("h", "w", "c", "n"), "connect container c to network n", (), False),
    (
        ConnectContainer("h", "w", "c", "n", ("x", "y"), "10.0.0.2"),
        "connect container c to network n at 10.0.0.2 as x, y",
        (),
        False,
    ),
    (ForgetAgent("h", "w", "a"), "remove the agent a from the store", (), True),
    (ForgetAgent("h", "w", "a", "1"), "remove the server a from the store", (), True),
    (
        AnnounceLeft("h", "w", "10.0.0.1", (DEPARTED_ENDPOINT,)),
        "tell the engine that 10.1.0.2 at 10.0.0.9 is gone",
        (),
        False,
    ),
    (
        AnnounceLeft("h", "w", "10.0.0.1", (DEPARTED_ENDPOINT, DEPARTED_ENDPOINT)),
        "tell the engine that 10.1.0.2, 10.1.0.2 at 10.0.0.9 are gone",
        (),
        False,
    ),
]


@pytest.mark.parametrize(("step", "text", "restarts", "destructive"), STEPS)
def test_each_plan_step_states_what_it_does_what_it_restarts_and_if_it_is_destructive(
    step, text, restarts, destructive
):
    assert str(step) == text or text is None
    assert (step.restarts, step.destructive) == (restarts, destructive)


@pytest.mark.parametrize(
    ("told", "wanted", "is_it"),
    [
        ("20.10.24+dfsg1", "20.10.24", True),
        ("20.10.24+dfsg1", "20.10", True),
        ("20.10.24", "20.10.2", False),
        ("20.10.5+dfsg1", "20.10.24", False),
        ("20.10.24", "20x10", False),
    ],
)
def test_version_prefix_matches_only_whole_components(told, wanted, is_it):
    assert matches_version(told, wanted) is is_it


def test_step_examples_cover_every_step_class():
    kinds = {
        member for member in vars(steps).values() if isinstance(member, type) and issubclass(member, Step)
    }
    for module in {getmodule(type(step)) for step, *_ in STEPS if ".backends." in type(step).__module__}:
        own = (kind for _, kind in getmembers(module, isclass) if getmodule(kind) is module)
        kinds |= {kind for kind in own if issubclass(kind, Step) and not isabstract(kind)}
    # TuneLink is tested with the bench.
    assert {type(step) for step, *_ in STEPS} == kinds - {steps.TuneLink}


def test_plan_drops_empty_stages_and_is_falsy_without_steps():
    assert not make_plan(Stage("a", ()), Stage("b", ()))
    planned = make_plan(Stage("a", ()), Stage("b", (AwaitLeader("h", "w"),)))
    assert [stage.title for stage in planned.stages] == ["b"]
    assert planned.steps == (AwaitLeader("h", "w"),)


def test_plan_text_and_repr_hide_secrets():
    planned = make_plan(
        Stage(
            "a",
            (
                WriteSecret("h", "w", "/a/b", Secret("s3cret")),
                GrantAccess(
                    "h", "w", Credentials(*map(Secret, ("s3cret1", "s3cret2", "s3cret3", "s3cret4")))
                ),
            ),
        )
    )
    assert "s3cret" not in f"{planned!r} {planned} {[str(step) for step in planned.steps]}"
