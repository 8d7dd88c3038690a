"""Containers that exit while they start, and that their restart policy starts again."""

import pytest
from tests.kernel.test_project_watch import CHECK, Site, crash, get_version

from overweave.agent.project.readiness.crash_loops import RECOVERY_SECONDS
from overweave.agent.project.readiness.problems import SETTLE_AFTER_CRASH_SECONDS
from overweave.agent.project.readiness.waiting import POLL_SECONDS
from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel


@pytest.fixture
def site(project_hosts, tmp_path):
    yield Site(project_hosts, tmp_path / "shop")
    for host in project_hosts:
        host.engine.on_inspect = host.engine.on_start = lambda container: None


def is_crash_due(looks):
    """Return True at every fifth look, but not at the last: a crash beside a winner that is ready counts."""
    return len(looks) % 5 == 2


def crash_for(host, seconds, winner=""):
    """Let version 2 of the api crash twice a second for so long. The ``winner`` is starting meanwhile. Return
    a list that gets the time of each look, by the clock of the hosts' program."""
    times = []

    def is_starting():
        return len(times) * POLL_SECONDS < seconds

    def begin(container):
        if container.service in ("api", winner) and get_version(container) == "2":
            container.started -= 2 * RECOVERY_SECONDS
            # The wait for the winner must not come first, and outlast the crashes.
            first = 10 if container.service == winner else 0
            container.judge_health = lambda: "starting" if is_starting() and times[first:] else "healthy"

    def look(container):
        if container.service == "api" and container.judge_health and is_starting():
            times.append(len(times) * POLL_SECONDS)
            if is_crash_due(times):
                crash(container)

    host.engine.on_start, host.engine.on_inspect = begin, look
    return times


def crash_and_settle(container):
    crash(container)
    container.started -= SETTLE_AFTER_CRASH_SECONDS


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_release_counts_if_a_container_comes_back_well(site, order):
    site.deploy(order=order)
    crash_for(site.b, 3)
    site.type("up")
    assert (site.list_versions(), bool(site.find(site.b, "api").restart_codes)) == ("22", True)


def test_release_is_undone_soon_if_a_container_keeps_crashing(site):
    site.deploy(order="stop-first")
    times = crash_for(site.b, 50)
    with pytest.raises(OverweaveError, match=r"(?s)api keeps crashing:.*out of luck"):
        site.type("up")
    assert (site.list_versions(), times[-1] < 15) == ("11", True)


def test_container_may_crash_for_as_long_as_another_is_starting(site):
    web = {"image": "web", "healthcheck": CHECK, "environment": {"VERSION": "1"}}
    site.deploy(others={"web": web}, order="stop-first")
    site.write_version("1")
    site.type("up --place=web=b")
    web["environment"]["VERSION"] = "2"
    site.write_version("2")
    crash_for(site.b, 3 * RECOVERY_SECONDS, winner="web")
    site.type("up --watch-for=0")
    assert site.list_versions() == "22"


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_container_may_crash_while_one_on_another_host_is_starting(site, order):
    web = {"image": "web", "healthcheck": CHECK, "environment": {"VERSION": "1"}}
    web["deploy"] = {"update_config": {"order": "stop-first"}}
    site.deploy(others={"web": web}, order=order)
    web["environment"]["VERSION"] = "2"
    site.write_version("2")
    winners, looks = [], []

    def is_migrating():
        return len(looks) * POLL_SECONDS < 3 * RECOVERY_SECONDS

    def begin(container):
        container.started -= 2 * RECOVERY_SECONDS
        container.judge_health = lambda: "starting" if is_migrating() else "healthy"
        winners.extend([container] * (container.service == "web"))

    def look(container):
        # Each host has its own clock, so the crashes wait for the winner.
        if winners and container.judge_health and is_migrating():
            looks.append(container)
            if is_crash_due(looks):
                crash(container)

    site.a.engine.on_start = site.b.engine.on_start = begin
    site.b.engine.on_inspect = look
    site.type("up --watch-for=0 --timeout=1800")
    assert (site.list_versions(), bool(site.find(site.b, "api").restart_codes)) == ("22", True)


def test_container_without_a_check_or_a_port_may_exit_after_it_has_seemed_ready(site):
    site.deploy(check=None, order="stop-first")
    site.break_first_host_when_second_starts(crash_and_settle)
    site.type("up")
    assert site.list_versions() == "22"


def test_container_without_a_check_or_a_port_may_not_exit_again_and_again(site):
    site.deploy(check=None, order="stop-first", monitor="40s")
    site.break_at_look(site.b, crash_and_settle, *range(20, 2000, 15))
    with pytest.raises(OverweaveError, match="exited with code 3"):
        site.type("up")
    assert site.list_versions() == "11"
