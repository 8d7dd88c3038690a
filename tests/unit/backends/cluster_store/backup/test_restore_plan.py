"""The findings that block a restore of the store, and the steps of a restore."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest
from tests.contract.fakes import make_consul_snapshot
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.checks.doctor.overlay import (
    NETWORK,
    OVERLAY_NAMESPACE,
    VXLAN,
    Overlay,
    make_attachment,
    make_overlay_namespace,
    make_store_tree,
)

from overweave.backends.cluster_store.backup.format import (
    BackedUpNetwork,
    Backup,
    BackupMetadata,
    build_etcd_backup,
    build_snapshot_metadata,
)
from overweave.backends.cluster_store.backup.restore_plan import (
    FORCIBLE_CHECKS,
    check_restore_preconditions,
    plan_store_restore,
)
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.facts.etcd_keys import KeyDump, StoredKey
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.backends.cluster_store.steps.store_keys import GrantAccess
from overweave.backends.cluster_store.steps.store_restore import RestoreKeys, RestoreStore
from overweave.core.findings import Severity
from overweave.remote.facts.store import records as store_records
from overweave.remote.steps import AwaitLeader, JoinGossip, RunContainer

OTHER_NETWORK_ID = "b" * 64
CREATED_AT = datetime(2026, 11, 22, 2, 25, 48, 776000, tzinfo=UTC)
SNAPSHOT = make_consul_snapshot()


def make_metadata(**changes):
    metadata = build_snapshot_metadata(
        parse_records(make_store_tree()),
        SNAPSHOT,
        made=CREATED_AT,
        made_by="0.1.0",
        consul="1.8.7",
        hosts=("host1", "host2", "host3"),
    )
    return replace(metadata, **changes)


def collect_findings(overlay, metadata: BackupMetadata, running=""):
    live = overlay.live()
    return check_restore_preconditions(live.with_fleet(overlay.site.fleet), metadata, running)


def list_errors(overlay, metadata, running=""):
    return [
        (f.check, f.host, f.seen)
        for f in collect_findings(overlay, metadata, running)
        if f.severity is Severity.ERROR
    ]


SUBNETS = b'{"subnets":[{"SubnetIP":"10.9.0.0/16","GwIP":"10.9.0.1/16","Vni":257}]}'
FRONT_NETWORK = BackedUpNetwork(OTHER_NETWORK_ID, "front", ("10.9.0.0/16",), (256,), 2)


def test_up_to_date_backup_passes_all_restore_precondition_checks():
    assert collect_findings(Overlay(), make_metadata(), "1.8.7") == []


def test_restore_replaces_store_data_without_engine_restart():
    overlay = Overlay()
    restore_plan = plan_store_restore(
        overlay.live().with_fleet(overlay.site.fleet), Backup(make_metadata(), SNAPSHOT)
    )
    assert [type(step) for step in restore_plan.steps] == [RestoreStore, JoinGossip]
    (restore, gossip) = restore_plan.steps
    assert restore.host == "host1"
    assert restore.snapshot == SNAPSHOT
    assert restore.engines == {f"host{n}": f"10.0.0.1{n}:2376" for n in (1, 2, 3)}
    assert gossip.addresses == {f"host{n}": f"10.0.0.1{n}" for n in (1, 2, 3)}
    assert str(restore) == (
        "replace all data in the store with the backup of 2026-11-22 02:25:48.776Z with overweave"
    )
    assert "backup" not in restore.why
    assert not any(step.restarts for step in restore_plan.steps)
    assert repr(SNAPSHOT) not in repr(restore_plan)


def test_restore_recreates_missing_store_without_other_deploy_steps():
    overlay = Overlay()
    live = overlay.live()
    live = replace(live, facts=live.facts.with_part(ClusterFacts, store=None), records=None)
    host1 = live.facts.hosts["host1"]
    engine = replace(
        host1.engine,
        containers=tuple(c for c in host1.engine.containers if c.name != "consul"),
        volumes=frozenset(),
    )
    hosts = {**live.facts.hosts, "host1": replace(host1, engine=engine)}
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    assert list_error_checks(check_restore_preconditions(live, make_metadata())) == []
    restore_plan = plan_store_restore(live, Backup(make_metadata(), SNAPSHOT))
    assert [type(step) for step in restore_plan.steps] == [
        RunContainer,
        AwaitLeader,
        GrantAccess,
        RestoreStore,
        JoinGossip,
    ]
    assert [stage.title for stage in restore_plan.stages] == ["store", "restore", "gossip"]


def list_error_checks(listed):
    return [f.check for f in listed if f.severity is Severity.ERROR]


def test_restore_refuses_backup_that_lacks_network_in_use():
    overlay = Overlay()
    overlay.attachments[2] += (
        replace(
            make_attachment(2),
            container="web",
            network=OTHER_NETWORK_ID,
            network_name="front",
            endpoint="9" * 64,
        ),
    )
    overlay.spaces[2]["1-bbbbbbbbbb"] = replace(
        make_overlay_namespace(2), network="bbbbbbbbbb", links=(replace(VXLAN, vni=257),)
    )
    assert list_errors(overlay, make_metadata()) == [
        (
            "restore.unknown",
            "",
            "network front (id bbbbbbbbbbbb) is in use by web on host2, and is not in the backup",
        )
    ]
    (error,) = collect_findings(overlay, make_metadata())
    assert error.fix == (
        "use a newer backup, or disconnect these containers: `docker network disconnect -f front web` on "
        "host2"
    )
    assert error.check not in FORCIBLE_CHECKS


def test_restore_ignores_host_local_networks():
    overlay = Overlay()
    overlay.attachments[2] += (
        replace(make_attachment(2), container="web", network=OTHER_NETWORK_ID, network_name="bridge"),
    )
    assert collect_findings(overlay, make_metadata()) == []


def test_restore_refuses_vni_used_by_another_network():
    overlay = Overlay()
    metadata = make_metadata(networks=(FRONT_NETWORK,))
    seen = list_errors(overlay, metadata)
    assert [check for check, _, _ in seen] == ["restore.unknown"] + ["restore.vni"] * 3
    assert seen[1] == (
        "restore.vni",
        "host1",
        f"VNI 256 is in use on this host, in namespace {OVERLAY_NAMESPACE}, "
        "by a network that is not in the backup, and the backup gives it to front (id bbbbbbbbbbbb)",
    )


def test_restore_refuses_network_with_changed_vni():
    overlay = Overlay()
    (network,) = make_metadata().networks
    seen = list_errors(overlay, make_metadata(networks=(replace(network, vnis=(300,)),)))
    assert seen[0] == (
        "restore.vni",
        "host1",
        "network overweave (id aaaaaaaaaaaa) has VNI 256 on this host, and 300 in the backup",
    )
    assert len(seen) == 3


def test_restore_that_drops_unused_network_needs_force():
    overlay = Overlay()
    overlay.tree |= {
        f"{store_records.NETWORKS_PREFIX}{OTHER_NETWORK_ID}/": b'{"name":"front","networkType":"overlay"}',
        f"{store_records.OVERLAYS_PREFIX}{OTHER_NETWORK_ID}/": SUBNETS,
    }
    assert list_errors(overlay, make_metadata()) == [
        (
            "restore.forgets",
            "",
            (
                "network front (id bbbbbbbbbbbb, 10.9.0.0/16) is not in the backup, and no container runs on "
                "it"
            ),
        )
    ]
    assert "restore.forgets" in FORCIBLE_CHECKS


def test_restore_of_backup_from_other_hosts_needs_force():
    engines = ("192.0.2.1:2376", "192.0.2.2:2376")
    assert list_errors(Overlay(), make_metadata(engines=engines, hosts=("a", "b"))) == [
        (
            "restore.strangers",
            "",
            "none of the engines in the backup is on these hosts: 192.0.2.1:2376, 192.0.2.2:2376",
        )
    ]
    assert "restore.strangers" in FORCIBLE_CHECKS


def test_backup_naming_a_host_that_is_no_longer_in_the_fleet_gives_only_a_note():
    engines = (*make_metadata().engines, "192.0.2.1:2376")
    (note,) = collect_findings(Overlay(), make_metadata(engines=engines))
    assert (note.severity, note.seen, note.fix) == (
        Severity.NOTE,
        "some engines in the backup are not on these hosts: 192.0.2.1:2376",
        "run `overweave repair --gone 192.0.2.1` afterwards to remove them",
    )


@pytest.mark.parametrize(
    ("consul", "running", "fits"),
    [
        ("1.8.7", "1.8.7", True),
        ("1.8.9", "1.8.7", True),
        ("1.8.7", "1.15.4", True),
        ("1.15.4", "1.8.7", False),
        ("2.0.0", "1.20.1", False),
        ("1.15.4", "", True),
        ("unknown", "1.8.7", True),
    ],
)
def test_restore_refuses_backup_from_newer_consul(consul, running, fits):
    seen = list_errors(Overlay(), make_metadata(consul=consul), running)
    assert seen == (
        []
        if fits
        else [("restore.version", "", f"the backup is from Consul {consul}, and these hosts run {running}")]
    )


def test_restore_warns_about_endpoints_added_since_backup():
    overlay = Overlay()
    metadata = make_metadata(networks=tuple(replace(n, endpoints=2) for n in make_metadata().networks))
    (warning,) = collect_findings(overlay, metadata)
    assert (warning.severity, warning.check, warning.seen) == (
        Severity.WARNING,
        "restore.later",
        "network overweave has 3 endpoints now, and 2 in the backup",
    )


def test_restore_refuses_stopped_engine():
    overlay = Overlay()
    live = overlay.live()
    host2 = live.facts.hosts["host2"]
    hosts = {**live.facts.hosts, "host2": replace(host2, engine=replace(host2.engine, running=False))}
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    (error, *_) = check_restore_preconditions(live.with_fleet(overlay.site.fleet), make_metadata())
    assert (error.check, error.host, error.seen) == ("restore.engine", "host2", "the engine is not running")


def test_restore_refuses_engine_without_cluster_store():
    overlay = Overlay()
    live = overlay.live()
    host2 = live.facts.hosts["host2"]
    bare = replace(host2, unit=replace(host2.unit, arguments=()))
    live = replace(live, facts=replace(live.facts, hosts={**live.facts.hosts, "host2": bare}))
    error = check_restore_preconditions(live.with_fleet(overlay.site.fleet), make_metadata())[0]
    assert (error.check, error.host, error.seen) == (
        "restore.engine",
        "host2",
        "the engine has no cluster store",
    )


def test_backup_fixture_lists_the_same_network_id_as_the_overlay_fixture():
    assert [network.id for network in make_metadata().networks] == [NETWORK]


ETCD = {"kind": "etcd", "image": "etcd:3.4.23", "servers": 3}
ARCHIVES = {"archives": {"etcd:3.4.23": "etcd.tar", "busybox:1.36": "busybox.tar"}}


def make_etcd_overlay_and_backup():
    overlay = Overlay(make_deployed_site(inventory_of(3, store=ETCD, images=ARCHIVES)))
    stored_keys = {
        key.strip("/"): StoredKey(value.decode(), 7, 9, None)
        for key, value in make_store_tree().items()
        if value
    }
    saved = build_etcd_backup(
        KeyDump(93, stored_keys), made=CREATED_AT, made_by="0.1.0", etcd="3.4.23", hosts=("host1",)
    )
    return overlay, saved


def test_etcd_restore_writes_all_keys_except_engine_registrations():
    overlay, saved = make_etcd_overlay_and_backup()
    assert collect_findings(overlay, saved.about) == []
    restore, gossip = plan_store_restore(overlay.live().with_fleet(overlay.site.fleet), saved).steps
    assert isinstance(restore, RestoreKeys)
    assert restore.keys == {
        key.strip("/"): value
        for key, value in make_store_tree().items()
        if value and not key.startswith(store_records.NODES_PREFIX)
    }
    assert restore.engines == {f"host{n}": f"10.0.0.1{n}:2376" for n in (1, 2, 3)}
    assert isinstance(gossip, JoinGossip)


def test_restore_refuses_backup_from_other_store_kind():
    overlay, saved = make_etcd_overlay_and_backup()
    assert list_errors(Overlay(), saved.about) == [
        ("restore.kind", "", "the backup is from a store in etcd, and these hosts have one in Consul")
    ]
    (error,) = collect_findings(overlay, make_metadata())
    assert (error.check, error.seen, error.fix) == (
        "restore.kind",
        "the backup is from a store in Consul, and these hosts have one in etcd",
        "name a backup of this store; if there is none, `overweave store-rebuild` writes what the hosts know",
    )
    assert error.check not in FORCIBLE_CHECKS


def test_restore_refuses_empty_etcd_server_beside_servers_with_data():
    overlay, saved = make_etcd_overlay_and_backup()
    for name in ("host2", "host3"):
        overlay.site.boxes[name].containers.pop("etcd")
    overlay.site.boxes["host3"].volumes = []
    assert list_errors(overlay, saved.about) == [
        (
            "store.member",
            "host3",
            "it should run a server of etcd, but has no data of one, unlike host1, host2",
        )
    ]
    overlay.site.boxes["host3"].volumes = ["overweave-etcd"]
    assert list_errors(overlay, saved.about) == []
    steps = plan_store_restore(overlay.live().with_fleet(overlay.site.fleet), saved).steps
    assert [type(step) for step in steps][-2:] == [RestoreKeys, JoinGossip]
    assert [step.host for step in steps if isinstance(step, RunContainer)] == ["host2", "host3"]
