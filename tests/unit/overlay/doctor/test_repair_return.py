"""What a dead engine has left on a host goes before the host returns to its swarm."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.overlay.doctor.overlay import link
from tests.unit.overlay.doctor.swarmed import DEVICE, SPACE, VNI, SwarmOverlay
from tests.unit.sessions import Fleet

from overweave.backends.swarm.doctor.bring_back import plan_return
from overweave.remote.facts.namespaces import FOLDER
from overweave.remote.steps import JoinSwarm, RemoveVxlan

LEFT = link("vx-001001-aaaaa", "vxlan", vni=VNI, port=4789)


def test_leftovers_of_the_returning_host_are_removed_before_it_joins():
    overlay = SwarmOverlay(managers=1)
    box = overlay.site.boxes["host3"]
    box.containers.clear()
    overlay.site._leave(box)
    overlay.attachments[3] = ()
    overlay.change(3, links=(link("br0", "bridge"), DEVICE))
    for number in (2, 3):
        overlay.hosts[number] = replace(overlay.hosts[number], links=(LEFT,))

    session = Fleet(3, backend="swarm", store={}).session()
    plan = plan_return(session, overlay.live().facts, overlay.faults(), ())

    first, *rest = plan.stages
    assert {(s.host, s.namespace, s.device) for s in first.steps if isinstance(s, RemoveVxlan)} == {
        ("host3", "", LEFT.name),
        ("host3", f"{FOLDER}/{SPACE}", DEVICE.name),
    }
    assert [s.host for stage in rest for s in stage.steps if isinstance(s, JoinSwarm)] == ["host3"]
