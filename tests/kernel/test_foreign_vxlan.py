"""Findings about another program's VXLAN device. A real kernel confirms whether it conflicts with an
engine's."""

from __future__ import annotations

import re

import pytest
from tests.golden.site import Site, inventory_of
from tests.kernel.lone_host import HOST, create_isolated_namespace, summarize_finding
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.core.command import query
from overweave.core.model import VNIS_OPTION

pytestmark = pytest.mark.kernel


@pytest.fixture
def kernel():
    with create_isolated_namespace() as made:
        yield made


def add_device(kernel, options, name="vxlan.calico"):
    kernel.sh(f"ip link add {name} up type vxlan {options}")


def can_add_vxlan(kernel, vni, port=4789):
    """Whether the kernel accepts a device as an engine creates it."""
    words = f"ip link add probe up type vxlan id {vni} dstport {port}".split()
    added, _ = kernel.ask(query(*words), query("ip", "link", "del", "probe"))
    return added.ok


def make_swarm_facts(**swarm):
    return Site(inventory_of(3, backend="swarm", store={}, swarm=swarm)).facts()


def parse_suggested_port(finding):
    return int(re.search(r"`swarm: \{port: (\d+)\}`", finding.fix)[1])


def make_overlay_with_ingress():
    overlay = SwarmOverlay()
    overlay.site.shared["ingress"][3] = {VNIS_OPTION: "4096"}
    return overlay


@pytest.mark.parametrize(
    ("vni", "severity", "whose"),
    [
        (4096, "warning", "gives to ingress"),
        (4097, "error", "gives to overweave"),
        (4100, "warning", "will give to one of its next networks"),
    ],
)
def test_preflight_reports_vni_conflict_and_suggests_free_port(kernel, vni, severity, whose):
    add_device(kernel, f"id {vni} dev eth0 local 10.0.0.12 dstport 4789 nolearning")
    add_device(kernel, f"id {vni} dstport 4790", name="vxlan.other")
    assert not can_add_vxlan(kernel, vni)
    (finding,) = kernel.preflight(make_swarm_facts())
    seen = f"the VXLAN device vxlan.calico has VNI {vni} on UDP 4789, which a swarm {whose}"
    assert summarize_finding(finding) == (severity, "vxlan.foreign", HOST, seen)
    assert can_add_vxlan(kernel, vni, parse_suggested_port(finding))
    assert kernel.preflight(make_swarm_facts(port=parse_suggested_port(finding))) == []


@pytest.mark.parametrize("options", ["id 1 dstport 4789", "id 4096 dstport 8472", "external dstport 8472"])
def test_device_with_other_vni_or_port_is_not_reported(kernel, options):
    add_device(kernel, options)
    assert can_add_vxlan(kernel, 4096)
    assert kernel.preflight(make_swarm_facts()) == []
    assert kernel.doctor(make_overlay_with_ingress()) == []


@pytest.mark.parametrize(
    ("options", "mode"), [("external", "flow-based"), ("id 1 gbp", "group policy (GBP)")]
)
def test_flow_based_or_group_policy_vxlan_device_is_a_port_conflict_only_while_up(kernel, options, mode):
    add_device(kernel, f"{options} dstport 4789")
    assert not can_add_vxlan(kernel, 4096)
    (finding,) = kernel.preflight(make_swarm_facts())
    seen = f"UDP 4789 is taken by vxlan.calico, a {mode} VXLAN device"
    assert summarize_finding(finding) == ("error", "pairs.vxlan-port", HOST, seen)
    assert [fault.finding.seen for fault in kernel.doctor(make_overlay_with_ingress())] == [seen]
    assert kernel.preflight(make_swarm_facts(port=parse_suggested_port(finding))) == []
    kernel.sh("ip link set vxlan.calico down")
    assert can_add_vxlan(kernel, 4096)
    assert kernel.preflight(make_swarm_facts()) == []


def test_doctor_reports_ingress_vni_conflict_without_automatic_repair(kernel):
    add_device(kernel, "id 4096 dstport 4789")
    (fault,) = kernel.doctor(make_overlay_with_ingress())
    seen = "vxlan device vxlan.calico has VNI 4096 of network ingress"
    assert summarize_finding(fault.finding) == ("error", "vxlan.left", HOST, seen)
    assert fault.remedies == ()
    assert "swarm: {port" not in fault.finding.fix, "a swarm keeps its port"
    kernel.type_remedy(fault.finding)
    assert can_add_vxlan(kernel, 4096)
    assert kernel.doctor(make_overlay_with_ingress()) == []


def test_doctor_does_not_offer_to_delete_a_device_in_use(kernel):
    add_device(kernel, "id 4096 dstport 4789")
    kernel.sh("ip address add 192.168.7.1/32 dev vxlan.calico")
    (fault,) = kernel.doctor(make_overlay_with_ingress())
    assert fault.finding.fix == "give vxlan.calico another VNI or port in the program that made it"
    assert fault.remedies == ()
