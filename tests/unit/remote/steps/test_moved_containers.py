"""Containers that end after their restart, because they have come too early, are started again."""

from __future__ import annotations

import itertools

import pytest

from overweave.core.errors import EngineError, OverweaveError
from overweave.core.parallel import CancelFlag
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.moved_containers import Restart, StartMovedContainers


class Host:
    """A host with its engine and its clock. `proxy` ends unless `app` runs, and `agent` shares its
    namespace."""

    def __init__(self):
        self.engine, self.now, self._starts = self, 0.0, itertools.count(1)
        self.states = {
            name: {"Running": False, "ExitCode": 0, "StartedAt": "0"} for name in ("app", "proxy", "agent")
        }

    def monotonic(self):
        return self.now

    def pause(self, seconds):
        self.now += seconds

    def container(self, name):
        return {"State": dict(self.states[name]), "NetworkSettings": {"Networks": {}}}

    def start_container(self, name):
        if name == "agent" and not self.states["proxy"]["Running"]:
            raise EngineError("cannot join network namespace of a non running container", status=409)
        runs = name != "proxy" or self.states["app"]["Running"]
        self.states[name] = {
            "Running": runs,
            "ExitCode": int(not runs),
            "StartedAt": f"{next(self._starts):04}",
        }

    restart_container = start_container

    def start(self, *restarts):
        context = StepContext({"a": self}, None, self, CancelFlag(), lambda host, text: None)
        StartMovedContainers("", "", [[restart] for restart in restarts]).run(context)
        return [name for name, state in self.states.items() if state["Running"]]


def test_proxy_and_its_sidecar_run_although_their_server_starts_last():
    restarts = Restart("a", "proxy"), Restart("a", "agent", owner="proxy"), Restart("a", "app")
    assert Host().start(*restarts) == ["app", "proxy", "agent"]


def test_container_that_keeps_ending_fails_the_move_unless_up_follows():
    with pytest.raises(OverweaveError, match="proxy kept ending"):
        Host().start(Restart("a", "proxy"))
    assert Host().start(Restart("a", "proxy", is_left_to_up=True)) == []
