"""The plan of a repair: each remedy once, the least intrusive first, engines last and one by one."""

from __future__ import annotations

import pytest
from tests.unit.checks.doctor.overlay import (
    OVERLAY_NAMESPACE,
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
from tests.unit.checks.doctor.test_faults import NETWORK, add_duplicate_address, endpoint_key

from overweave.backends.cluster_store.doctor.repair import group_lost_host_steps
from overweave.backends.routed.steps.routed import RunRouted
from overweave.checks.doctor.checks import run_doctor_checks
from overweave.checks.doctor.plan import plan_repair, split_by_interruption
from overweave.core.findings import error
from overweave.fleet.fault import Fault
from overweave.remote.facts.net.namespaces import Namespace
from overweave.remote.facts.store import records as store_records
from overweave.remote.steps import (
    FdbRepair,
    HoldAddresses,
    PassGate,
    RejoinNetwork,
    RemoveVolume,
    RepairFdb,
    RestartEngine,
    StartContainer,
)


@pytest.fixture
def overlay():
    return Overlay()


def make_repair_plan(overlay, gone=(), done=()):
    live = overlay.live()
    return plan_repair(live, run_doctor_checks(live), gone, done)


def test_healthy_fleet_has_empty_repair_plan(overlay):
    assert not make_repair_plan(overlay)


def test_repair_stages_run_from_least_to_most_disruptive(overlay):
    overlay.site.islands = [["host1", "host2"], ["host3"]]
    overlay.change(1, forwarding=(make_fdb_entry(3),))
    overlay.tree[endpoint_key("9" * 64)] = make_endpoint_record(
        9, name="gone", ep_iface={"addr": f"{address(8)}/16"}, locator=vtep(1)
    )
    overlay.hosts[2] = Namespace(
        "host", 500, (make_link("vx-000100-aaaaa", "vxlan", vni=256, port=4789),), (), (), ()
    )
    overlay.site.boxes["host1"].stray_threads = 1
    overlay.site.boxes["host3"].stray_threads = 1
    made = make_repair_plan(overlay)
    assert [(stage.title, stage.guarded) for stage in made.stages] == [
        ("gossip", False),
        ("rows", False),
        ("stale endpoints", False),
        ("left devices", False),
        ("engine of host3", True),
        ("gate of host3", False),
        ("engine of host1", True),
        ("gate of host1", False),
    ], "the store's host restarts last, and Consul with it"
    assert [str(step) for step in made.stages[-2].steps] == [
        "restart the engine",
        "wait until the store has elected a leader",
    ]
    gates = [step for step in made.steps if isinstance(step, PassGate)]
    assert [gate.hosts for gate in gates] == [("host3",), ("host1",)]
    assert gates[0].nodes == {"host3": f"{vtep(3)}:2376"}
    assert set(gates[0].gossip) == {"host1", "host2", "host3"}


def test_health_check_after_docker_restart_does_not_wait_for_hosts_yet_to_be_restarted(overlay):
    for name in ("host2", "host3"):
        overlay.site.boxes[name].gossips = False
    made = make_repair_plan(overlay)
    gates = {step.hosts[0]: set(step.gossip) for step in made.steps if isinstance(step, PassGate)}
    assert gates == {"host2": {"host1", "host2"}, "host3": {"host1", "host2", "host3"}}
    assert all(step.started for step in made.steps if isinstance(step, PassGate))
    assert all(step.same for step in made.steps if isinstance(step, RestartEngine))


def test_docker_restart_or_container_reconnect_that_did_not_help_is_not_planned_again(overlay):
    overlay.site.boxes["host3"].stray_threads = 1
    add_duplicate_address(overlay)
    first = make_repair_plan(overlay)
    stopping = [step for step in first.steps if isinstance(step, RestartEngine | RejoinNetwork)]
    assert len(stopping) == 2
    assert not make_repair_plan(overlay, done=first.steps)
    assert len(make_repair_plan(overlay, done=stopping[:1]).steps) < len(first.steps)


def test_fdb_repairs_of_same_device_merge_into_single_step(overlay):
    overlay.change(
        1,
        neighbours=(*make_overlay_namespace(1).neighbours, make_neighbour(1)),
        forwarding=(make_fdb_entry(1, vtep=vtep(3)), make_fdb_entry(2, vtep=vtep(3))),
    )
    (step,) = make_repair_plan(overlay).steps
    assert step == RepairFdb(
        "host1",
        "3 wrong or missing entries, such as an FDB entry for app-host1 on this host itself (10.211.0.2 on "
        "overweave) leads to 10.0.0.13",
        "overweave",
        OVERLAY_NAMESPACE,
        "vxlan0",
        (FdbRepair(address(2), mac(2), vtep(2)), FdbRepair(address(3), mac(3), vtep(3))),
        (address(1),),
        ((mac(1), vtep(3)), (mac(2), vtep(3))),
    )


def test_an_engine_with_two_faults_restarts_once(overlay):
    overlay.site.boxes["host3"].stray_threads = 1
    overlay.site.boxes["host3"].registered = False
    assert [type(s) for s in make_repair_plan(overlay).steps] == [RestartEngine, PassGate]


def test_duplicate_ip_stays_allocated_after_one_of_its_two_containers_is_reconnected(overlay):
    add_duplicate_address(overlay)
    (step,) = make_repair_plan(overlay).steps
    assert str(step) == "reconnect app-host3 to network overweave with another address"
    assert step.keep.addresses == (address(2),)
    assert (step.keep.key, step.keep.subnet) == (
        f"{store_records.SUBNETS_PREFIX}10.211.0.0/16/",
        "10.211.0.0/16",
    )


def test_removing_stale_endpoint_keeps_its_ip_allocated_if_running_container_uses_it(overlay):
    overlay.tree[f"{store_records.ENDPOINTS_PREFIX}{NETWORK}/{'9' * 64}/"] = make_endpoint_record(
        9, name="gone", ep_iface={"addr": f"{address(2)}/16", "mac": mac(2)}, locator=vtep(1)
    )
    assert [stage.title for stage in make_repair_plan(overlay).stages] == [
        "stale endpoints",
        "addresses that stay",
    ]


def test_removing_stale_endpoint_keeps_its_ip_allocated_if_unresponsive_host_may_use_it(overlay):
    overlay.attachments[2] = None
    overlay.tree[f"{store_records.ENDPOINTS_PREFIX}{NETWORK}/{'9' * 64}/"] = make_endpoint_record(
        9, name="gone", ep_iface={"addr": f"{address(2)}/16", "mac": mac(2)}, locator=vtep(1)
    )
    (step,) = (step for step in make_repair_plan(overlay).steps if isinstance(step, HoldAddresses))
    assert step.addresses == (address(2),)


def test_gateway_address_stays_reserved_after_stale_endpoint_removal(overlay):
    overlay.tree[f"{store_records.ENDPOINTS_PREFIX}{NETWORK}/{'9' * 64}/"] = make_endpoint_record(
        9, name="gone", ep_iface={"addr": "10.211.0.1/16", "mac": mac(9)}, locator=vtep(1)
    )
    (step,) = (step for step in make_repair_plan(overlay).steps if isinstance(step, HoldAddresses))
    assert step.addresses == ("10.211.0.1",)


def test_repair_plan_splits_into_nondisruptive_and_disruptive_stages(overlay):
    add_duplicate_address(overlay)
    overlay.change(1, forwarding=(make_fdb_entry(1, vtep=vtep(3)),))
    overlay.site.boxes["host3"].stray_threads = 1
    quiet, stopping = split_by_interruption(make_repair_plan(overlay))
    assert [stage.title for stage in quiet.stages] == ["rows"]
    assert [stage.title for stage in stopping.stages] == [
        "new addresses",
        "engine of host3",
        "gate of host3",
    ]


def test_endpoints_of_lost_host_are_removed_only_when_declared_gone(overlay):
    overlay.forget("host3")
    overlay.site.boxes["host3"].registered = overlay.site.boxes["host3"].gossips = False
    assert not make_repair_plan(overlay)
    assert not make_repair_plan(overlay, {vtep(2)})
    (step,) = make_repair_plan(overlay, {vtep(3)}).steps
    assert (step.name, step.gone) == ("app-host3", vtep(3))
    assert group_lost_host_steps(overlay.faults()) == {vtep(3): [step]}


def test_fdb_repairs_of_different_devices_stay_separate_steps():
    rows = [
        RepairFdb("host1", "", "net", OVERLAY_NAMESPACE, f"vxlan{n}", drop_neighbours=(address(n),))
        for n in (0, 1)
    ]
    fault = Fault(error("rows.stale", ""), tuple(rows))
    site = Overlay()
    assert plan_repair(site.live().with_fleet(site.site.fleet), [fault]).steps == tuple(rows)


def test_container_ips_wrongly_marked_free_are_reserved_in_a_single_repair_stage(overlay):
    overlay.tree[f"{store_records.SUBNETS_PREFIX}10.211.0.0/16/"] = make_address_mask(2)
    (stage,) = make_repair_plan(overlay).stages
    assert stage.title == "addresses"


def test_fault_without_remedy_adds_no_repair_steps(overlay):
    overlay.attachments[3] = (make_attachment(3, container="app-host2"),)
    overlay.site.boxes["host2"].running = False
    overlay.attachments[2] = None
    assert not [step for step in make_repair_plan(overlay).steps if step.host in ("host2", "host3")]


@pytest.mark.parametrize(("kind", "asks"), [(StartContainer, False), (RemoveVolume, True)])
def test_step_that_names_no_phase_is_planned_once_and_confirmed_if_it_can_harm(overlay, kind, asks):
    steps = (kind("host1", "", "app"), kind("host2", "", "app"))
    plan = plan_repair(overlay.live(), [Fault(error("own.check", "broken"), steps)] * 2)
    assert plan.steps == split_by_interruption(plan)[asks].steps == steps


def test_agent_restarts_before_all_other_repairs_and_only_once(overlay):
    agent, other = RunRouted("host1", "", {}, ""), StartContainer("host1", "", "app")
    faults = [Fault(error("own.check", "broken"), (other, agent))]
    assert plan_repair(overlay.live(), faults).steps == (agent,)
    assert plan_repair(overlay.live(), faults, done=[agent]).steps == (other,)
