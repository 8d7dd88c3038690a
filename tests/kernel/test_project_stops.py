"""Each program that stops a container gets the time that the user has typed."""

import signal
import subprocess
from dataclasses import replace
from subprocess import PIPE

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_daily import write_services
from tests.kernel.test_project_data import Shop

from overweave.agent.project.services.stopping import hears_signal
from overweave.core.compose import ComposeSource
from overweave.core.stop_limit import StopLimit
from overweave.fleet.step_context import build_host_context
from overweave.projects.daily.control import plan_start, plan_stop
from overweave.projects.daily.down import plan_down
from overweave.projects.survey.facts import survey_fleet

pytestmark = pytest.mark.kernel

SERVICES = {
    "db": {"image": "app", "volumes": ["/data"]},
    "worker": {"image": "app", "init": True},
    "deaf": {"image": "app"},
}
PLANS = {
    "stop": lambda session, states: plan_stop(session, "shop", states, ()),
    "down": lambda session, states: plan_down("shop", states, volumes=False),
    "restart": lambda session, states: plan_start(session, "shop", states, (), 5, restarts=True),
}


@pytest.fixture
def shop(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop")
    write_services(shop, **SERVICES)
    shop.up("--place=db=c --place=worker=c --place=deaf=c")
    return shop


def list_times(shop, command, limit):
    """Run a command, and return the -t of each call that may stop a container, by its services."""
    session, calls = replace(tool.open_session(shop.hosts), stop_limit=limit), []
    shop.c.engine.on_command = calls.append
    if command in PLANS:
        for stage in PLANS[command](session, survey_fleet(session)[0]["shop"]):
            for step in stage.steps:
                step.run(build_host_context(session))
    else:
        tool.run_command(session, ComposeSource(shop.folder), command.split())
    return {
        (word, next((own for own in words if own.startswith("-t")), ""))
        for words in calls
        if {"stop", "restart", "up"} & {*words} and not {"--no-recreate", "--dry-run"} & {*words}
        for word in words
        if word in SERVICES
    }


@pytest.mark.parametrize("command", [*PLANS, "up --force-recreate"])
def test_t_is_the_time_of_all_containers(shop, command):
    assert list_times(shop, command, StopLimit(60)) == {(name, "-t=60") for name in SERVICES}


@pytest.mark.parametrize("command", ["restart", "up --force-recreate"])
@pytest.mark.parametrize(("seconds", "option"), [(60, "-t=60"), (-1, "-t=-1"), (5, "")])
def test_timeout_only_adds_to_the_time_of_containers_that_can_use_it(shop, command, seconds, option):
    times = list_times(shop, command, StopLimit(least_seconds=seconds))
    assert times == {("db", option), ("worker", option), ("deaf", "")}


@pytest.mark.parametrize(("trap", "hears"), [("", False), ("trap : TERM;", True), ("trap : HUP;", False)])
def test_process_hears_the_signals_that_it_catches(trap, hears):
    with subprocess.Popen(("/bin/sh", "-c", f"{trap} echo; read line"), stdin=PIPE, stdout=PIPE) as process:
        process.stdout.readline()
        assert hears_signal(process.pid, signal.SIGTERM) == hears
