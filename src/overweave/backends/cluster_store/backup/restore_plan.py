"""The checks before a restore of the store, and its steps. Pure.

A restored store hands out VNIs and addresses from the state of the backup and forgets later networks,
whatever the hosts use now. These checks find conflicts before anything changes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from overweave.backends.cluster_store.deploy import start_store
from overweave.backends.cluster_store.preflight import store
from overweave.core.findings import Finding, error, note, warning
from overweave.core.grouping import grouped
from overweave.overlay.addresses import ENGINE_PORT
from overweave.remote.audit import stamp
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import belongs
from overweave.remote.facts.store.records import NODES
from overweave.remote.steps import JoinGossip, Plan, RestoreKeys, RestoreStore, Stage, make_plan, some

from .format import About, Backup

FORCIBLE = frozenset({"restore.forgets", "restore.strangers"})
"""Checks that ``--force`` overrides: they warn of losses, but nothing that runs would break."""


def findings(live: Live, about: About, running: str = "") -> list[Finding]:
    """Errors prevent the restore; see `FORCIBLE`. ``running`` is the version of the store that runs now."""
    if about.kind != live.fleet.store.title:
        seen = f"the backup is from a store in {about.kind}, and these hosts have one in "
        seen += live.fleet.store.title
        matters = "the data of one can't be restored into the other"
        fix = "name a backup of this store; if there is none, `fab store-rebuild` writes what the hosts know"
        return [error("restore.kind", seen, matters=matters, fix=fix)]
    # A server of etcd that has lost its data can't start beside others that still have theirs. While there is
    # a leader, none has to start.
    etcd_starts = live.fleet.store.in_etcd and not live.facts.led_store
    return [
        *(store.place(live.facts) if etcd_starts else ()),
        *_engines_run(live),
        *_version(about, running),
        *_networks_in_use(live, about),
        *_vni_conflicts(live, about),
        *_forgotten(live, about),
        *_unknown_engines(live, about),
        *_changed_since(live, about),
    ]


def plan(live: Live, backup: Backup) -> Plan:
    """Deploys the store if none runs, restores the backup, and then connects the engines' gossip.

    No engine has to restart: each registers again at its next heartbeat (measured, even after the store had
    been lost and created again).
    """
    why = f"it is restored from the backup {backup.about.summary}"
    gossip = {name: live.vteps[name] for name in live.participating if name in live.vteps}
    engines = {name: f"{address}:{ENGINE_PORT}" for name, address in gossip.items()}
    at, summary = live.fleet.store_host.name, backup.about.summary
    restore = (
        RestoreKeys(at, why, summary, _lasting(backup), engines)
        if live.fleet.store.in_etcd
        else RestoreStore(at, why, summary, backup.snapshot, engines, live.facts.credentials)
    )
    return make_plan(
        *(() if live.facts.led_store else start_store(live.facts).stages),
        Stage("restore", (restore,)),
        Stage("gossip", (JoinGossip("", "the engines use the store again", gossip),)),
    )


def _lasting(backup: Backup) -> dict[str, bytes]:
    """The keys to restore. Registrations of engines last only seconds, and the engines renew them."""
    return {key: value for key, value in backup.keys.tree.items() if not key.startswith(NODES)}


def _engines_run(live: Live) -> Iterator[Finding]:
    for name, host in live.facts.hosts.items():
        if not host.running:
            seen, fix = "the engine is not running", "start it: `systemctl start docker`"
            matters = "so nobody can see which networks its containers use"
        elif name not in live.participating:
            seen, fix = "the engine has no cluster store", "run `fab deploy-overlay` first, then restore"
            matters = "restored networks would be missing on this host"
        else:
            continue
        yield error("restore.engine", seen, matters=matters, fix=fix, host=name)


def _version(about: About, running: str) -> Iterator[Finding]:
    current, wanted = _minor_version(running), _minor_version(about.consul)
    if current and wanted and wanted > current:
        yield error(
            "restore.version",
            f"the backup is from Consul {about.consul}, and these hosts run {running}",
            matters="an older Consul can't read all data of a newer one",
            fix=f"set `store: image:` in the inventory to Consul {about.consul} or later, and run "
            "`fab deploy-overlay`",
        )


def _minor_version(version: str) -> tuple[int, ...]:
    """The major and minor version. Snapshots are compatible between patch versions."""
    match = re.match(r"(\d{1,6})\.(\d{1,6})", version)
    return (int(match[1]), int(match[2])) if match else ()


def _running(live: Live) -> Iterator[tuple[str, Attachment]]:
    """Containers that run on an overlay, even if the store no longer knows that network."""
    for host, live_host in live.hosts.items():
        for attached in live_host.attachments or ():
            id_ = attached.network
            on_overlay = id_ in live.networks or (
                id_ and any(belongs(name, id_) for name in live_host.docker)
            )
            if attached.running and attached.endpoint and on_overlay:
                yield host, attached


def _networks_in_use(live: Live, about: About) -> Iterator[Finding]:
    unknown = ((a.network, (host, a)) for host, a in _running(live) if about.network(a.network) is None)
    for id_, uses in grouped(unknown).items():
        host, first = uses[0]
        name = first.network_name
        yield error(
            "restore.unknown",
            f"network {name} (id {id_[:12]}) is in use by "
            f"{some(f'{a.container} on {h}' for h, a in uses)}, and is not in the backup",
            matters="no container could join or leave it any more, and another network could get its VNI",
            fix=f"use a newer backup, or disconnect these containers: `docker network disconnect -f {name} "
            f"{first.container}` on {host}",
        )


def _vni_conflicts(live: Live, about: About) -> Iterator[Finding]:
    owners = {vni: network for network in about.networks for vni in network.vnis}
    for host, live_host in live.hosts.items():
        for name, space in live_host.docker.items():
            network = next((network for network in about.networks if belongs(name, network.id)), None)
            for vni in sorted({link.vni for link in space.vxlans()}):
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
                        fix="use a newer backup, or stop the containers of that network first; `fab doctor` "
                        "finds devices that no container uses",
                    )


def _forgotten(live: Live, about: About) -> Iterator[Finding]:
    used = {attached.network for _, attached in _running(live)}
    for id_, network in live.networks.items():
        if about.network(id_) is None and id_ not in used:
            subnets = ", ".join(str(s.subnet) for s in network.subnets) or "no subnet"
            yield error(
                "restore.forgets",
                f"network {network.name} (id {id_[:12]}, {subnets}) is not in the backup, and no container "
                "runs on it",
                matters="the network would be lost, and its stopped containers could not start",
                fix="use a newer backup, or add --force to lose the network",
            )


def _unknown_engines(live: Live, about: About) -> Iterator[Finding]:
    own = {f"{address}:{ENGINE_PORT}" for address in (*live.vteps.values(), *live.chosen.values())}
    others = [engine for engine in about.engines if engine not in own]
    if about.engines and len(others) == len(about.engines):
        yield error(
            "restore.strangers",
            f"none of the engines in the backup is on these hosts: {some(others)}",
            matters=f"the backup is from other hosts ({some(about.hosts)})",
            fix="name the right file, or add --force if these hosts have replaced the others",
        )
    elif others:
        gone = ",".join(engine.rpartition(":")[0] for engine in others)
        yield note(
            "restore.gone",
            f"some engines in the backup are not on these hosts: {some(others)}",
            matters="their endpoints come back with the backup",
            fix=f"run `fab repair --gone {gone}` afterwards to remove them",
        )


def _changed_since(live: Live, about: About) -> Iterator[Finding]:
    """Compares only the number of endpoints: the endpoints themselves are inside the snapshot."""
    if live.records is None:
        return
    counts = Counter(endpoint.network for endpoint in live.endpoints)
    for network in about.networks:
        now = counts[network.id]
        if now != network.endpoints:
            yield warning(
                "restore.later",
                f"network {network.name} has {now} endpoints now, and {network.endpoints} in the backup",
                matters=f"running containers that joined after {stamp(about.made, ' ')} get new records, and "
                "stopped ones get other addresses",
                fix="use a newer backup if there is one",
            )
