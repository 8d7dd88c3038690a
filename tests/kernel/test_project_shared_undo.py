"""Services that share data stay at a failed release, or go back, together."""

import json

import pytest
from tests.kernel.test_project_undo import Blog

from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel

SICK = {"healthcheck": {"test": ["CMD", "false"]}}


class SharingBlog(Blog):
    """The worker starts after the web server, and mounts its uploads. Its version 2 crashes."""

    def release(self, version, options="", **worker):
        services = {"web": {"image": f"web:{version}", "volumes": ["uploads:/uploads"]}}
        services["worker"] = {
            "image": f"worker:{version}",
            "volumes": ["uploads:/uploads"],
            "environment": {"CRASH": str(version - 1)},
            "depends_on": {"web": {"condition": "service_healthy"}},
            **worker,
        }
        services["web"]["healthcheck"] = {"test": ["CMD", "true"]}
        self.folder.mkdir(exist_ok=True)
        files = {"services": services, "volumes": {"uploads": None}}
        (self.folder / "compose.yaml").write_text(json.dumps(files))
        return self.type(f"up {options}")

    def fail(self, script, **worker):
        """Release version 2, whose web server runs a script. Return the run's last lines."""
        self.b.engine.on_start = lambda c: c.config["image"] == "web:2" and self.run_script(script)
        return self.release_in_vain(**worker)

    def release_in_vain(self, **worker):
        with pytest.raises(OverweaveError) as raised:
            self.release(2, **worker)
        return raised.value.also

    def list_versions(self):
        """Return those of the web server and the worker, running or not."""
        engine = self.b.engine
        old = {engine.images["web:1"], engine.images["worker:1"]}
        return [1 if self.find(self.b, name).image_id in old else 2 for name in ("web", "worker")]


@pytest.fixture
def blog(project_hosts, tmp_path):
    yield SharingBlog(project_hosts, tmp_path / "shop")
    for host in project_hosts:
        host.engine.on_start = lambda container: None


@pytest.mark.parametrize("mount", ["uploads:/uploads", "uploads:/uploads:ro"])
def test_old_image_does_not_get_the_files_that_another_service_has_migrated(blog, mount):
    lines = blog.begin(volumes=[mount]).fail("echo two > index", volumes=[mount])
    assert blog.list_versions() == [2, 2]
    assert "worker stays at the new version, because it shares the volume shop_uploads with web" in lines[0]
    blog.type("rollback")
    assert blog.list_versions() == [1, 1]


def test_services_go_back_together_if_their_files_are_as_they_were(blog):
    assert blog.begin().fail("touch new")[0] == "shop is back at release 1"
    assert blog.list_images() == ["web:1", "worker:1"]


@pytest.mark.parametrize(
    "worker",
    [
        {"image": "worker:1", "environment": {"CRASH": "0"}, **SICK},
        {"deploy": {"update_config": {"failure_action": "rollback"}}},
    ],
)
def test_service_goes_back_alone_with_the_same_code_or_on_the_users_word(blog, worker):
    def start(container):
        if container.config["image"] == "web:2":
            blog.run_script("echo two > index")
        container.relapse = "unhealthy" * (container.config.get("healthcheck") == SICK["healthcheck"])

    blog.begin().b.engine.on_start = start
    lines = blog.release_in_vain(**worker)
    assert (lines[1], blog.list_images()) == ("worker has gone back to release 1", ["web:2", "worker:1"])


def test_no_service_goes_back_before_a_later_one_has_written_at_its_stop(blog):
    def start(container):
        if container.config["image"] == "worker:2":
            container.on_stop = lambda: blog.run_script("echo two > index")

    blog.begin().b.engine.on_start = start
    blog.release_in_vain(environment={"HEALTH": "bad"}, healthcheck={"test": ["CMD", "false"]})
    assert blog.list_images() == ["web:2", "worker:2"]
