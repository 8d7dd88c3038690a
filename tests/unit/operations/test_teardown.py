"""What `overweave destroy-overlay` says of engines that hang."""

from __future__ import annotations

import pytest
from tests.unit.sessions import FakeSessionFleet

from overweave.core.command import CommandResult
from overweave.core.errors import EngineSilent, FleetError
from overweave.operations.teardown import DETACH_STORE_COMMAND, gather_teardown_facts

HANG_MESSAGE = "reading the engine's state: the engine hangs: it accepted the call, but does not answer"


def test_destroy_explains_how_to_unblock_docker_daemons_waiting_for_cluster_store():
    """Otherwise an overlay whose store is gone could not be removed."""
    session = FakeSessionFleet(3).session()

    def hang():
        raise EngineSilent(HANG_MESSAGE)

    for name, host in session.hosts.items():

        def ask(*queries, name=name, ask=host.ask):
            if queries[0].words[0] == "grep":
                return (CommandResult(queries[0], 1 if name == "host3" else 0, "", ""),)
            return ask(*queries)

        host.ask, host.engine.info = ask, hang
    with pytest.raises(FleetError) as caught:
        gather_teardown_facts(session)
    advice = (
        "it waits for its store: start that, or let the engine continue without it: "
        f"`{DETACH_STORE_COMMAND}` there. Then run `overweave destroy-overlay` again"
    )
    assert str(caught.value).splitlines() == [
        f"host1: {HANG_MESSAGE}",
        f"  -> {advice}",
        f"host2: {HANG_MESSAGE}",
        f"  -> {advice}",
        f"host3: {HANG_MESSAGE}",
        f"  -> {EngineSilent.usual_hint}",
    ]
