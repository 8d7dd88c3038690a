"""Releases that fail after they were ready, and health checks that Docker runs rarely."""

import itertools
import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError, UsageError

pytestmark = pytest.mark.kernel

CHECK = {"test": '[ "$$HEALTH" != bad ] || { echo no database; false; }'}
RARE_CHECK = CHECK | {"interval": "1h"}
LATE = 60
"""So many looks at a container are more than a run takes without a `monitor`."""


def get_version(container):
    return container.config["environment"]["VERSION"]


def crash(container):
    container.restart_codes.append(3)
    container.log = "out of luck, token=s3same"


def fall_ill(container):
    container.config["environment"]["HEALTH"] = "bad"


class Site(Shop):
    """An api on the hosts b and c."""

    def deploy(self, check=CHECK, others=None, **update):
        """Start version 1, and write version 2."""
        self.check, self.others, self.update = check, others or {}, {"order": "start-first", **update}
        self.write_version("1")
        self.type("up --place=api=b,c --watch-for=0")
        self.write_version("2")
        return self.list_containers()

    def write_version(self, version, **environment):
        api = {
            "image": "api",
            "environment": {"VERSION": version, **environment},
            "deploy": {"update_config": self.update},
            **({"healthcheck": self.check} if self.check else {}),
        }
        self.folder.mkdir(exist_ok=True)
        (self.folder / "compose.yaml").write_text(json.dumps({"services": {"api": api, **self.others}}))

    def list_containers(self):
        return [c for host in self.hosts for c in host.engine.containers if c.service == "api"]

    def list_versions(self):
        return "".join(map(get_version, self.list_containers()))

    def break_at_look(self, host, fault, *numbers):
        """Break version 2 on a host at these looks. Return a list that gets whether it was hidden then."""
        looks, hidden, marks = itertools.count(), [], host.engine.locate("/run/overweave-hidden.json")

        def look(container):
            if container.service == "api" and get_version(container) == "2" and next(looks) in numbers:
                hidden.append(marks.exists() and container.id in marks.read_text())
                fault(container)

        host.engine.on_inspect = look
        return hidden

    def break_first_host_when_second_starts(self, fault):
        self.c.engine.on_start = lambda new: get_version(new) == "2" and fault(self.find(self.b, "api"))


@pytest.fixture
def site(project_hosts, tmp_path):
    yield Site(project_hosts, tmp_path / "shop")
    for host in project_hosts:
        host.engine.on_inspect = host.engine.on_start = lambda container: None


@pytest.mark.parametrize(
    ("check", "fault", "message"),
    [
        (CHECK, crash, "exited with code 3"),
        (CHECK, fall_ill, "unhealthy"),
        (RARE_CHECK, fall_ill, "unhealthy"),
    ],
)
def test_first_container_that_fails_in_its_monitor_time_never_gets_a_request(site, check, fault, message):
    old, hidden = site.deploy(check, monitor="40s"), site.break_at_look(site.b, fault, LATE)
    with pytest.raises(OverweaveError, match=f"{message} after it was ready"):
        site.type("up")
    assert (site.list_containers(), hidden) == (old, [True])


def test_old_container_stands_by_while_its_successor_serves_and_is_watched(site):
    old, hidden = site.deploy(), site.break_at_look(site.c, crash, LATE)
    with pytest.raises(OverweaveError, match="exited with code 3"):
        site.type("up --watch-for=40")
    assert (site.list_versions(), hidden, old[1].is_running, old[1].starts) == ("11", [False], True, 1)


@pytest.mark.parametrize(("action", "versions"), [("rollback", "11"), ("pause", "21")])
def test_service_that_stops_first_is_watched_before_the_next_host(site, action, versions):
    old = site.deploy(order="stop-first", monitor="40s", failure_action=action)
    site.break_at_look(site.b, crash, LATE)
    with pytest.raises(OverweaveError, match="exited with code 3"):
        site.type("up")
    assert (site.list_versions(), old[1].is_running) == (versions, True)


def test_failure_action_continue_keeps_the_old_container_and_goes_on(site):
    site.deploy(monitor="40s", failure_action="continue")
    site.break_at_look(site.c, crash, LATE)
    site.type("up")
    assert site.list_versions() == "21"


@pytest.mark.parametrize(("update", "option"), [({}, ""), ({"monitor": "40s"}, "--watch-for=0")])
def test_run_without_a_monitor_time_does_not_wait(site, update, option):
    site.deploy(**update)
    reached = site.break_at_look(site.b, crash, LATE)
    site.type(f"up {option}")
    assert (site.list_versions(), reached) == ("22", [])


def test_crash_on_the_first_host_keeps_the_release_from_the_second(site):
    old, steps = site.deploy(), site.plan().plan.steps
    after = [str(step) for step in steps].index("wait for api") + 1
    tool.run_steps(site.hosts, steps[:after])
    crash(site.find(site.b, "api"))
    with pytest.raises(OverweaveError, match="exited with code 3"):
        tool.run_steps(site.hosts, steps[after:])
    assert old[1].is_running


def test_crash_before_the_end_undoes_the_release_and_shows_its_log_once(site):
    site.deploy()
    site.break_first_host_when_second_starts(crash)
    lines = []
    session = tool.open_session(site.hosts, progress=lambda host, what: lines.append(f"{host}: {what}"))
    with pytest.raises(OverweaveError) as failure:
        tool.run_command(session, ComposeSource(site.folder), ["up"])
    assert "b: service api has exited with code 3 after it was ready" in lines
    assert (site.list_versions(), f"{lines}{failure.value}".count("out of luck")) == ("11", 1)
    assert "s3same" not in str(failure.value)


def test_worker_that_ends_well_and_is_restarted_has_not_crashed(site):
    site.deploy(check=None, order="stop-first")
    site.break_first_host_when_second_starts(lambda container: container.restart_codes.append(0))
    site.type("up")
    assert site.list_versions() == "22"


def test_service_may_crash_once_but_not_for_good_when_its_database_restarts(site):
    site.deploy(others={"db": {"image": "db", "volumes": ["./pg:/data"]}}, monitor="40s")
    site.break_at_look(site.b, crash, LATE)
    site.type("up --force-recreate")
    assert site.list_versions() == "22"
    site.break_at_look(site.b, crash, *range(LATE, 20 * LATE, LATE))
    with pytest.raises(OverweaveError, match="exited with code 3"):
        site.type("up --force-recreate")


def test_rollback_is_watched_only_on_demand(site):
    site.deploy(monitor="2s")
    assert "update api, and watch for 2 s" in map(str, site.type("up").plan.steps)
    assert "update api" in map(str, site.type("rollback", dry_run=True).plan.steps)
    watched = site.type("rollback --watch-for=1m30s", dry_run=True)
    assert "update api, and watch for 90 s" in map(str, watched.plan.steps)


def test_time_that_cannot_be_read_is_refused(site):
    site.deploy()
    with pytest.raises(UsageError, match="'soon' is no time"):
        site.type("up --watch-for=soon")
    site.update["monitor"] = "30"
    site.write_version("2")
    with pytest.raises(OverweaveError, match="no valid `monitor`"):
        site.type("up")


def test_rare_check_delays_neither_a_dependent_nor_a_release(site):
    site.deploy(
        RARE_CHECK, {"app": {"image": "app", "depends_on": {"api": {"condition": "service_healthy"}}}}
    )
    site.type("up")
    assert (site.list_versions(), {c.health for c in site.list_containers()}) == ("22", {"starting"})
    assert not site.plan().plan


def test_rare_check_that_fails_is_named_with_its_output(site):
    old = site.deploy(RARE_CHECK)
    site.write_version("2", HEALTH="bad")
    with pytest.raises(OverweaveError, match=r"(?s)has not passed its health check.*no database"):
        site.type("up --timeout=3")
    assert site.list_containers() == old


def test_old_container_stays_if_traefik_on_dockers_socket_would_not_see_the_new_one(site):
    web = {"image": "web", "labels": {"traefik.enable": "true"}, "healthcheck": CHECK}
    web["deploy"] = {"update_config": {"order": "start-first"}}
    site.deploy(others={"web": web, "proxy": {"image": "traefik:v3"}})
    old, web["healthcheck"] = site.find(site.a, "web"), RARE_CHECK
    site.write_version("1")
    with pytest.raises(OverweaveError, match="web gets no request from shop-proxy-1 until Docker"):
        site.type("up")
    assert (old.is_running, old.starts) == (True, 1)
