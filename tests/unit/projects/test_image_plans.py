"""Which host builds, and where an image comes from that a host lacks."""

from dataclasses import replace

import pytest
from tests.unit.inventory.test_compose import MAIN
from tests.unit.projects.test_up_plan import plan_for_states, read_files
from tests.unit.projects.test_up_reading import make_state, plan_images

from overweave.core.errors import FleetError
from overweave.projects.images.kept import select_references

SHOP = """
services:
  db: {build: ., volumes: ['data:/data']}
  web: {build: ., volumes: ['uploads:/uploads'], depends_on: [db]}
  proxy: {image: x}
volumes: {data: , uploads: }
"""


@pytest.fixture
def shop(tmp_path):
    return read_files(tmp_path, {MAIN: SHOP, "Dockerfile": "FROM base"})


def make_states(**images):
    return {host: make_state(images.get(host, ())) for host in "abcd"}


def list_builders(bundle, states, places, **intent):
    wishes = {name: [host] for name, host in zip(("db", "web", "proxy"), places, strict=True)}
    return list(plan_for_states(bundle, states, wishes=wishes, **intent).images.builds)


@pytest.mark.parametrize(("places", "builder"), [("abc", "c"), ("aba", "b"), ("bab", "a"), ("aaa", "a")])
def test_build_avoids_the_database_then_other_data_and_stays_within_the_project(shop, places, builder):
    assert list_builders(shop, make_states(), places) == [builder]


def test_cache_does_not_keep_a_build_on_the_host_of_the_database(shop):
    states = make_states()
    states["a"].record["bases"]["myshop-db"] = {}
    assert list_builders(shop, states, "abb") == ["b"]


def test_named_builder_is_recorded_and_yields_only_when_it_is_drained_or_away(shop):
    states = make_states()
    assert list_builders(shop, states, "abc", builders=["d"]) == ["d"]
    for state in states.values():
        state.record["placement"]["builders"] = ["d"]
    assert list_builders(shop, states, "abc") == ["d"]
    assert list_builders(shop, states, "abc", builders=[]) == ["c"]
    drained = replace(states.pop("d"), drain={"former": {}, "stopped": {}})
    assert list_builders(shop, states, "abc") == list_builders(shop, states | {"d": drained}, "abc") == ["c"]


def test_builder_gets_a_base_that_only_the_host_of_the_service_has(shop):
    steps = plan_images(shop, make_states(a={"base": 1}), {"db": ["a"], "web": ["b"], "proxy": ["b"]})
    assert steps[:3] == ["b: copy the image base from a", "b: pull x", "b: build myshop-db, myshop-web"]


def test_all_images_that_may_not_be_pulled_are_named_in_one_run(tmp_path):
    files = {MAIN: "services: {a: {image: one, pull_policy: never}, b: {image: two, pull_policy: never}}"}
    with pytest.raises(FleetError) as raised:
        plan_images(read_files(tmp_path, files), make_states())
    assert [failure.message.split()[5] for failure in raised.value.failures] == ["one", "two"]


def test_only_the_repository_that_the_user_has_named_is_asked_for_a_digest():
    references = ["overweave-releases@sha256:1", "shop-db@sha256:1", "postgres@sha256:1"]
    assert select_references("docker.io/library/postgres:16", references) == ["postgres@sha256:1"]
    assert select_references("", references) == []
