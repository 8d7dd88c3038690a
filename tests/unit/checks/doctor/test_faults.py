"""Doctor's finding and remedy for each single fault. A healthy fleet has no findings."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from ipaddress import IPv4Address

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.checks.doctor.overlay import (
    NETWORK,
    OVERLAY_NAMESPACE,
    VETH,
    VXLAN,
    Overlay,
    address,
    mac,
    make_address_mask,
    make_attachment,
    make_endpoint_record,
    make_fdb_entry,
    make_link,
    make_neighbour,
    make_overlay_namespace,
    vtep,
)

from overweave.backends.cluster_store.doctor.records import MAX_VALUE_BYTES
from overweave.backends.cluster_store.facts.backups import parse_backup_name
from overweave.backends.cluster_store.steps.endpoints import DisconnectEndpoint
from overweave.fleet.places import list_containers_to_inspect
from overweave.remote.facts.net.namespaces import Namespace
from overweave.remote.facts.store import records as store_records
from overweave.remote.steps import (
    FdbRepair,
    HoldAddresses,
    JoinGossip,
    RejoinNetwork,
    RemoveVxlan,
    RepairFdb,
    RestartEngine,
)

BACKUP_FILE_NAME = "20261122T052555Z-index121-consul1.8.7.snap"


def time_after_backup(**span):
    return parse_backup_name(BACKUP_FILE_NAME).made + timedelta(**span)


@pytest.fixture
def overlay():
    return Overlay()


def endpoint_key(id_):
    return f"{store_records.ENDPOINTS_PREFIX}{NETWORK}/{id_}/"


def get_only_fault(overlay):
    (fault,) = overlay.faults()
    return fault


def test_a_healthy_fleet_has_no_fault(overlay):
    assert overlay.told() == []


@pytest.mark.parametrize(
    ("changes", "seen"),
    [
        ({"boot_failed": True}, "overweave-boot.service gave up"),
        ({"boot_enabled": False}, "overweave-boot.service is not enabled"),
    ],
)
def test_failed_or_disabled_service_that_starts_containers_after_reboot_is_a_warning(overlay, changes, seen):
    for key, value in changes.items():
        setattr(overlay.site.boxes["host2"], key, value)
    assert overlay.told() == [("boot.unit", "host2", seen)]
    assert get_only_fault(overlay).finding.severity == "warning"


def test_no_backup_warning_if_backup_is_recent_or_host_runs_no_cluster_store_server(overlay):
    overlay.site.boxes["host1"].backup |= {
        "newest": parse_backup_name(BACKUP_FILE_NAME),
        "now": time_after_backup(hours=47),
    }
    assert overlay.told() == []
    overlay.site.boxes["host2"].backup = {"runs": False, "failed": True}
    assert overlay.told() == [], "it has no server of the store"


@pytest.mark.parametrize(
    ("backup", "seen"),
    [
        ({"runs": False}, "overweave-backup.timer is not enabled, or does not run"),
        (
            {"failed": True, "newest": parse_backup_name(BACKUP_FILE_NAME)},
            "the last backup of the store failed",
        ),
        ({"ended": True, "folder": "/b"}, "backups of the store were made, but none is in /b"),
        (
            {"newest": parse_backup_name(BACKUP_FILE_NAME), "now": time_after_backup(hours=49)},
            "the newest backup of the store is 2 days old, and one is due every 24 h",
        ),
    ],
)
def test_missing_failed_or_overdue_backups_are_warning(overlay, backup, seen):
    overlay.site.boxes["host1"].backup |= backup
    assert overlay.told() == [("store.backups", "host1", seen)]
    assert get_only_fault(overlay).finding.severity == "warning"


def test_backups_disabled_in_inventory_cause_no_finding(overlay):
    overlay.site.wanted["store"] = overlay.site.wanted["store"] | {"backup": {"every": "never"}}
    overlay.site.boxes["host1"].backup = {"runs": False}
    assert overlay.told() == []


def test_empty_neighbour_and_fdb_tables_are_no_fault(overlay):
    overlay.change(1, neighbours=(), forwarding=())
    assert overlay.told() == []


def test_fdb_entries_for_local_containers_are_no_fault(overlay):
    its = make_overlay_namespace(1)
    overlay.change(
        1, neighbours=(*its.neighbours, make_neighbour(1)), forwarding=(*its.forwarding, make_fdb_entry(1))
    )
    assert overlay.told() == []


def test_kernel_created_neighbour_and_fdb_entries_are_no_fault(overlay):
    its = make_overlay_namespace(1)
    overlay.change(
        1,
        neighbours=(*its.neighbours, make_neighbour(8, permanent=False), make_neighbour(9, device="br0")),
        forwarding=(
            *its.forwarding,
            make_fdb_entry(8, permanent=False),
            make_fdb_entry(9, vtep=""),
            make_fdb_entry(9, device="br0"),
            make_fdb_entry(9, mac="00:00:00:00:00:00"),
        ),
    )
    assert overlay.told() == []


HOST2_FDB_REPAIR = (FdbRepair(address(2), mac(2), vtep(2)),)


@pytest.mark.parametrize(
    ("changes", "check", "seen", "mends"),
    [
        (
            {"forwarding": (make_fdb_entry(3),)},
            "rows.forwarding",
            "no FDB entry for app-host2 on host2 (10.211.0.3 on overweave)",
            (HOST2_FDB_REPAIR, (), ()),
        ),
        (
            {"forwarding": (make_fdb_entry(2, permanent=False), make_fdb_entry(3))},
            "rows.forwarding",
            "the FDB entry for app-host2 on host2 (10.211.0.3 on overweave) is only a temporary one",
            (HOST2_FDB_REPAIR, (), ()),
        ),
        (
            {"forwarding": (make_fdb_entry(2, vtep=vtep(3)), make_fdb_entry(3))},
            "rows.vtep",
            "the FDB entry for app-host2 on host2 (10.211.0.3 on overweave) leads to 10.0.0.13, not to "
            "10.0.0.12",
            (HOST2_FDB_REPAIR, (), ((mac(2), vtep(3)),)),
        ),
        (
            {"neighbours": (make_neighbour(2, mac=mac(3)), make_neighbour(3))},
            "rows.mac",
            "the neighbour entry for app-host2 on host2 (10.211.0.3 on overweave) has the MAC "
            "02:42:0a:d3:00:04, not 02:42:0a:d3:00:03",
            (HOST2_FDB_REPAIR, (), ()),
        ),
        (
            {
                "neighbours": (*make_overlay_namespace(1).neighbours, make_neighbour(1)),
                "forwarding": (*make_overlay_namespace(1).forwarding, make_fdb_entry(1, vtep=vtep(3))),
            },
            "rows.vtep",
            "an FDB entry for app-host1 on this host itself (10.211.0.2 on overweave) leads to 10.0.0.13",
            ((), (address(1),), ((mac(1), vtep(3)),)),
        ),
    ],
)
def test_wrong_fdb_or_neighbour_entry_is_error_with_repair_step(overlay, changes, check, seen, mends):
    overlay.change(1, **changes)
    fault = get_only_fault(overlay)
    finding = fault.finding
    assert (finding.check, finding.host, finding.seen) == (check, "host1", seen)
    assert finding.severity == "error"
    assert fault.remedies == (RepairFdb("host1", seen, "overweave", OVERLAY_NAMESPACE, "vxlan0", *mends),)


@pytest.mark.parametrize(
    ("changes", "seen"),
    [
        (
            {"neighbours": (*make_overlay_namespace(1).neighbours, make_neighbour(8))},
            "a neighbour entry for 10.211.0.9 on overweave, which no container has",
        ),
        (
            {"forwarding": (*make_overlay_namespace(1).forwarding, make_fdb_entry(8, vtep=vtep(3)))},
            "an FDB entry for 02:42:0a:d3:00:09 to 10.0.0.13 on overweave, which no container has",
        ),
        (
            {
                "neighbours": (*make_overlay_namespace(1).neighbours, make_neighbour(8)),
                "forwarding": (*make_overlay_namespace(1).forwarding, make_fdb_entry(8, vtep=vtep(3))),
            },
            "neighbour and FDB entries for 10.211.0.9 to 10.0.0.13 on overweave, which no container has",
        ),
    ],
)
def test_fdb_and_neighbour_entries_of_removed_container_are_reported_but_not_repaired(overlay, changes, seen):
    overlay.change(1, **changes)
    fault = get_only_fault(overlay)
    finding = fault.finding
    assert (finding.check, finding.severity, finding.host, finding.seen) == (
        "rows.stale",
        "note",
        "host1",
        seen,
    )
    assert (
        finding.matters
        == "a container that gets this address on another host is unreachable from this one (moby#52661)"
    )
    assert finding.fix == (
        "leave it: the engine keeps track of it, and `overweave repair` fixes it once a container has the "
        "address"
    )
    assert fault.remedies == ()


def test_repair_drops_every_wrong_fdb_entry_for_mac(overlay):
    rows = (
        make_fdb_entry(2),
        make_fdb_entry(2, vtep=vtep(3)),
        make_fdb_entry(2, vtep="10.0.0.99"),
        make_fdb_entry(3),
    )
    overlay.change(1, forwarding=rows)
    (step,) = get_only_fault(overlay).remedies
    assert step.drop_forwarding == ((mac(2), vtep(3)), (mac(2), "10.0.0.99"))


def test_gossip_partition_is_reported_once_and_repaired_by_rejoin_and_new_fdb_entries(overlay):
    overlay.site.islands = [["host1", "host2"], ["host3"]]
    overlay.change(1, neighbours=(make_neighbour(2),), forwarding=(make_fdb_entry(2),))
    overlay.change(3, neighbours=(), forwarding=())
    fault = get_only_fault(overlay)
    assert fault.finding.seen == "the gossip is split: host1, host2 | host3"
    join, at1, at3 = fault.remedies
    assert isinstance(join, JoinGossip)
    assert join.addresses == {f"host{n}": vtep(n) for n in (1, 2, 3)}
    assert (at1.host, at1.write) == ("host1", (FdbRepair(address(3), mac(3), vtep(3)),))
    assert (at3.host, [row.vtep for row in at3.write]) == ("host3", [vtep(1), vtep(2)])


def test_one_host_missing_another_from_its_gossip_members_is_reported_by_host_name(overlay):
    live = overlay.live()
    views = dict(live.facts.views)
    kept = tuple(m for m in views["host2"].members if m.address != IPv4Address(vtep(3)))
    views["host2"] = replace(views["host2"], members=kept)
    from overweave.checks.doctor.checks import run_doctor_checks

    (fault,) = run_doctor_checks(replace(live, facts=replace(live.facts, views=views)))
    assert fault.finding.seen == "not all engines see each other: host2 does not see host3" or (
        fault.finding.seen == "the gossip is split: host1, host2 | host3"
    )


def test_docker_too_new_for_cluster_store_gets_advice_to_downgrade_not_to_redeploy(overlay):
    """The deployment would refuse it."""
    for version, fix in (
        ("20.10.5", "`overweave deploy-overlay` fixes this"),
        ("26.1.5", "install Docker 20.10"),
    ):
        overlay.site.boxes["host3"].running, overlay.site.boxes["host3"].version = False, version
        fault = next(fault for fault in overlay.faults() if fault.finding.check == "engines.running")
        assert fault.finding.fix.startswith(fix)


def test_engine_start_failure_is_reported_once_with_journal_reason(overlay):
    overlay.site.boxes["host3"].running = False
    overlay.journals[3] = (
        "unable to configure the Docker daemon with file /etc/docker/daemon.json: the following directives "
        "are specified both as a flag and in the configuration file: hosts: (from flag: [fd://])\n"
        "docker.service: Start request repeated too quickly.\n"
    )
    findings = {fault.finding.check: fault.finding for fault in overlay.faults()}
    assert "journal" not in findings
    finding = findings["engines.running"]
    assert finding.seen == (
        "the engine is down: hosts is given both as a flag and in /etc/docker/daemon.json (moby#31359)"
    )
    assert finding.fix == "remove hosts from /etc/docker/daemon.json"


@pytest.mark.parametrize(
    ("change", "check", "seen", "restarts"),
    [
        (
            {"gossips": False},
            "gossip.silent",
            "its engine takes no part in the gossip: nothing answers at 10.0.0.13:7946, seen from the host",
            True,
        ),
        ({"registered": False}, "nodes.missing", "10.0.0.13 is not registered in the store", True),
        (
            {"stray_threads": 2},
            "engines.threads",
            "threads of the engine are stuck in a network namespace that is gone: 2",
            True,
        ),
        ({"running": False}, "engines.running", "the engine is down: ", False),
        (
            {"arguments": ["/usr/sbin/dockerd"]},
            "engines.store",
            "the running engine has no cluster store",
            False,
        ),
    ],
)
def test_docker_restart_is_planned_only_if_it_can_fix_fault_and_cluster_store_is_up(
    overlay, change, check, seen, restarts
):
    for key, value in change.items():
        setattr(overlay.site.boxes["host3"], key, value)
    fault = next(f for f in overlay.faults() if f.finding.check == check)
    assert (fault.finding.host, fault.finding.severity) == ("host3", "error")
    assert fault.finding.seen.startswith(seen)
    assert [type(step) for step in fault.remedies] == ([RestartEngine] if restarts else [])
    overlay.site.leader = False
    for fault in overlay.faults():
        assert fault.remedies == (), "without the store no engine is restarted"
        if fault.finding.check in ("gossip.silent", "engines.threads"):
            assert (
                fault.finding.fix == "fix the store first: without it `overweave repair` restarts no engine"
            )


def test_docker_host_missing_from_inventory_is_reported_and_its_endpoints_not_checked(overlay):
    overlay.forget("host3")
    assert overlay.told() == [
        (
            "nodes.strangers",
            "",
            "an engine at 10.0.0.13 is registered in the store and not in the inventory",
        ),
        ("endpoints.unseen", "", "1 endpoint of 10.0.0.13 not checked: its engine was not asked"),
    ]


def test_removing_stale_endpoint_of_vanished_host_requires_user_to_declare_host_gone(overlay):
    overlay.forget("host3")
    overlay.site.boxes["host3"].registered = overlay.site.boxes["host3"].gossips = False
    (stale,) = overlay.faults()
    assert stale.finding.seen == "endpoint app-host3 (10.211.0.4 on overweave) has no container on 10.0.0.13"
    assert stale.finding.fix == (
        "`overweave repair --gone 10.0.0.13` disconnects it, if its host does not come back; if that host "
        "does "
        "come back, stop its engine, remove /var/lib/docker/network/files/local-kv.db, and start it: "
        "otherwise no container can join there"
    )
    (step,) = stale.remedies
    assert (step.host, step.endpoint, step.name, step.network) == ("host1", "3" * 64, "app-host3", NETWORK)
    assert (step.gone, step.asks) == (vtep(3), "the host at 10.0.0.13 does not come back")
    assert stale.moment == 10.0
    del overlay.tree[endpoint_key("3" * 64)]
    assert [check for check, *_ in overlay.told()] == ["rows.stale", "rows.stale"]


def test_endpoint_in_cluster_store_without_running_container_is_reported_as_stale(overlay):
    overlay.attachments[3] = (make_attachment(3, running=False, endpoint="", address="", mac=""),)
    overlay.spaces[3] = {}
    overlay.site.boxes["host1"].containers["app-host3"] = ["x", False, {}]
    stale = overlay.faults()[0]
    assert stale.finding.seen == "endpoint app-host3 (10.211.0.4 on overweave) has no container on host3"
    assert [(type(s), s.host, s.gone) for s in stale.remedies] == [(DisconnectEndpoint, "host2", "")], (
        "host1 has a container of that name, which is what an engine would take it for"
    )


def test_endpoint_absent_from_container_list_but_shown_by_docker_inspect_is_not_stale(overlay):
    overlay.attachments[3] = (make_attachment(3, running=False, endpoint="", address="", mac=""),)
    overlay.tree[endpoint_key("3" * 64)] = make_endpoint_record(3, name="before")
    overlay.spaces[3] = {}
    assert list_containers_to_inspect(overlay.live()) == {"host3": {"app-host3", "before"}}
    overlay.inspected[3] = frozenset({"3" * 64})
    assert overlay.told() == []
    assert list_containers_to_inspect(overlay.live()) == {}


def test_invalid_container_name_from_store_is_not_inspected(overlay):
    overlay.tree[endpoint_key("9" * 64)] = make_endpoint_record(9, name="../info", locator=vtep(1))
    assert list_containers_to_inspect(overlay.live()) == {"host1": set()}


def set_advertise_flag(overlay, number, flag):
    box = overlay.site.boxes[f"host{number}"]
    box.arguments = [a for a in box.arguments if not a.startswith("--cluster-advertise=")] + flag


def test_advertise_address_differing_from_inventory_only_warns(overlay):
    overlay.chosen["host3"] = "192.168.7.13"
    fault = get_only_fault(overlay)
    assert (fault.finding.check, fault.finding.host, fault.finding.severity) == (
        "engines.advertise",
        "host3",
        "warning",
    )
    assert fault.finding.seen == (
        "the engine advertises 10.0.0.13, and a deployment would choose 192.168.7.13 now"
    )
    assert fault.finding.fix == (
        "is this the right inventory? Its `advertise:` decides. If it is, run `overweave deploy-overlay`"
    )
    assert fault.remedies == ()


def test_advertised_interface_name_resolves_to_vtep_address(overlay):
    set_advertise_flag(overlay, 3, ["--cluster-advertise=eth7:2376"])
    overlay.site.boxes["host3"].interfaces["eth7"] = [1500, f"{vtep(3)}/24"]
    assert overlay.live().vteps["host3"] == vtep(3)
    assert overlay.told() == []


@pytest.mark.parametrize("flag", [[], ["--cluster-advertise=eth7:2376"], ["--cluster-advertise=x"]])
def test_endpoints_of_engine_with_unknown_vtep_are_not_checked(overlay, flag):
    set_advertise_flag(overlay, 3, flag)
    overlay.change(1, forwarding=(make_fdb_entry(2), make_fdb_entry(3, vtep=vtep(2))))
    overlay.attachments[3] = ()
    assert "host3" not in overlay.live().vteps
    assert overlay.told() == [
        ("endpoints.unseen", "", "1 endpoint of host3 not checked: its engine was not asked")
    ]


@pytest.mark.parametrize("known_by", ["its interfaces", "what a deployment would choose"])
def test_endpoints_of_stopped_engine_are_not_stale(overlay, known_by):
    box = overlay.site.boxes["host3"]
    box.running = box.registered = box.gossips = False
    overlay.attachments[3] = None
    if known_by == "its interfaces":
        del overlay.chosen["host3"]
        eth0 = make_link("eth0", "", addresses=(f"{vtep(3)}/24",))
        overlay.hosts[3] = replace(overlay.hosts[3], links=(eth0,))
    assert {told[0] for told in overlay.told()} == {"engines.running", "endpoints.unseen"}


@pytest.mark.parametrize("stopped", [True, False])
def test_missing_consul_agent_is_reported_without_engine_restart(stopped):
    wanted = inventory_of(3)
    overlay = Overlay(make_deployed_site(wanted | {"store": wanted["store"] | {"servers": 3}}))
    assert overlay.told() == []
    box = overlay.site.boxes["host3"]
    if stopped:
        box.containers["consul"][1] = False
    else:
        del box.containers["consul"]
    for box.registered in (True, False):
        fault = get_only_fault(overlay)
        assert (fault.finding.check, fault.finding.host, fault.remedies) == ("store.servers", "host3", ())
        assert fault.finding.line == (
            "error: its part of Consul does not run: the store soon forgets its engine, and no container "
            "there can join -> `overweave deploy-overlay` fixes this"
        )
    overlay.site.boxes["host2"].registered = False
    assert [told[:2] for told in overlay.told()] == [("store.servers", "host3"), ("nodes.missing", "host2")]


def test_host_is_looked_up_in_cluster_store_by_address_that_docker_really_advertises(overlay):
    overlay.site.boxes["host3"].registered = False
    overlay.chosen["host3"] = "192.168.7.13"
    assert ("nodes.missing", "host3", "10.0.0.13 is not registered in the store") in overlay.told()


def test_fdb_entries_pointing_to_host_outside_inventory_are_not_reported_as_stale(overlay):
    overlay.forget("host3")
    overlay.site.boxes["host3"].gossips = False
    its = make_overlay_namespace(1)
    overlay.change(
        1,
        neighbours=(*its.neighbours, make_neighbour(8)),
        forwarding=(*its.forwarding, make_fdb_entry(8, vtep=vtep(3))),
    )
    assert not [told for told in overlay.told() if told[0].startswith("rows")]
    overlay.change(1, forwarding=(*its.forwarding, make_fdb_entry(8, vtep=vtep(2))))
    assert [told for told in overlay.told() if told[0].startswith("rows")] == [
        (
            "rows.stale",
            "host1",
            "neighbour and FDB entries for 10.211.0.9 to 10.0.0.12 on overweave, which no container has",
        )
    ]


@pytest.mark.parametrize("value", [b"{", b"", b"[]"])
def test_unreadable_endpoint_record_is_not_reported_as_missing(overlay, value):
    overlay.tree[endpoint_key("2" * 64)] = value
    fault = get_only_fault(overlay)
    assert (fault.finding.check, fault.finding.severity, fault.remedies) == ("store.values", "warning", ())
    assert fault.finding.seen.endswith(f"{'2' * 64} can't be read, and was not checked") or (
        fault.finding.seen.endswith(f"{'2' * 64}/ can't be read, and was not checked")
    )


def test_duplicate_mac_is_reported_without_fdb_repair(overlay):
    overlay.attachments[3] = (make_attachment(3, mac=mac(2)),)
    for n in (1, 2):
        overlay.change(
            n,
            neighbours=(make_neighbour(1), make_neighbour(2), make_neighbour(3, mac=mac(2))),
            forwarding=(make_fdb_entry(1), make_fdb_entry(2), make_fdb_entry(2, vtep=vtep(3))),
        )
    fault = get_only_fault(overlay)
    assert (fault.finding.check, fault.remedies) == ("endpoints.mac", ())
    assert fault.finding.seen == (
        "02:42:0a:d3:00:03 on overweave is the MAC of app-host2 on host2 and app-host3 on host3"
    )


def test_fdb_entries_are_checked_on_each_subnets_vxlan_device(overlay):
    subnets = [
        {"SubnetIP": "10.212.0.0/16", "GwIP": "10.212.0.1/16", "Vni": 300},
        {"SubnetIP": "10.211.0.0/16", "GwIP": "10.211.0.1/16", "Vni": 256},
    ]
    overlay.tree[f"{store_records.OVERLAYS_PREFIX}{NETWORK}/"] = json.dumps({"subnets": subnets}).encode()
    other = make_link("vxlan1", "vxlan", vni=300, port=4789, master="br1")
    stray = make_fdb_entry(8, device="vxlan1", mac="02:42:0a:d4:00:09")
    for n in (1, 2, 3):
        its = make_overlay_namespace(n)
        overlay.change(n, links=(make_link("br1", "bridge"), other, *its.links))
    overlay.change(1, forwarding=(make_fdb_entry(3), stray))
    forwarding_row, stale = overlay.faults()
    assert (forwarding_row.finding.check, forwarding_row.remedies[0].device) == ("rows.forwarding", "vxlan0")
    assert (stale.finding.check, stale.finding.seen) == (
        "rows.stale",
        "an FDB entry for 02:42:0a:d4:00:09 to 10.0.0.18 on overweave, which no container has",
    )


def test_missing_neighbour_entries_are_noted_and_repaired(overlay):
    """Whether the first packet creates the entries depends on what another engine knows."""
    overlay.change(1, neighbours=(), forwarding=(make_fdb_entry(3, permanent=False),))
    fault = get_only_fault(overlay)
    finding = fault.finding
    assert (finding.check, finding.severity, finding.host) == ("rows.neighbour", "note", "host1")
    assert (
        finding.seen == "no neighbour entry yet on overweave for app-host2 on host2 (10.211.0.3) and 1 more"
    )
    assert finding.matters == (
        "its engine asks the others at the first packet, and one that was late in the gossip does not answer"
    )
    (step,) = fault.remedies
    assert step.write == (FdbRepair(address(2), mac(2), vtep(2)), FdbRepair(address(3), mac(3), vtep(3)))


def test_completely_empty_fdb_is_reported_only_when_vxlan_device_is_down(overlay):
    overlay.change(1, forwarding=())
    assert overlay.told() == []
    overlay.change(1, links=tuple(replace(its, up=False) for its in make_overlay_namespace(1).links))
    assert {told[0] for told in overlay.told()} == {"vxlan.down", "rows.forwarding"}


def test_down_vxlan_device_is_reported_with_link_up_command(overlay):
    """The kernel drops a device's neighbour entries when the device goes down."""
    overlay.change(1, links=(make_link("br0", "bridge"), replace(VXLAN, up=False), VETH), neighbours=())
    fault = get_only_fault(overlay)
    its = fault.finding
    assert (its.check, its.host, its.seen) == (
        "vxlan.down",
        "host1",
        "vxlan device vxlan0 of overweave is down",
    )
    assert its.fix == (
        f"`nsenter --net=/var/run/docker/netns/{OVERLAY_NAMESPACE} ip link set vxlan0 up` on the host; "
        "then `overweave repair` restores its neighbour entries"
    )


def test_docker_absent_from_gossip_and_advertising_nonexistent_interface_is_reported(overlay):
    set_advertise_flag(overlay, 3, ["--cluster-advertise=eth7:2376"])
    overlay.site.boxes["host3"].gossips = False
    fault = next(f for f in overlay.faults() if f.finding.check == "gossip.silent")
    assert (fault.finding.host, fault.remedies) == ("host3", ())
    assert fault.finding.seen == (
        "its engine takes no part in the gossip, and announces no address that this host has"
    )
    assert fault.finding.fix == (
        "compare `--cluster-advertise` in `systemctl cat docker` with `ip address` there, then run "
        "`overweave "
        "deploy-overlay`"
    )


def test_network_in_use_but_missing_from_store_is_reported(overlay):
    overlay.tree = {key: value for key, value in overlay.tree.items() if key.startswith("docker/nodes")}
    assert overlay.told() == [
        (
            "store.forgotten",
            "",
            f"the store has no record of network overweave (id {NETWORK[:12]}), which app-host1 on host1, "
            "app-host2 on host2, app-host3 on host3 use",
        )
    ]


def test_overlay_namespace_whose_name_has_two_digit_prefix_is_matched_to_its_network(overlay):
    overlay.spaces[1] = {
        "10-aaaaaaaaa": replace(
            make_overlay_namespace(1), name="10-aaaaaaaaa", forwarding=(make_fdb_entry(3),)
        )
    }
    assert [told[0] for told in overlay.told()] == ["rows.forwarding"]


def test_stale_endpoint_sharing_its_name_with_another_endpoint_is_not_auto_repaired(overlay):
    overlay.tree[endpoint_key("9" * 64)] = make_endpoint_record(9, name="app-host1", locator=vtep(2))
    fault = next(f for f in overlay.faults() if f.finding.check == "endpoints.stale")
    assert fault.remedies == ()
    assert fault.finding.fix == (
        "the store has another endpoint app-host1, and an engine knows them by name alone: stop the "
        "container of that one first"
    )


def test_stale_endpoint_whose_store_entry_names_no_host_is_not_auto_repaired(overlay):
    overlay.tree[endpoint_key("9" * 64)] = make_endpoint_record(9, name="gone", locator="")
    (fault,) = overlay.faults()
    assert (fault.finding.check, fault.remedies) == ("endpoints.stale", ())
    assert fault.finding.fix == "its record names no host, so it is left alone: find out who made it"


def test_renaming_is_advised_when_every_host_has_container_named_like_stale_endpoint(overlay):
    for n in (1, 2, 3):
        overlay.site.boxes[f"host{n}"].containers["gone"] = ["x", False, {}]
    overlay.tree[endpoint_key("9" * 64)] = make_endpoint_record(9, name="gone", locator=vtep(1))
    (fault,) = overlay.faults()
    assert fault.finding.fix == (
        "`overweave repair` needs a running engine that has no container gone: rename or remove that"
    )


def test_endpoints_of_unresponsive_engine_are_not_checked(overlay):
    overlay.attachments[3] = None
    assert [told for told in overlay.told() if told[0].startswith("endpoints")] == [
        ("endpoints.unseen", "", "1 endpoint of host3 not checked: its engine was not asked")
    ]
    assert not [told for told in overlay.told() if told[0].startswith("rows")]


def test_container_missing_from_store_is_reported_and_reconnected(overlay):
    del overlay.tree[endpoint_key("2" * 64)]
    fault = get_only_fault(overlay)
    assert fault.finding.seen == (
        "the store has no endpoint of container app-host2 (10.211.0.3 on overweave)"
    )
    assert [type(step) for step in fault.remedies] == [RejoinNetwork]


def add_duplicate_address(overlay, **changes):
    """Give host3's app the address of host2's app."""
    overlay.attachments[3] = (make_attachment(3, address=address(2), mac=mac(2), **changes),)
    overlay.tree[endpoint_key("3" * 64)] = make_endpoint_record(
        3, ep_iface={"addr": f"{address(2)}/16", "mac": mac(2)}
    )
    overlay.tree[f"{store_records.SUBNETS_PREFIX}10.211.0.0/16/"] = make_address_mask(2, 3)
    for n in (1, 2, 3):
        overlay.change(
            n,
            neighbours=tuple(r for r in make_overlay_namespace(n).neighbours if r.address != address(3)),
            forwarding=tuple(r for r in make_overlay_namespace(n).forwarding if r.mac != mac(3)),
        )


def test_duplicate_ip_is_repaired_by_reconnecting_the_newer_container(overlay):
    add_duplicate_address(overlay)
    fault = get_only_fault(overlay)
    assert fault.finding.seen == (
        "10.211.0.3 on overweave is the address of app-host2 on host2 and app-host3 on host3"
    )
    assert [(s.host, s.container) for s in fault.remedies] == [("host3", "app-host3")]


def test_duplicate_ip_is_repaired_by_reconnecting_the_container_without_static_ip(overlay):
    add_duplicate_address(overlay, fixed=True)
    assert [(s.host, s.container) for s in get_only_fault(overlay).remedies] == [("host2", "app-host2")]


def test_container_holding_gateway_address_is_reconnected(overlay):
    overlay.attachments[3] = (make_attachment(3, address="10.211.0.1"),)
    faults = [f for f in overlay.faults() if f.finding.check == "endpoints.gateway"]
    assert [f.finding.seen for f in faults] == [
        "container app-host3 has the address of the gateway of overweave, 10.211.0.1"
    ]
    assert [type(step) for step in faults[0].remedies] == [RejoinNetwork]


def test_same_container_name_on_two_hosts_is_no_fault(overlay):
    overlay.attachments[3] = (make_attachment(3, container="app-host2"),)
    assert overlay.told() == []


def test_repair_reserves_container_ips_that_cluster_store_wrongly_marks_as_free(overlay):
    overlay.tree[f"{store_records.SUBNETS_PREFIX}10.211.0.0/16/"] = make_address_mask(2)
    fault = get_only_fault(overlay)
    assert fault.finding.seen == (
        "the store marks 10.211.0.3, 10.211.0.4 of 10.211.0.0/16 as free, but containers use them"
    )
    (step,) = fault.remedies
    assert isinstance(step, HoldAddresses)
    assert step.addresses == ("10.211.0.3", "10.211.0.4")


LEFTOVER_VXLAN = make_link("vx-000100-aaaaa", "vxlan", vni=256, port=4789)


@pytest.mark.parametrize(
    ("left", "found"),
    [
        (LEFTOVER_VXLAN, [("vx-000100-aaaaa", True)]),
        (replace(LEFTOVER_VXLAN, master="br7"), [("vx-000100-aaaaa", False)]),
        (replace(LEFTOVER_VXLAN, addresses=("10.9.9.9/24",)), [("vx-000100-aaaaa", False)]),
        (replace(LEFTOVER_VXLAN, vni=300), []),
        (replace(LEFTOVER_VXLAN, port=8472), []),
        (make_link("eth1", ""), []),
    ],
)
@pytest.mark.parametrize("path", ["", "/run/netns/old"])
def test_leftover_vxlan_device_is_reported_and_removed_if_unused(overlay, path, left, found):
    its = Namespace(path or "host", 500, (left,), (), (), ())
    if path:
        overlay.named[2][path] = its
    else:
        overlay.hosts[2] = its
    faults = overlay.faults()
    assert [(f.finding.check, f.finding.host) for f in faults] == [("vxlan.left", "host2")] * len(found)
    for fault, (device, removed) in zip(faults, found, strict=True):
        steps = (RemoveVxlan("host2", fault.finding.seen, path, device, 256),) if removed else ()
        assert fault.remedies == steps


@pytest.mark.parametrize("name", ["vxlan7", "vx-left", "vx-0001-aaaaa", "my-vx-000100-aaaaa"])
def test_conflicting_foreign_vxlan_device_is_reported_but_not_removed(overlay, name):
    overlay.hosts[2] = Namespace("host", 500, (replace(LEFTOVER_VXLAN, name=name),), (), (), ())
    fault = get_only_fault(overlay)
    assert fault.remedies == ()
    assert fault.finding.fix == (
        f"give {name} another VNI or port in the program that made it. "
        f"If nobody needs the device: `ip link del {name}`"
    )
    overlay.hosts[2] = replace(overlay.hosts[1], inode=501)
    path = "/run/netns/blue"
    overlay.named[2][path] = Namespace(path, 500, (replace(LEFTOVER_VXLAN, name=name),), (), (), ())
    fault = get_only_fault(overlay)
    assert fault.remedies == ()
    assert fault.finding.fix.endswith(f"needs the device: `nsenter --net={path} ip link del {name}`")


def test_docker_overlay_namespace_also_mounted_in_run_netns_is_not_reported_as_leftover(overlay):
    overlay.named[2]["/run/netns/docker"] = replace(make_overlay_namespace(2), name="/run/netns/docker")
    assert overlay.told() == []


OTHER = Namespace("7-bbbbbbbbbb", 600, (make_link("br0", "bridge"), VXLAN), (), (), (), "bbbbbbbbbb")


@pytest.mark.parametrize(
    ("name", "links", "seen", "step"),
    [
        (
            "7-bbbbbbbbbb",
            (VXLAN,),
            "namespace 7-bbbbbbbbbb of a network that is gone has no container",
            RemoveVxlan,
        ),
        ("7-bbbbbbbbbb", (VXLAN, VETH), None, None),
        (
            "0-aaaaaaaaaa",
            (VXLAN,),
            "namespace 0-aaaaaaaaaa of network overweave is beside a newer one",
            RemoveVxlan,
        ),
    ],
)
def test_obsolete_namespace_without_containers_is_leftover(overlay, name, links, seen, step):
    overlay.site.shared = {}
    overlay.spaces[2][name] = Namespace(name, 600, links, (), (), (), name.partition("-")[2])
    # Hosts list them by their numbers.
    overlay.spaces[2] = dict(sorted(overlay.spaces[2].items()))
    faults = overlay.faults()
    assert [f.finding.seen for f in faults] == ([seen] if seen else [])
    assert [type(s) for f in faults for s in f.remedies] == ([step] if step else [])


def test_incomplete_overlay_namespace_needs_engine_restart(overlay):
    overlay.attachments[2] = ()
    del overlay.tree[endpoint_key("2" * 64)]
    overlay.spaces[2] = {
        OVERLAY_NAMESPACE: replace(make_overlay_namespace(2), links=(make_link("br0", "bridge"),))
    }
    fault = next(f for f in overlay.faults() if f.finding.check == "vxlan.namespace")
    assert (
        fault.finding.seen
        == f"namespace {OVERLAY_NAMESPACE} of network overweave is incomplete, and has no container"
    )
    assert [type(step) for step in fault.remedies] == [RestartEngine]


def test_nearly_full_subnet_and_large_store_value_are_reported(overlay):
    overlay.tree[f"{store_records.SUBNETS_PREFIX}10.211.0.0/16/"] = make_address_mask(*range(2, 53_000))
    key = f"{store_records.NETWORKS_PREFIX}{'b' * 64}/"
    overlay.tree[key] = b'{"name":"lan","networkType":"bridge"}'.ljust(MAX_VALUE_BYTES // 2 + 1)
    assert overlay.told() == [
        ("addresses.use", "", "53001 of 65536 addresses of 10.211.0.0/16 are in use"),
        ("store.values", "", f"the value of {key} has 262145 bytes, of 524288 that the store takes"),
    ]


def test_unreadable_store_value_is_reported(overlay):
    overlay.tree[endpoint_key("9" * 64)] = b"{"
    ((check, _, seen),) = overlay.told()
    assert check == "store.values"
    assert seen.endswith("9/ can't be read, and was not checked")


def test_known_engine_journal_error_is_reported_as_note(overlay):
    overlay.journals[2] = "error creating vxlan interface: file exists\ndial tcp 1.1.1.1:1: i/o timeout"
    fault = get_only_fault(overlay)
    assert (fault.finding.severity, fault.finding.seen) == (
        "note",
        "the engine has logged since its start: another vxlan device had the VNI and port of a network "
        "(moby/libnetwork#1765)",
    )


def test_leaderless_store_is_reported_and_dependent_checks_skipped(overlay):
    overlay.site.leader = False
    overlay.change(1, neighbours=(make_neighbour(8),))
    assert overlay.told() == [("store.leader", "", "the store has no leader")]


def test_doctor_suggests_deploying_when_no_host_runs_a_cluster_store(overlay):
    overlay.site.boxes["host1"].containers = {}
    (fault,) = overlay.faults()
    assert (fault.finding.check, fault.finding.seen) == (
        "store.leader",
        "no store runs on any of these hosts",
    )
    assert fault.finding.fix == "`overweave deploy-overlay` fixes this"


def test_doctor_advises_including_cluster_store_host_when_it_was_left_out_of_run(overlay):
    """When -H selects only some hosts, deploying would be the wrong remedy."""
    overlay.forget("host1")
    fault = next(f for f in overlay.faults() if f.finding.check == "store.leader")
    assert fault.finding.fix == (
        "their engines use consul://10.0.0.11:8501: name its host, too. If that host is gone, run `overweave "
        "deploy-overlay`"
    )
