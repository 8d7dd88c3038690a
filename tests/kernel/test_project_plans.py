"""What the plans and the refusals of a project of 20 services show."""

import io
import json
from collections import Counter

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_undo import Blog
from tests.large_project import APPLICATION, PLACES, SERVICES, describe_files, require_two_screens

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.report.change_plan import render_applied_change, render_change_plan
from overweave.cli.report.projects import render_placements, summarize_placements
from overweave.cli.report.releases import render_releases
from overweave.cli.report.terminal import SafeConsole
from overweave.core.errors import FleetError
from overweave.operations.down import TakeDown
from overweave.operations.down_options import Removal
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel

PLACE_OPTIONS = " ".join(
    f"--place={name}={','.join('abc'[int(n) - 1] for n in numbers)}" for name, numbers in PLACES.items()
)


class LargeShop(Shop):
    def write_release(self, version, change=lambda project: None):
        """Each service has an image of its own, and those of the application have long names."""
        files = describe_files(version, "web")
        project = json.loads(files["compose.yaml"])
        for name in {*SERVICES} - {*APPLICATION}:
            project["services"][name]["image"] = name
        for name in APPLICATION:
            project["services"][name]["image"] = f"registry.example.test/shop/{name}:2027.01.{version}"
        change(project)
        for name, text in (files | {"compose.yaml": json.dumps(project)}).items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def preview(self, command):
        """Return a dry run's plan, and its text in a pipe."""
        outcome, output = self.type(command, dry_run=True), io.StringIO()
        parts = render_change_plan(outcome.plan, "abc"), *render_placements(outcome.planned.projects)
        for part in parts:
            SafeConsole(file=output, width=10_000).print(part)
        return outcome.plan, output.getvalue()

    def preview_shortly(self, command):
        """Return the words of a plan that fits two screens, and names each container that stops."""
        plan, text = self.preview(command)
        print(text)
        require_two_screens(text)
        assert not [name for step in plan.steps for name in step.restarts if name not in text]
        return " ".join(text.split())


@pytest.fixture
def shop(project_hosts, tmp_path):
    return LargeShop(project_hosts, tmp_path / "shop")


def test_start_update_rollback_and_drain_of_20_services_each_fit_two_screens(shop):
    shop.write_release(1)
    started = shop.preview_shortly(f"up {PLACE_OPTIONS}")
    assert not [name for name in SERVICES if name not in started.partition("project shop")[0]]
    shop.type(f"up {PLACE_OPTIONS}")
    for name in ("search", "storage"):
        shop.b.engine.locate(f"{shop.find(shop.b, name).mounts[0]['Source']}/row").write_text("row")

    shop.write_release(2)
    updated = shop.preview_shortly("up")
    assert "proxy (it publishes a fixed port" in updated
    assert "because proxy has other files" in updated
    shop.type("up")
    assert "update proxy" in shop.preview_shortly("rollback")

    drained = shop.preview_shortly("drain b --move-data")
    assert "stop search, storage, because its data moves" in drained
    assert "as outdated" in drained


def test_summary_names_what_stops_and_which_data_moves_but_no_bookkeeping(shop):
    def summarize(command):
        outcome, output = shop.type(command, dry_run=True), io.StringIO()
        for part in (
            render_applied_change(outcome.plan, "abc"),
            summarize_placements(outcome.planned.projects),
        ):
            SafeConsole(file=output, width=10_000).print(part)
        text = output.getvalue()
        assert len(text.splitlines()) <= 22, text
        assert not [name for step in outcome.plan.steps for name in step.restarts if name not in text]
        assert not [word for word in ("record", ": none", "Compose files") if word in text]
        return text

    shop.write_release(1)
    assert "postgres" in summarize(f"up {PLACE_OPTIONS}")
    shop.type(f"up {PLACE_OPTIONS}")
    shop.b.engine.locate(f"{shop.find(shop.b, 'search').mounts[0]['Source']}/row").write_text("row")
    assert "copy the volume shop_search" in summarize("drain b --move-data")
    shop.write_release(2)
    assert "proxy (it publishes a fixed port" in summarize("up")


def test_verbose_plan_has_every_step_and_a_first_start_has_none_twice(shop):
    shop.write_release(1)
    token = VERBOSITY.set(Verbosity.VERBOSE)
    try:
        plan, text = shop.preview(f"up {PLACE_OPTIONS}")
    finally:
        VERBOSITY.reset(token)
    assert not [step for step in plan.steps if f"  {step}\n      because {step.why}\n" not in text]
    assert max(Counter((step.host, str(step)) for step in plan.steps).values()) == 1


def test_one_run_names_each_missing_thing_once(shop):
    def add_needs(project):
        project["volumes"] |= {"certs": {"external": True}, "models": {"external": True}}
        project["secrets"] = {"key": {"file": "/etc/absent"}}
        for service in project["services"].values():
            service["volumes"] = [*service.get("volumes", ()), "certs:/certs:ro"]
            service["secrets"] = ["key"]
        project["services"]["search"]["volumes"].append("models:/models:ro")

    shop.write_release(1, add_needs)
    with pytest.raises(FleetError) as raised:
        shop.preview(f"up {PLACE_OPTIONS}")
    assert [line for line in str(raised.value).splitlines() if "->" not in line] == [
        "services metrics, postgres, rabbitmq and 17 more need /etc/absent, which a, b, c lack",
        "services metrics, postgres, rabbitmq and 17 more need the external volume certs, which a, b, c lack",
        "b: service search needs the external volume models, which the host lacks",
    ]


def test_obstacles_of_20_services_as_vendors_write_them_fit_two_screens(shop):
    def write_like_a_vendor(project):
        for number, name in enumerate(APPLICATION):
            service = project["services"][name]
            service.pop("healthcheck", None)
            service |= {"container_name": f"my-{name}", "volumes": [f"./{name}:/{name}/uploads"]}
            service["ports"] = [f"{9000 + number}:80"] * (number % 2)

    shop.write_release(1, write_like_a_vendor)
    shop.type("up")
    shop.write_release(2, write_like_a_vendor)
    updated = shop.preview_shortly("up")
    assert "(each has a `container_name`, publishes a fixed port, has data" in updated
    assert (updated.count("in place of `container_name`"), "--verbose says how to start" in updated) == (
        3,
        True,
    )


def test_plans_and_releases_name_images_moves_and_volumes(project_hosts, tmp_path):
    def show(*parts):
        SafeConsole(file=(output := io.StringIO()), width=10_000).print(*parts)
        return " ".join(output.getvalue().split())

    def preview(command):
        return show(summarize_placements(blog.type(command, dry_run=True).planned.projects))

    (blog := Blog(project_hosts, tmp_path / "shop")).begin().release(2)
    assert "web, worker: tag 2 -> 1" in preview("rollback")
    blog.type("rollback web --keep-settings")
    for command in ("drain b --move-data", "drain b --undo --move-data"):
        blog.type(command)
        assert blog.list_running(lambda container: container.image_id)[0] == blog.b.engine.images["web:1"]
    assert "web: web:1 -> web:2" in preview("up")
    blog.type("up")
    moved = preview("up --place=web=c --move-data")
    assert ("web moves from b to c" in moved, "updated: web" in moved) == (True, False), moved

    session = tool.open_session(project_hosts)
    history = find_history(survey_project(session, "shop"))
    assert "web: web:1 -> web:2" in show(render_releases({"shop": history}, {"shop": {}}))
    down = TakeDown(
        lambda: {"shop": survey_project(session, "shop")},
        ("shop",),
        Removal(volumes=True, networks=False, files=False, data_to=""),
    )
    volumes = down.propose(session).details.volumes
    assert (volumes.keys(), volumes["b"]["shop_uploads"] > 0) == ({"b", "c"}, True)
