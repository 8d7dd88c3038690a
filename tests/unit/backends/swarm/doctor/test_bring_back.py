"""A dead engine's leftover devices are removed before its host rejoins the swarm."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.checks.doctor.overlay import make_link
from tests.unit.checks.doctor.swarmed import DEVICE, SWARM_NAMESPACE, VNI, SwarmOverlay
from tests.unit.sessions import FakeSessionFleet

from overweave.agent.model.docker_insides import DOCKER_NETNS_FOLDER
from overweave.backends.swarm.doctor.bring_back import plan_stray_rejoin
from overweave.remote.steps import JoinSwarm, RemoveVxlan

LEFTOVER_VXLAN = make_link("vx-001001-aaaaa", "vxlan", vni=VNI, port=4789)


def test_leftover_vxlan_devices_are_removed_before_host_rejoins_swarm():
    overlay = SwarmOverlay(managers=1)
    box = overlay.site.boxes["host3"]
    box.containers.clear()
    overlay.site._leave(box)
    overlay.attachments[3] = ()
    overlay.change(3, links=(make_link("br0", "bridge"), DEVICE))
    for number in (2, 3):
        overlay.hosts[number] = replace(overlay.hosts[number], links=(LEFTOVER_VXLAN,))

    session = FakeSessionFleet(3, backend="swarm", store={}).session()
    plan = plan_stray_rejoin(session, overlay.live().facts, overlay.faults(), ())

    first, *rest = plan.stages
    assert {(s.host, s.namespace, s.device) for s in first.steps if isinstance(s, RemoveVxlan)} == {
        ("host3", "", LEFTOVER_VXLAN.name),
        ("host3", f"{DOCKER_NETNS_FOLDER}/{SWARM_NAMESPACE}", DEVICE.name),
    }
    assert [s.host for stage in rest for s in stage.steps if isinstance(s, JoinSwarm)] == ["host3"]
