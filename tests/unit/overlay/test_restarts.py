"""What a restart of engines does to containers, told before it is asked for."""

from __future__ import annotations

from dataclasses import replace

from tests.contract.fakes import FakeEngine
from tests.golden.site import Site, inventory_of

from overweave.overlay.restarts import question, restart
from overweave.remote.facts.engine import Container, Dockerd, gather_engine
from overweave.remote.steps import Stage, make_plan

RUNNING = {"image": "x", "running": True, "labels": {}}


def engine_with(*containers):
    site = Site(inventory_of(1))
    return replace(site.facts().hosts["host1"].engine, containers=containers)


def test_those_that_come_back_and_those_that_are_deleted_are_named_apart():
    web, job = Container("web", **RUNNING), Container("job", **RUNNING, removes_itself=True)
    step = restart("host1", "why", engine_with(job, web))
    assert (step.stops, step.deletes) == (("job", "web"), ("job",))
    assert str(step) == "restart the engine, which also restarts web; this deletes job"
    assert question(make_plan(Stage("", (step,)))) == (
        "Engines restart, and these containers with them: web on host1. "
        "The restart DELETES these, because they run with --rm: job on host1."
    )


def test_nobody_is_asked_where_no_container_stops():
    assert question(make_plan(Stage("", (restart("host1", "why", engine_with()),)))) == ""


def test_an_engine_is_asked_which_containers_remove_themselves():
    engine = FakeEngine(registry=("x",))
    engine.pull_image("x")
    for name, settings in (("job", {"AutoRemove": True}), ("web", {}), ("stopped", {"AutoRemove": True})):
        engine.create_container(name, {"Image": "x", "HostConfig": settings})
    for name in ("job", "web"):
        engine.start_container(name)
    inspect = engine.container
    engine.container = lambda name: (
        inspect(name) | {"HostConfig": engine._containers[name]["spec"]["HostConfig"]}
    )
    found = gather_engine(engine, Dockerd("", frozenset()))
    assert {c.name: c.removes_itself for c in found.containers} == {
        "job": True,
        "web": False,
        "stopped": False,
    }
