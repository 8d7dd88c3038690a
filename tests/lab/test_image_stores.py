"""Images with several platforms and shared layers keep one identity in both stores, and through a prune."""

from __future__ import annotations

import json

import pytest
from tests.harness.engines import read_current_version
from tests.lab.marks import CURRENT
from tests.lab.private_registry import Registry
from tests.lab.projects import Project, create_project_bed, use_containerd_store

pytestmark = pytest.mark.lab

IDLE = "x-idle: &idle {command: sleep 1d, stop_signal: KILL}\n"
JOB = "job: {image: 'IMAGE', command: 'true', pull_policy: never}"
AFTER_JOB = "depends_on: {job: {condition: service_completed_successfully}}"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    """The first host has overlay2, and the others have the containerd store."""
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("stores")) as bed:
        use_containerd_store(bed, "host2", "host3")
        yield bed


@pytest.fixture(scope="module")
def registry(hosts):
    return Registry(hosts).start()


@pytest.fixture
def shop(hosts, registry, request):
    """A project on hosts that have none of the registry's layers, and no login."""
    project = Project(hosts, f"shop{request.session.items.index(request.node)}")
    for number in (1, 2, 3):
        project.on(number, f"docker logout {registry.name}")
    yield project
    project.fab("down", "--volumes", "--yes").ok()
    for number in (1, 2, 3):
        prune(project, number)


def prune(project, number):
    """Prune a host. The lab's own image can't be pulled, and is in use wherever a network is."""
    project.on(number, f"docker run -d --rm {project.bed.image} sleep 20; docker system prune -af")


def write_api(project, image, more="", others=""):
    services = f"services: {{api: {{<<: *idle, image: '{image}', {more}}}, {others}}}"
    project.write({"compose.yaml": IDLE + services})


def read_versions(project, *numbers):
    return "".join(project.on(n, "docker compose exec -T api cat /app/version").strip() for n in numbers)


def count_releases(project):
    return len(json.loads(project.fab("releases", "--json").ok().out)["projects"][0]["releases"])


def assert_settled(project):
    with project.expect_restarts():
        assert not json.loads(project.up("--json").ok().out)["changed"]
    rows = json.loads(project.fab("ps", "--json").ok().out)["containers"]
    assert len({row["image_content"] for row in rows if row["service"] == "api"}) == 1, rows


def test_images_that_lack_blobs_are_told_apart_undone_and_handed_on(shop, registry):
    image = f"{registry.name}/lacking"
    write_api(shop, image, "deploy: {update_config: {monitor: 2s}}")
    registry.publish_platforms(1, "lacking")
    shop.on(1, registry.login)
    shop.up(*shop.place(api=12)).ok()

    # The second host has the base from a copy, and so Docker 28 skips its blob in each pull.
    shop.on(2, registry.login)
    registry.publish_platforms(2, "lacking")
    shop.up("--pull", *shop.place(api=2)).ok()
    lacks_blob = int(shop.on(2, f"docker save {image} | wc -c")) < 50_000
    assert lacks_blob == (read_current_version() == "28.")
    registry.publish_platforms(3, "lacking")
    shop.up("--pull").ok()
    assert (read_versions(shop, 2), count_releases(shop)) == ("3", 3)

    registry.publish_platforms(4, "lacking", Entrypoint=["false"])
    assert shop.up("--pull").status
    assert read_versions(shop, 2) == "3"

    shop.on(1, f"docker logout {registry.name}")
    shop.up(*shop.place(api=123)).ok()
    assert read_versions(shop, 1, 2, 3) == "333"
    assert_settled(shop)


def test_copy_onto_a_pulled_base_is_whole_and_can_be_handed_on(shop, registry):
    registry.publish_platforms(0, "base")
    for number in (1, 2):
        shop.on(number, f"{registry.login}; docker pull -q {registry.name}/base")
    shop.write(
        {
            "compose.yaml": IDLE + "services: {api: {<<: *idle, build: .}}",
            "Dockerfile": f"FROM {registry.name}/base\nCOPY version /app/\n",
            "version": "1",
        }
    )
    first = shop.bed.hosts[0].address
    assert f"{first}" in shop.up(*shop.place(api=2), f"--build-on={first}").ok().out
    assert shop.on(1, f"docker images -q {shop.name}-api")
    assert int(shop.on(2, f"docker save {shop.name}-api | wc -c")) > 500_000
    prune(shop, 1)
    shop.up(*shop.place(api=23)).ok()
    assert read_versions(shop, 2, 3) == "11"
    assert not shop.on(1, f"docker images -q {shop.name}-api")
    assert_settled(shop)


def test_new_image_for_another_platform_leaves_up_settled(shop, registry):
    write_api(shop, f"{registry.name}/platforms", AFTER_JOB, JOB)
    registry.publish_platforms(1, "platforms")
    for number in (1, 2):
        shop.on(number, registry.login)
    shop.up(*shop.place(api=21, job=1)).ok()
    for arm_version in (2, 3):
        registry.publish_platforms(1, "platforms", arm_version)
        shop.on(2, f"docker pull -q {registry.name}/platforms")
        shop.up("--pull").ok()
        assert_settled(shop)
    prune(shop, 2)
    assert_settled(shop)
    assert count_releases(shop) == 1


@pytest.mark.parametrize("tags", ["1 2 3 4", "latest latest latest latest"], ids=["of commits", "that move"])
def test_pulled_images_go_with_their_releases_and_a_rollback_pulls_a_pruned_one(shop, registry, tags):
    name = f"{registry.name}/{shop.name}"

    def list_images(number):
        script = "docker images -q | sort -u | xargs docker inspect -f '{{.Created}} {{.RepoTags}}'"
        return [line for line in shop.on(number, script).splitlines() if line.startswith("2024-01-01")]

    for number in (1, 2):
        shop.on(number, registry.login)
    for version, tag in enumerate(tags.split(), 1):
        registry.publish_platforms(version, f"{shop.name}:{tag}")
        write_api(shop, f"{name}:{tag}", AFTER_JOB, JOB)
        shop.up("--pull", "--keep-releases=2", *shop.place(api=12, job=1)).ok()
    assert [len(list_images(number)) for number in (1, 2)] == [2, 2]

    for number in (1, 2, 3):
        prune(shop, number)
    for number in (1, 2):
        (left,) = list_images(number)
        assert left.endswith(f"[{name}:{tag}]")
    shop.fab("check").ok()
    assert_settled(shop)
    assert "unusable" not in shop.fab("releases").ok().out
    shop.fab("rollback", "--yes").ok()
    assert read_versions(shop, 1, 2) == "33"
    shop.fab("check").ok()

    registry.publish_platforms(5, f"{shop.name}:5")
    write_api(shop, f"{name}:5", AFTER_JOB, JOB)
    shop.up("--keep-releases=1").ok()
    assert [len(list_images(number)) for number in (1, 2)] == [1, 1]


def test_settings_that_no_dockerfile_writes_give_one_identity_in_both_stores(shop, registry):
    write_api(shop, f"{registry.name}/unusual")
    registry.publish_platforms(
        1,
        "unusual",
        ExposedPorts={"8080": {}, "53/UDP": {}},
        Healthcheck={"Test": ["NONE"], "Interval": 0, "Retries": 0},
        Env=["A=1", "A=2"],
        Labels={},
        Cmd=[],
        WorkingDir="/app/",
        StopSignal="9",
    )
    shop.on(1, registry.login)
    shop.up(*shop.place(api=12)).ok()
    assert read_versions(shop, 1, 2) == "11"
    assert_settled(shop)
