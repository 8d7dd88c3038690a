"""Carries out one step on one host."""

from __future__ import annotations

from typing import Never, assert_never

from overweave.remote import steps
from overweave.remote.steps.plan import StepOnHost

from . import (
    consul_servers,
    containers,
    engine,
    etcd_servers,
    files,
    forget_agent,
    forwarding,
    gossip,
    networks,
    packages,
    store_access,
    store_keys,
    store_program,
    store_restore,
    swarm,
    swarm_secrets,
    tuning,
    tunnel,
)
from .actions import Actions
from .world import World

ACTIONS = (
    Actions[Never]({})
    .on(steps.RecordBefore, files.change_files)
    .on(steps.WriteFile, files.change_files)
    .on(steps.WriteSecret, files.change_files)
    .on(steps.RemoveFile, files.change_files)
    .on(steps.InstallUnit, files.change_files)
    .on(steps.RemoveUnit, files.change_files)
    .on(steps.TuneLink, tuning.tune_link)
    .on(steps.InstallPackages, packages.install_packages)
    .on(steps.RemovePackages, packages.remove_packages)
    .on(steps.InstallTunnel, tunnel.install_tunnel)
    .on(steps.RemoveTunnel, tunnel.remove_tunnel)
    .on(steps.ClosePorts, tunnel.close_ports)
    # The engine and its containers
    .on(steps.RestartEngine, engine.restart_engine)
    .on(steps.UpgradeEngine, engine.upgrade_engine)
    .on(steps.ProvideImage, engine.provide_image)
    .on(steps.RemoveImage, engine.remove_image)
    .on(steps.RunContainer, containers.run_container)
    .on(steps.StartContainer, containers.start_container)
    .on(steps.StartContainers, containers.start_containers)
    .on(steps.FinishBoot, containers.finish_boot)
    .on(steps.StopContainers, containers.stop_containers)
    .on(steps.RewireContainer, containers.rewire_container)
    .on(steps.RemoveContainer, containers.remove_container)
    .on(steps.RemoveVolume, containers.remove_volume)
    # Networks
    .on(steps.CreateNetwork, networks.create_network)
    .on(steps.RemoveNetwork, networks.remove_network)
    .on(steps.ConnectContainer, networks.connect_container)
    .on(steps.ReconnectContainer, networks.reconnect_container)
    .on(steps.LeaveNetwork, networks.leave_network)
    .on(steps.RejoinNetwork, networks.rejoin_network)
    .on(steps.DisconnectEndpoint, networks.disconnect_endpoint)
    .on(steps.HoldAddresses, networks.hold_addresses)
    .on(steps.MendRows, forwarding.repair_entries)
    .on(steps.RemoveVxlan, forwarding.remove_vxlan)
    .on(steps.TellLeft, gossip.tell_left)
    # The cluster store
    .on(steps.RunService, store_program.run_service)
    .on(steps.StartService, store_program.start_service)
    .on(steps.RemoveService, store_program.remove_service)
    .on(steps.MoveStore, store_program.move_store)
    .on(steps.AwaitLeader, store_keys.await_leader)
    .on(steps.PutKeys, store_keys.put_keys)
    .on(steps.GrantAccess, store_access.grant_access)
    .on(steps.RestoreStore, store_restore.restore_store)
    .on(steps.RestoreKeys, store_restore.restore_keys)
    .on(steps.AwaitAgent, consul_servers.await_agent)
    .on(steps.RetireServer, consul_servers.retire_server)
    .on(steps.RemovePeer, consul_servers.remove_peer)
    .on(steps.ForgetQuorum, consul_servers.forget_quorum)
    .on(steps.RecoverQuorum, consul_servers.recover_quorum)
    .on(steps.CheckVersion, consul_servers.check_version)
    .on(steps.ForgetAgent, forget_agent.forget_agent)
    .on(steps.AddMember, etcd_servers.change_members)
    .on(steps.MoveMember, etcd_servers.change_members)
    .on(steps.RemoveMember, etcd_servers.change_members)
    # A swarm
    .on(steps.InitSwarm, swarm.init_swarm)
    .on(steps.ResizeIngress, swarm.resize_ingress)
    .on(steps.JoinSwarm, swarm.join_swarm)
    .on(steps.LeaveSwarm, swarm.leave_swarm)
    .on(steps.ChangeRole, swarm.change_role)
    .on(steps.LabelNode, swarm.label_node)
    .on(steps.RemoveNode, swarm.remove_node)
    .on(steps.TakeOverSwarm, swarm.take_over_swarm)
    .on(steps.RenewAuthority, swarm_secrets.renew_authority)
    .on(steps.RenewJoinTokens, swarm_secrets.renew_join_tokens)
    .on(steps.RenewUnlockKey, swarm_secrets.renew_unlock_key)
    .on(steps.ChangeAutolock, swarm_secrets.change_autolock)
    .on(steps.UnlockSwarm, swarm_secrets.unlock_swarm)
)


def perform(step: StepOnHost, world: World) -> None:
    if not ACTIONS.know(step):
        # mypy names the steps that are missing above.
        assert_never(step)
    ACTIONS.carry_out(step, world)
