"""Containers that have lost the overlay while they ran."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.checks.doctor.containers import check_detached_containers
from overweave.fleet.places import locate_containers
from overweave.remote.facts.docker.engine import Container


@pytest.mark.parametrize(
    ("mode", "networks", "lost"),
    [
        ("overweave", (), True),
        ("overweave", ("overweave",), False),
        ("container:app", (), False),
        ("bridge", (), False),
    ],
)
def test_running_container_detached_from_primary_overlay_is_reported(mode, networks, lost):
    overlay = SwarmOverlay()
    live = overlay.live()
    its = live.facts.hosts["host2"]
    app = Container("web", "nginx", True, {}, networks, mode=mode)
    its = replace(its, engine=replace(its.engine, containers=(*its.engine.containers, app)))
    live = replace(live, facts=replace(live.facts, hosts={**live.facts.hosts, "host2": its}))
    found = check_detached_containers(live, locate_containers(live))
    assert [(f.finding.host, f.finding.seen[:34]) for f in found] == (
        [("host2", "web runs without its network overw")] if lost else []
    )
