"""The managers' list of attachments is compared with the containers that the engines run."""

from dataclasses import replace

import pytest
from tests.unit.backends.swarm.test_endpoints import replace_host_facts
from tests.unit.checks.doctor.overlay import address
from tests.unit.checks.doctor.swarmed import NETWORK, SwarmOverlay, make_swarm_attachment

from overweave.backends.swarm.doctor.networks import check_attachments
from overweave.checks.doctor.endpoints import check_duplicate_addresses
from overweave.core.model import ANCHOR_LABEL
from overweave.fleet.places import locate_containers
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.swarm.contents import ContainerAttachment, SwarmContents

ANCHOR = {ANCHOR_LABEL: "overweave"}


def make_live(overlay, assigned, labels=()):
    """Return the state in which host2 has the container `app`, and the managers list the ``assigned``
    addresses there, by container."""
    live, is_running = overlay.live(), overlay.attachments[2][0].running
    app = Container("app-host2", "", is_running, dict(labels), ("overweave",), id="app")
    joined = tuple(ContainerAttachment(id_, "n2", NETWORK, its) for id_, its in assigned.items())
    facts = replace_host_facts(
        live.facts, "host2", engine=replace(live.facts.engines["host2"], containers=(app,))
    )
    return replace(
        live, facts=replace(facts, swarm=replace(facts.swarm, contents=SwarmContents(joined=joined)))
    )


@pytest.mark.parametrize(
    ("listed", "changes", "state", "expected"),
    [
        (["app"], {}, "ready", []),
        (["app", "removed"], {}, "ready", ["endpoints.held"]),
        (["app"], {"running": False}, "ready", ["endpoints.held"]),
        ([], {}, "ready", ["endpoints.unassigned"]),
        ([], {"swarm_service": "web"}, "ready", []),
        (["removed"], {}, "down", []),
    ],
)
def test_attachment_that_only_one_side_knows_is_reported(listed, changes, state, expected):
    overlay = SwarmOverlay()
    overlay.attachments[2], overlay.nodes[2] = (make_swarm_attachment(2, **changes),), {"state": state}
    live = make_live(overlay, dict.fromkeys(listed, address(2)))
    assert [fault.finding.check for fault in check_attachments(live, locate_containers(live))] == expected


@pytest.mark.parametrize(("labels", "remedies"), [({}, []), (ANCHOR, [("app-host2", True)])])
def test_other_address_than_the_assigned_one_is_reported_and_replaced_only_in_an_anchor(labels, remedies):
    live = make_live(SwarmOverlay(), {"app": address(9)}, labels)
    (fault,) = check_attachments(live, locate_containers(live))
    assert fault.finding.check == "endpoints.unassigned"
    assert [(step.container, step.takes_any) for step in fault.remedies] == remedies


@pytest.mark.parametrize(("labels", "remedies"), [({}, []), (ANCHOR, [("app-host2", True)])])
def test_anchor_gives_way_to_a_later_container_with_its_address(labels, remedies):
    overlay = SwarmOverlay()
    overlay.attachments[3] = (make_swarm_attachment(3, address=address(2)),)
    live = make_live(overlay, {}, labels)
    (fault,) = check_duplicate_addresses(live, locate_containers(live))
    assert [(step.container, step.takes_any) for step in fault.remedies] == remedies
