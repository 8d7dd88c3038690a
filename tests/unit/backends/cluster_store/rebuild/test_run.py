"""What `fab store-rebuild` plans while no store answers."""

from __future__ import annotations

import pytest
from tests.golden.test_plans import deployed
from tests.unit.backends.cluster_store.rebuild.test_rebuild import site
from tests.unit.remote.facts.lost import hosts

from overweave.backends.cluster_store.rebuild.rebuild import with_store
from overweave.core.errors import Refused
from overweave.remote.facts.store.remembered import Remembered
from overweave.remote.steps import (
    AwaitLeader,
    GrantAccess,
    PutKeys,
    RunContainer,
    StartContainer,
    WriteFile,
    WriteSecret,
)


def kinds(made, known=None):
    plan = with_store(made.facts(), hosts() if known is None else known)
    return [(stage.title, [type(step) for step in stage.steps]) for stage in plan.stages]


def test_a_store_that_is_gone_is_run_before_its_keys_are_written():
    made = site()
    made.boxes["host1"].containers.pop("consul")
    made.boxes["host1"].volumes = []
    assert kinds(made) == [
        # Its address is another one by now.
        ("store", [WriteFile, WriteSecret, WriteSecret, RunContainer, AwaitLeader, GrantAccess]),
        ("what is given out", [PutKeys] * 3),
        ("networks", [PutKeys]),
    ]
    assert kinds(made, {name: Remembered() for name in made.boxes}) == []


def test_a_store_that_is_stopped_has_to_tell_first_what_it_has():
    made = deployed()
    made.boxes["host1"].containers["consul"][1] = False
    assert kinds(made) == [("store", [StartContainer, AwaitLeader, GrantAccess])]


def test_without_an_engine_to_run_it_there_is_no_store():
    made = site()
    made.boxes["host1"].running = False
    with pytest.raises(Refused) as caught:
        kinds(made)
    assert str(caught.value) == (
        "host1: no store runs, and the engine that would run it is down\n"
        "  -> start the engine: `systemctl start docker`"
    )
