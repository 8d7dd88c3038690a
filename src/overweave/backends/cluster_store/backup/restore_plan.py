"""The checks before a restore of the store, and its steps. Pure.

A restored store hands out VNIs and addresses from the state of the backup and forgets later networks,
whatever the hosts use now. These checks find conflicts before anything changes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from overweave.backends.cluster_store.deploy import plan_store_start
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.preflight import store
from overweave.backends.cluster_store.steps.store_restore import RestoreKeys, RestoreStore
from overweave.core.findings import Finding, error, note, warning
from overweave.core.grouping import group_by_key
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.remote.audit import format_timestamp
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import NODES_PREFIX
from overweave.remote.steps import JoinGossip, Plan, Stage, abbreviate_names, make_plan

from .format import Backup, BackupMetadata

FORCIBLE_CHECKS = frozenset({"restore.forgets", "restore.strangers"})
"""Checks that ``--force`` overrides: they warn of losses, but nothing that runs would break."""


def check_restore_preconditions(
    live: Live, metadata: BackupMetadata, running_version: str = ""
) -> list[Finding]:
    """Compare a backup with the running fleet, and return the findings.

    Errors prevent the restore, unless they are forced: see `FORCIBLE_CHECKS`. ``running_version`` is the
    version of the store that runs now.
    """
    if metadata.kind != live.fleet.store.title:
        seen = f"the backup is from a store in {metadata.kind}, and these hosts have one in "
        seen += live.fleet.store.title
        matters = "the data of one can't be restored into the other"
        fix = (
            "name a backup of this store; if there is none, `overweave store-rebuild` writes what the "
            "hosts know"
        )
        return [error("restore.kind", seen, matters=matters, fix=fix)]
    # A server of etcd that has lost its data can't start beside others that still have theirs. While there is
    # a leader, none has to start.
    etcd_starts = live.fleet.store.is_etcd and not live.facts.part(ClusterFacts).led_store
    return [
        *(store.check_store_placement(live.facts) if etcd_starts else ()),
        *_check_engines_ready(live),
        *_check_consul_version(metadata, running_version),
        *_check_used_networks_kept(live, metadata),
        *_check_vni_conflicts(live, metadata),
        *_check_idle_networks_kept(live, metadata),
        *_check_backup_engines(live, metadata),
        *_check_endpoint_counts(live, metadata),
    ]


def plan_store_restore(live: Live, backup: Backup) -> Plan:
    """Return the plan that deploys the store if none runs, restores the backup, and then connects the
    engines' gossip.

    No engine has to restart: each registers again at its next heartbeat (measured, even after the store had
    been lost and created again).
    """
    why = "you have asked for it"
    gossip = {name: live.vteps[name] for name in live.participating if name in live.vteps}
    engines = {name: f"{address}:{ENGINE_PORT}" for name, address in gossip.items()}
    store_host_name, summary = live.fleet.store_host.name, backup.about.summary
    cluster = live.facts.part(ClusterFacts)
    restore = (
        RestoreKeys(store_host_name, why, summary, _select_keys_to_restore(backup), engines)
        if live.fleet.store.is_etcd
        else RestoreStore(store_host_name, why, summary, backup.snapshot, engines, cluster.credentials)
    )
    return make_plan(
        *(() if cluster.led_store else plan_store_start(live.facts).stages),
        Stage("restore", (restore,)),
        Stage("gossip", (JoinGossip("", "the engines use the store again", gossip),)),
    )


def _select_keys_to_restore(backup: Backup) -> dict[str, bytes]:
    """Return the backup's keys without the engines' registrations, which last only seconds and which the
    engines renew."""
    return {key: value for key, value in backup.keys.tree.items() if not key.startswith(NODES_PREFIX)}


def _check_engines_ready(live: Live) -> Iterator[Finding]:
    """Yield an error for each host whose Docker engine is stopped or has no cluster store."""
    for name, host in live.facts.hosts.items():
        if not host.running:
            seen, fix = "the engine is not running", "start it: `systemctl start docker`"
            matters = "so nobody can see which networks its containers use"
        elif name not in live.participating:
            seen, fix = (
                "the engine has no cluster store",
                "run `overweave deploy-overlay` first, then restore",
            )
            matters = "restored networks would be missing on this host"
        else:
            continue
        yield error("restore.engine", seen, matters=matters, fix=fix, host=name)


def _check_consul_version(metadata: BackupMetadata, running_version: str) -> Iterator[Finding]:
    """Yield an error if the backup is from a newer Consul than the running one."""
    current, wanted = _parse_minor_version(running_version), _parse_minor_version(metadata.consul)
    if current and wanted and wanted > current:
        yield error(
            "restore.version",
            f"the backup is from Consul {metadata.consul}, and these hosts run {running_version}",
            matters="an older Consul can't read all data of a newer one",
            fix=f"set `store: image:` in the inventory to Consul {metadata.consul} or later, and run "
            "`overweave deploy-overlay`",
        )


def _parse_minor_version(version: str) -> tuple[int, ...]:
    """Return the major and minor version. Snapshots are compatible between patch versions."""
    match = re.match(r"(\d{1,6})\.(\d{1,6})", version)
    return (int(match[1]), int(match[2])) if match else ()


def _list_running_attachments(live: Live) -> Iterator[tuple[str, Attachment]]:
    """Yield the host and attachment of each container that runs on an overlay, even if the store no longer
    knows that network."""
    for host, live_host in live.hosts.items():
        for attached in live_host.attachments or ():
            id_ = attached.network
            on_overlay = id_ in live.networks or (
                id_ and any(namespace.belongs_to(id_) for namespace in live_host.docker.values())
            )
            if attached.running and attached.endpoint and on_overlay:
                yield host, attached


def _check_used_networks_kept(live: Live, metadata: BackupMetadata) -> Iterator[Finding]:
    """Yield an error for each network that running containers use and the backup lacks."""
    unknown = (
        (a.network, (host, a))
        for host, a in _list_running_attachments(live)
        if metadata.network(a.network) is None
    )
    for id_, uses in group_by_key(unknown).items():
        host, first = uses[0]
        name = first.network_name
        yield error(
            "restore.unknown",
            f"network {name} (id {id_[:12]}) is in use by "
            f"{abbreviate_names(f'{a.container} on {h}' for h, a in uses)}, and is not in the backup",
            matters="no container could join or leave it any more, and another network could get its VNI",
            fix=f"use a newer backup, or disconnect these containers: `docker network disconnect -f {name} "
            f"{first.container}` on {host}",
        )


def _check_vni_conflicts(live: Live, metadata: BackupMetadata) -> Iterator[Finding]:
    """Yield an error for each VXLAN id in use on a host that contradicts the backup's assignment."""
    owners = {vni: network for network in metadata.networks for vni in network.vnis}
    for host, live_host in live.hosts.items():
        for name, namespace in live_host.docker.items():
            network = next(
                (network for network in metadata.networks if namespace.belongs_to(network.id)), None
            )
            for vni in sorted({link.vni for link in namespace.vxlans()}):
                owner = owners.get(vni)
                if network is not None and vni not in network.vnis:
                    yield error(
                        "restore.vni",
                        f"network {network.name} (id {network.id[:12]}) has VNI {vni} on this host, and "
                        f"{', '.join(map(str, network.vnis)) or 'none'} in the backup",
                        host=host,
                        matters="containers that join after the restore would not reach the running ones",
                        fix="use another backup, or stop the containers of that network first",
                    )
                elif network is None and owner is not None:
                    yield error(
                        "restore.vni",
                        f"VNI {vni} is in use on this host, in namespace {name}, by a network that is not in "
                        f"the backup, and the backup gives it to {owner.name} (id {owner.id[:12]})",
                        host=host,
                        matters="the two would mix their packets, or fail to create their devices",
                        fix="use a newer backup, or stop the containers of that network first; `overweave "
                        "doctor` "
                        "finds devices that no container uses",
                    )


def _check_idle_networks_kept(live: Live, metadata: BackupMetadata) -> Iterator[Finding]:
    """Yield an error for each network without running containers that the restore would lose."""
    used = {attached.network for _, attached in _list_running_attachments(live)}
    for id_, network in live.networks.items():
        if metadata.network(id_) is None and id_ not in used:
            subnets = ", ".join(str(s.subnet) for s in network.subnets) or "no subnet"
            yield error(
                "restore.forgets",
                f"network {network.name} (id {id_[:12]}, {subnets}) is not in the backup, and no container "
                "runs on it",
                matters="the network would be lost, and its stopped containers could not start",
                fix="use a newer backup, or add --force to lose the network",
            )


def _check_backup_engines(live: Live, metadata: BackupMetadata) -> Iterator[Finding]:
    """Report Docker engines that the backup lists and the fleet lacks: an error if all are missing, or else a
    note."""
    fleet_engines = {f"{address}:{ENGINE_PORT}" for address in (*live.vteps.values(), *live.chosen.values())}
    foreign_engines = [engine for engine in metadata.engines if engine not in fleet_engines]
    if metadata.engines and len(foreign_engines) == len(metadata.engines):
        yield error(
            "restore.strangers",
            f"none of the engines in the backup is on these hosts: {abbreviate_names(foreign_engines)}",
            matters=f"the backup is from other hosts ({abbreviate_names(metadata.hosts)})",
            fix="name the right file, or add --force if these hosts have replaced the others",
        )
    elif foreign_engines:
        gone = ",".join(engine.rpartition(":")[0] for engine in foreign_engines)
        yield note(
            "restore.gone",
            f"some engines in the backup are not on these hosts: {abbreviate_names(foreign_engines)}",
            matters="their endpoints come back with the backup",
            fix=f"run `overweave repair --gone {gone}` afterwards to remove them",
        )


def _check_endpoint_counts(live: Live, metadata: BackupMetadata) -> Iterator[Finding]:
    """Warn about each network whose number of endpoints has changed since the backup. Only numbers are
    compared, because the endpoints themselves are inside the snapshot."""
    if live.records is None:
        return
    counts = Counter(endpoint.network for endpoint in live.endpoints)
    for network in metadata.networks:
        current_count = counts[network.id]
        if current_count != network.endpoints:
            yield warning(
                "restore.later",
                f"network {network.name} has {current_count} endpoints now, "
                f"and {network.endpoints} in the backup",
                matters=f"running containers that joined after {format_timestamp(metadata.made, ' ')} get "
                "new records, and stopped ones get other addresses",
                fix="use a newer backup if there is one",
            )
