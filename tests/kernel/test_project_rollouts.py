"""Updates that start the new containers first, or replace several in turn, and their end after a cut."""

import contextlib

import pytest
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.test_project_data import Shop

from overweave.core.errors import Interrupted, OverweaveError

pytestmark = pytest.mark.kernel


class Api:
    """A service without data on host c. ``starts`` has the versions that ran as each container started."""

    def __init__(self, shop, replicas=1, **update):
        self.shop, self.engine, self.replicas, self.starts = shop, shop.c.engine, replicas, []
        self.update = {"order": "start-first", **update}
        self.write("1")
        shop.up("--place=api=c")
        self.engine.on_start = lambda container: self.starts.append(self.list_versions())

    @property
    def containers(self):
        return [container for container in self.engine.containers if container.service == "api"]

    def list_versions(self):
        return "".join(sorted(c.config["environment"]["VERSION"] for c in self.containers if c.is_running))

    def write(self, version, **environment):
        write_project(
            self.shop.folder,
            "api",
            "",
            image="api",
            environment={"VERSION": version, **environment},
            healthcheck={"test": "true"},
            deploy={"replicas": self.replicas, "update_config": self.update},
        )

    def cut_off_update(self, is_due):
        """Run `up`, and lose the host and its program at the first command of `docker` that ``is_due``."""
        host = self.shop.c

        def refuse_message(data):
            raise Interrupted("interrupted")

        def cut_off(words):
            if is_due(words):
                host.on_send = refuse_message
                host.kill_programs()
                raise DockerError("killed")

        self.engine.on_command = cut_off
        with contextlib.suppress(OverweaveError):
            self.shop.up()
        self.engine.on_command, host.on_send = lambda words: None, lambda data: data


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


@pytest.mark.parametrize(
    ("replicas", "update", "starts"),
    [
        (1, {}, ["12"]),
        (3, {}, ["1112", "1122", "1222"]),
        (3, {"parallelism": 2}, ["1112", "11122", "1222"]),
        (3, {"order": "stop-first"}, ["112", "122", "222"]),
    ],
)
def test_update_replaces_the_containers_in_the_configured_order(shop, replicas, update, starts):
    (api := Api(shop, replicas, **update)).write("2")
    shop.up()
    assert (api.starts, api.list_versions(), len(api.containers)) == (starts, "2" * replicas, replicas)
    shop.up()
    assert api.starts == starts


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1)])
def test_update_also_changes_the_number_of_containers(shop, before, after):
    (api := Api(shop, before)).replicas = after
    api.write("2")
    shop.up()
    assert (api.list_versions(), len(api.containers)) == ("2" * after, after)


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize(
    ("fault", "message"), [({"HEALTH": "bad"}, "is unhealthy"), ({"CRASH": "1"}, "has exited with code 1")]
)
def test_failing_successor_leaves_the_old_containers_running(shop, replicas, fault, message):
    old = (api := Api(shop, replicas)).containers
    api.write("2", **fault)
    with pytest.raises(OverweaveError, match=f"api {message}"):
        shop.up()
    assert [(c, c.is_running, c.starts) for c in api.containers] == [(c, True, 1) for c in old]


def test_update_that_is_cut_off_before_its_switch_loses_the_new_container(shop):
    (old,) = (api := Api(shop)).containers
    api.write("2", HEALTH="bad")
    api.cut_off_update(lambda words: words[0] == "logs")
    assert api.list_versions() == "12"
    api.write("1")
    shop.up()
    assert (api.containers, old.is_running, old.starts) == ([old], True, 1)


def test_update_that_is_cut_off_after_its_switch_loses_the_old_container(shop):
    (api := Api(shop)).write("2")
    api.cut_off_update(lambda words: words[0] == "stop")
    assert api.list_versions() == "12"
    new = api.containers[1]
    shop.up()
    assert (api.containers, new.is_running, api.starts) == ([new], True, ["12"])


def test_update_that_is_cut_off_in_its_second_round_keeps_the_work_of_the_first(shop):
    (api := Api(shop, 2)).write("2")
    api.cut_off_update(lambda words: "--detach" in words and api.list_versions() == "12")
    assert [container.state for container in api.containers] == ["running", "running", "created"]
    first = api.containers[1]
    shop.up()
    assert (api.containers[0], api.list_versions(), api.starts) == (first, "22", ["112", "122"])


def test_old_container_serves_until_it_is_replaced_if_the_new_one_died_after_the_switch(shop):
    (api := Api(shop)).write("2")
    api.cut_off_update(lambda words: words[0] == "stop")
    api.containers[1].is_running = False
    shop.up()
    assert (api.starts, api.list_versions(), len(api.containers)) == (["12", "12"], "2", 1)
