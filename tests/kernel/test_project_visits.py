"""What `up` tells the hosts about a project's visits."""

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

from overweave.agent.model.visits import ListedVisit
from overweave.core.compose import ComposeSource, WantedVisits
from overweave.core.errors import OverweaveError
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel

LISTED = WantedVisits((ListedVisit("http", "shop.test", 18081, statuses=(200,)),))


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def write_api(shop, protocol, name):
    port = {"published": "18081", "target": 3000, "protocol": "tcp", "app_protocol": protocol}
    labels = {"traefik.http.routers.api.rule": f"Host(`{name}`)"}
    write_project(shop.folder, others={"api": {"image": "web", "ports": [port], "labels": labels}})


def run(shop, *words, visits=None):
    return tool.run_command(tool.open_session(shop.hosts), ComposeSource(shop.folder, visits=visits), words)


def read_settings(shop):
    """Return the settings, on which all hosts must agree."""
    states = survey_project(tool.open_session(shop.hosts), "shop")
    first, *others = (state.record["placement"]["visits"] for state in states.values())
    assert others == [first, first]
    return first


def test_hosts_know_the_protocols_and_names_of_the_release_that_runs(shop):
    write_api(shop, "HTTP", "old.test")
    run(shop, "up", visits=LISTED)
    first = read_settings(shop)
    assert first["protocols"] == {"api": {"3000": "http"}}
    assert first["routes"] == {"api": [["traefik", "old.test", "/", ["shop_default"]]]}
    assert first["listed"] == [["http", "shop.test", 18081, "/", [200], "", "shop", "", []]]
    assert not run(shop, "up", visits=LISTED).plan
    assert not run(shop, "up").plan

    write_api(shop, "grpc", "new.test")
    run(shop, "up", "web", visits=LISTED)
    assert read_settings(shop) == first
    run(shop, "up")
    assert read_settings(shop)["protocols"] == {"api": {"3000": "grpc"}}
    run(shop, "rollback")
    assert read_settings(shop) == first
    run(shop, "up", visits=WantedVisits(is_off=True))
    assert (read_settings(shop)["is_off"], read_settings(shop)["listed"]) == (True, [])


def test_listed_visit_of_a_port_that_nobody_publishes_is_refused(shop):
    write_project(shop.folder)
    with pytest.raises(OverweaveError, match="shop publishes no port 18081") as raised:
        run(shop, "up", visits=LISTED)
    assert raised.value.exit_code == 4
    assert not shop.a.engine.containers
