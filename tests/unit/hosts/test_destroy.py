"""What `fab destroy-overlay` says of engines that hang."""

from __future__ import annotations

import pytest
from tests.unit.sessions import Fleet

from overweave.core.command import Result
from overweave.core.errors import EngineSilent, FleetError
from overweave.hosts.destroy import ON_ITS_OWN, gather_overlay

HANGS = "reading the engine's state: the engine hangs: it accepted the call, but does not answer"


def test_engines_that_wait_for_their_store_can_go_on_without_it():
    """Otherwise an overlay whose store is gone could not be removed."""
    session = Fleet(3).session()

    def hang():
        raise EngineSilent(HANGS)

    for name, host in session.hosts.items():

        def ask(*queries, name=name, ask=host.ask):
            if queries[0].words[0] == "grep":
                return (Result(queries[0], 1 if name == "host3" else 0, "", ""),)
            return ask(*queries)

        host.ask, host.engine.info = ask, hang
    with pytest.raises(FleetError) as caught:
        gather_overlay(session)
    advice = (
        "it waits for its store: start that, or let the engine continue without it: "
        f"`{ON_ITS_OWN}` there. Then run `fab destroy-overlay` again"
    )
    assert str(caught.value).splitlines() == [
        f"host1: {HANGS}",
        f"  -> {advice}",
        f"host2: {HANGS}",
        f"  -> {advice}",
        f"host3: {HANGS}",
        f"  -> {EngineSilent.usual_hint}",
    ]
