"""The managers' list of attachments is compared with the containers that the engines run."""

from dataclasses import replace

import pytest
from tests.unit.backends.swarm.test_endpoints import replace_host_facts
from tests.unit.overlay.doctor.swarmed import NETWORK, SwarmOverlay, make_swarm_attachment

from overweave.backends.swarm.doctor.networks import check_attachments
from overweave.overlay.doctor.places import locate_containers
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.swarm.contents import ContainerAttachment, SwarmContents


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
    live = overlay.live()
    engine = replace(
        live.facts.engines["host2"],
        containers=(Container("app-host2", "", changes.get("running", True), {}, ("overweave",), id="app"),),
    )
    contents = SwarmContents(joined=tuple(ContainerAttachment(id_, "n2", NETWORK) for id_ in listed))
    facts = replace_host_facts(live.facts, "host2", engine=engine)
    live = replace(live, facts=replace(facts, swarm=replace(facts.swarm, contents=contents)))
    assert [fault.finding.check for fault in check_attachments(live, locate_containers(live))] == expected
