"""The prompt that says what an engine restart does to containers."""

from __future__ import annotations

from dataclasses import replace

from tests.contract.fakes import FakeEngine
from tests.golden.site import Site, inventory_of

from overweave.cli.report.questions import format_question
from overweave.network.engines.restarts import make_restart_step
from overweave.operations.questions import make_question
from overweave.remote.facts.docker.engine import Container, fetch_engine_facts
from overweave.remote.steps import RestartEngine, Stage, make_plan

RUNNING = {"image": "x", "running": True, "labels": {}}


def make_engine(*containers):
    site = Site(inventory_of(1))
    return replace(site.facts().hosts["host1"].engine, containers=containers)


def word_question(*steps):
    return format_question(make_question(make_plan(Stage("", steps))))


def test_restart_prompt_separates_restarted_from_deleted_containers():
    web, job = Container("web", **RUNNING), Container("job", **RUNNING, removes_itself=True)
    step = make_restart_step("host1", "why", make_engine(job, web))
    assert (step.stops, step.deletes) == (("job", "web"), ("job",))
    assert str(step) == "restart the engine, which also restarts web; this deletes job"
    assert word_question(step) == (
        "Engines restart, and these containers with them: web on host1. "
        "The restart DELETES these, because they run with --rm: job on host1."
    )


def test_restart_prompt_for_fifty_hosts_names_a_few_containers_and_counts_the_rest():
    steps = (RestartEngine(f"node{n}.fra.example.com", "why", (f"shop-web-{n}",)) for n in range(1, 51))
    assert word_question(*steps).endswith(
        "; shop-web-3 on node3.fra.example.com; and 47 more (--verbose shows all)."
    )


def test_restart_needs_no_prompt_when_no_container_stops():
    assert word_question(make_restart_step("host1", "why", make_engine())) == ""


def test_docker_inspection_flags_running_containers_started_with_rm_option():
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
    found = fetch_engine_facts(engine)
    assert {c.name: c.removes_itself for c in found.containers} == {
        "job": True,
        "web": False,
        "stopped": False,
    }
