"""The gate behind a restart: what is not in order is named, and nothing goes on."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest
from tests.contract.fakes import FakeEngine
from tests.unit.remote.test_apply import Hosts, error_of

from overweave.core.errors import DeadlineExceeded, OverweaveError, StoreError
from overweave.remote.apply.containers import not_started
from overweave.remote.apply.health_gate import STEADY_SECONDS
from overweave.remote.steps import PassGate, RestartEngine
from overweave.remote.stores.consul import NODES


@pytest.fixture
def hosts(tmp_path):
    return Hosts(tmp_path)


def gate(*names, nodes=None, gossip=None, containers=None, prove=False):
    return PassGate("", "why", names, nodes or {}, gossip or {}, containers or {}, prove)


def register(hosts, *nodes):
    for node in nodes:
        hosts.store.put(NODES + node, b"")


def test_all_is_in_order(hosts):
    register(hosts, "10.0.0.1:2376", "10.0.0.2:2376")
    hosts.do(gate("a", "b", nodes={"a": "10.0.0.1:2376", "b": "10.0.0.2:2376"}))
    assert hosts.clock.pauses == []


def test_an_engine_that_does_not_answer(hosts):
    hosts["b"].engine.version = lambda: hosts["b"].engine.network("gone")
    assert error_of(lambda: hosts.do(gate("a", "b")), DeadlineExceeded) == (
        "b: the engine does not answer: not within 20 s\n  -> see `journalctl -u docker` on the host"
    )


def test_engines_that_are_not_registered(hosts):
    register(hosts, "10.0.0.1:2376")
    nodes = {name: f"10.0.0.{n}:2376" for n, name in enumerate("abc", 1)}
    assert error_of(lambda: hosts.do(gate(*"abc", nodes=nodes)), DeadlineExceeded) == (
        "b, c: the engine is not registered in the store after 20 s\n"
        "  -> is the store's port open from b, c? `fab preflight` tests it"
    )


def test_a_store_that_is_just_coming_up(hosts):
    register(hosts, "10.0.0.1:2376")
    answers = [StoreError("no answer"), StoreError("no answer")]
    keys = hosts.store.keys

    def later(prefix):
        if answers:
            raise answers.pop()
        return keys(prefix)

    hosts.store.keys = later
    hosts.do(gate("a", nodes={"a": "10.0.0.1:2376"}))
    assert len(hosts.clock.pauses) == 2


class Restarts(FakeEngine):
    """As Docker, it starts containers side by side, so that one which uses another's network comes too early,
    and removes those with ``--rm``."""

    def restart(self):
        super().restart()
        for name, its in [*self._containers.items()]:
            settings = its["spec"].get("HostConfig", {})
            if settings.get("AutoRemove"):
                del self._containers[name]
            elif settings.get("NetworkMode", "").startswith("container:"):
                its["running"] = False


def users(hosts, **containers):
    """Containers of host a that run, one started after the other, with what their ``HostConfig`` has."""
    engine = hosts["a"].engine = Restarts("a", registry=("x",))
    engine.pull_image("x")
    for name, its in containers.items():
        engine.create_container(name, {"Image": "x", "HostConfig": its})
        engine.start_container(name)
    return engine


def runs(engine, name):
    return engine.container(name)["State"]["Running"]


@pytest.mark.parametrize("policy", ["always", "unless-stopped", "no", "on-failure"])
def test_what_ran_before_an_engine_restarts_runs_behind_it(hosts, policy):
    engine = users(hosts, web={"RestartPolicy": {"Name": policy}})
    hosts.stages([RestartEngine("a", "why")], [gate("a")])
    assert runs(engine, "web")


def test_containers_start_behind_those_that_they_need(hosts):
    engine = users(
        hosts, app={}, beside={"NetworkMode": "container:app", "RestartPolicy": {"Name": "always"}}
    )
    engine.create_container("aside", {"Image": "x", "HostConfig": {"NetworkMode": "container:beside"}})
    engine.start_container("aside")
    hosts.stages([RestartEngine("a", "why")], [gate("a")])
    assert [runs(engine, name) for name in ("app", "beside", "aside")] == [True] * 3


def test_what_had_ended_by_itself_or_removes_itself_is_let_be(hosts):
    engine = users(hosts, job={}, once={"AutoRemove": True})
    engine.stop_container("job")
    hosts.stages([RestartEngine("a", "why", ("job", "once"))], [gate("a")])
    assert not runs(engine, "job")
    assert [c["Names"] for c in engine.containers()] == [["/job"]]


def test_a_container_of_a_swarm_is_the_swarms_to_replace(hosts):
    engine = users(hosts)
    engine.create_container("web.1.x", {"Image": "x", "Labels": {"com.docker.swarm.task.id": "x"}})
    engine.start_container("web.1.x")
    hosts.stages([RestartEngine("a", "why", ("web.1.x",), same=True)], [gate("a")])
    assert not runs(engine, "web.1.x")


def lost(hosts):
    """A container that can't start again: its network is gone."""
    engine = users(hosts)
    engine.create_network({"Name": "lan", "Driver": "bridge", "IPAM": {"Config": []}})
    engine.create_container("web", {"Image": "x", "HostConfig": {"NetworkMode": "lan"}})
    engine.start_container("web")
    restart = engine.restart

    def without_network():
        restart()
        engine.hang_up()
        engine.remove_network("lan")

    engine.restart = without_network


TOLD = (
    "a: these containers ran before the engine restarted, and don't run now:\n"
    "    web: network lan not found\n"
    "  -> fix what the engine reports, then run `docker start web` on the host"
)


def test_one_that_does_not_start_again_holds_the_gate_with_the_engines_reason(hosts):
    lost(hosts)
    assert error_of(lambda: hosts.stages([RestartEngine("a", "why")], [gate("a")]), DeadlineExceeded) == TOLD


def test_a_stale_endpoint_has_a_remedy_of_its_own():
    error = not_started("a", {"web": "endpoint with name web already exists in network overweave"})
    assert (
        error.hint == "remove the stale endpoint with `fab repair`, then run `docker start web` on the host"
    )


@pytest.mark.parametrize("behind", [True, False])
def test_where_nothing_can_be_taken_back_it_is_told_at_the_end(hosts, behind):
    lost(hosts)
    world = hosts.world()
    hosts.world = lambda: world
    hosts.stages([RestartEngine("a", "why")], [replace(gate("a"), started=True)] if behind else [])
    assert [str(e) for e in world.unstarted] == [TOLD]


def shown(hosts, name, pid, restarts, state="active"):
    text = f"MainPID={pid}\nNRestarts={restarts}\nActiveState={state}\n"
    (hosts[name].root / "shown").write_text(text)


def test_an_engine_that_died_once_must_stay_up_for_a_while(hosts):
    shown(hosts, "a", 8, 1)
    hosts.do(gate("a"))
    assert hosts.clock.now - hosts.clock.started >= STEADY_SECONDS


@pytest.mark.parametrize("state", ["activating", "active"])
def test_an_engine_that_keeps_dying(hosts, state):
    pause = hosts.clock.pause

    def die(seconds):
        pause(seconds)
        shown(hosts, "a", len(hosts.clock.pauses), len(hosts.clock.pauses), state)

    hosts.clock.pause = die
    shown(hosts, "a", 0, 1)
    said = error_of(lambda: hosts.do(gate("a")), DeadlineExceeded)
    assert re.fullmatch(
        r"a: the engine does not stay up; systemd has restarted it \d+ times\n"
        r"  -> see `journalctl -u docker` on the host",
        said,
    )


def test_the_proof_of_its_pairs(hosts):
    asked = []

    def red(names):
        asked.append(names)
        raise OverweaveError("the proof is red for a -> b (tcp)")

    world = hosts.world()
    world.prove = red
    hosts.world = lambda: world
    hosts.do(gate("a"))
    assert error_of(lambda: hosts.do(gate("a", "b", prove=True))) == "the proof is red for a -> b (tcp)"
    assert asked == [("a", "b")]
