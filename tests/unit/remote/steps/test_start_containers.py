"""Starting the containers of a host that has moved."""

from __future__ import annotations

from functools import partial

import pytest
from tests.contract.fakes import FakeEngine
from tests.unit.remote.steps.test_swarm import SwarmHosts

from overweave.core.errors import EngineError
from overweave.remote.steps import StartContainers


def test_removed_container_is_skipped_but_a_missing_network_is_an_error(tmp_path):
    hosts = SwarmHosts(tmp_path, partial(FakeEngine, registry=["x"]))
    hosts.engine("a").pull_image("x")
    hosts.engine("a").create_container("web", {"Image": "x", "HostConfig": {"NetworkMode": "lost"}})
    with pytest.raises(EngineError, match="network lost not found"):
        hosts.do(StartContainers("a", "", ("removed", "web")))
