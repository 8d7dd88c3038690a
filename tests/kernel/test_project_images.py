"""Images come and go with their releases, and a prune harms none that a registry has."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.agent.model.record_format import locate_record
from overweave.core.errors import OverweaveError
from overweave.projects.releases.usability import find_unusable_releases
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel


class TaggedShop(Shop):
    """A project on host a, with a tag for each commit."""

    def release(self, image, options="", **more):
        self.folder.mkdir(exist_ok=True)
        services = {"api": {"image": image, **more}, "job": {"image": f"job-{image}", "command": "true"}}
        services["api"]["depends_on"] = {"job": {"condition": "service_completed_successfully"}}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services}))
        return self.type(f"up {options}")

    def list_names(self):
        return sorted(name for name in self.a.engine.images if name.startswith("api"))

    def edit_records(self, change):
        for host in self.hosts:
            path = host.engine.locate(locate_record("shop"))
            change(record := json.loads(path.read_text()))
            path.write_text(json.dumps(record))

    def list_unusable(self):
        session = tool.open_session(self.hosts)
        return find_unusable_releases(session, "shop", survey_project(session, "shop"))


@pytest.fixture
def shop(project_hosts, tmp_path):
    return TaggedShop(project_hosts, tmp_path / "shop")


def test_failed_pull_says_why_the_image_is_not_built_instead(shop):
    shop.release("api:1")
    shop.a.engine.fails_to_pull = True
    (shop.folder / "compose.yaml").write_text("services: {api: {image: 'api:2', build: absent}}")
    with pytest.raises(OverweaveError, match=r"it can't be built, either: .*absent"):
        shop.type("up")


def test_pulled_image_goes_with_its_release_unless_it_is_anothers(shop):
    engine = shop.a.engine
    engine.pull_image("api:by-hand")
    for tag in ("by-hand", "renamed", "used", "gone", "5", "6"):
        shop.release(f"api:{tag}", "--keep-releases=2")
        if tag == "renamed":
            engine.run("/", "tag", "api:renamed", "api-of-the-user:1")
        if tag == "used":
            engine.create_container(
                "", "", "", {"image": "api:used", "container_name": "other", "labels": {}}
            )
    assert shop.list_names() == ["api-of-the-user:1", "api:5", "api:6", "api:by-hand", "api:used"]
    assert len(engine.stored) == len(shop.list_names()) + 2


def test_prune_leaves_a_running_image_its_own_name(shop):
    shop.release("api:1")
    shop.a.engine.prune()
    assert list(shop.a.engine.images) == ["api:1"]


@pytest.mark.parametrize("has_digests", [True, False], ids=["by its digest", "by the tag of format 1"])
def test_rollback_after_a_prune_pulls_only_the_image_that_starts(shop, has_digests):
    shop.release("api:1")
    first, commands = shop.find(shop.a, "api").image_id, []
    shop.release("api:2")
    shop.a.engine.prune()
    if not has_digests:
        shop.edit_records(lambda record: record["history"].pop("references"))
    assert list(shop.list_unusable()) == ([] if has_digests else [1])
    shop.a.engine.on_command = commands.append
    shop.type("rollback")
    shop.a.engine.on_command = lambda words: None
    assert [words[-1] for words in commands if words[0] == "pull"] == [
        f"api@{first}" if has_digests else "api:1"
    ]
    assert (shop.find(shop.a, "api").image_id, shop.list_names()) == (first, ["api:1", "api:2"])
    shop.release("api:3", "--keep-releases=1")
    assert shop.list_names() == ["api:3"]


def test_rollback_changes_nothing_while_the_registry_is_down(shop):
    shop.release("api:1")
    shop.release("api:2")
    shop.a.engine.prune()
    running, shop.a.engine.fails_to_pull = shop.find(shop.a, "api").id, True
    with pytest.raises(OverweaveError, match="can't be pulled"):
        shop.type("rollback")
    shop.a.engine.fails_to_pull = False
    assert shop.find(shop.a, "api").id == running
    shop.type("rollback")
    assert shop.find(shop.a, "api").config["image"] == "api:1"


def test_rollback_never_pulls_against_the_policy(shop):
    for image in ("api:1", "api:2"):
        shop.a.engine.pull_image(image)
        shop.release(image, pull_policy="never")
    shop.a.engine.prune()
    with pytest.raises(OverweaveError, match="no host has the image that api had then"):
        shop.type("rollback")


def test_tags_of_format_1_serve_a_rollback_and_are_renamed(shop):
    shop.release("api:1")
    first, engine = shop.find(shop.a, "api").image_id, shop.a.engine
    shop.release("api:2")
    engine.images = {n.removeprefix("0.invalid/"): key for n, key in engine.images.items() if n != "api:1"}
    engine.fails_to_pull = True
    shop.type("rollback")
    engine.fails_to_pull = False
    assert shop.find(shop.a, "api").image_id == first
    assert not [name for name in engine.images if name.startswith("overweave-releases")]


def test_up_replaces_the_content_that_earlier_builds_gave_all_incomplete_images(shop):
    shop.release("api:1")
    running = shop.find(shop.a, "api").id
    shop.edit_records(lambda record: record["history"]["running"]["api"].update(images={"": [":empty"]}))
    shop.type("up")
    assert shop.find(shop.a, "api").id == running
    shop.type("drain a --to b")
    assert shop.find(shop.b, "api").is_running
