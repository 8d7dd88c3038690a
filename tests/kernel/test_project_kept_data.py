"""The VOLUME of an image counts as data, also before any host has the image."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_spreading import count_running, write_web

from overweave.agent.model.placement import keeps_data
from overweave.projects.survey.facts import find_placement, survey_project

pytestmark = pytest.mark.kernel


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def read_placement(shop):
    return find_placement(survey_project(tool.open_session(shop.hosts), "shop"))


def list_ids(shop):
    return {container.id for host in shop.hosts for container in host.engine.containers}


def test_spread_divides_no_replicas_whose_pulled_image_has_a_volume(shop):
    write_web(shop, image="cache-volume", scale=3)
    shop.type("up --spread")
    assert [*count_running(shop).values()] == [3]
    assert keeps_data(read_placement(shop), "web")
    assert not shop.type("up").plan


def test_replicas_that_run_with_the_volume_of_their_image_become_no_members(shop):
    write_web(shop)
    shop.type("up --place=web=a,b")
    write_web(shop, image="web-volume")
    shop.type("up")
    before = list_ids(shop)
    assert not shop.type("up").plan
    assert not shop.type("up --spread").plan
    placement = read_placement(shop)
    assert (keeps_data(placement, "web"), placement["members"], list_ids(shop)) == (True, [], before)


def test_two_services_of_one_image_are_no_cluster_for_its_volume(shop):
    write_web(shop)
    services = {name: {"image": "app-volume", "command": name} for name in ("web", "worker")}
    (shop.folder / "compose.yaml").write_text(json.dumps({"services": services}))
    shop.type("up")
    assert not shop.type("up").plan
    assert read_placement(shop)["members"] == []
