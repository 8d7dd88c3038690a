"""Compose's `jobs:` reach no host, and their containers count as no service's."""

import json
from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_daily import survey
from tests.kernel.test_project_data import Shop

from overweave.inventory.compose.text import ComposeError
from overweave.projects.daily.down import plan_down

pytestmark = pytest.mark.kernel
NIGHTLY = {"image": "app", "triggers": {"schedule": [{"cron": "0 3 * * *"}]}}


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def describe(shop, **files):
    shop.folder.mkdir(exist_ok=True)
    files["compose"] = {"services": {"app": {"image": "app"}}} | files.get("compose", {})
    for name, document in files.items():
        (shop.folder / f"{name}.yaml").write_text(json.dumps(document))


@pytest.mark.parametrize(
    "files",
    [
        {"compose": {"jobs": {"backup": NIGHTLY}}},
        {"compose": {"include": ["other.yaml"]}, "other": {"jobs": {"backup": NIGHTLY}}},
        {
            "compose": {"jobs": {"backup": {"extends": {"file": "other.yaml", "service": "base"}}}},
            "other": {"jobs": {"base": NIGHTLY}},
        },
    ],
    ids=["own", "included", "extended"],
)
def test_schedule_is_refused_before_anything_starts(shop, files):
    describe(shop, **files)
    with pytest.raises(ComposeError, match="line 1: the job backup has a schedule"):
        shop.type("up")
    assert not any(host.engine.containers for host in shop.hosts)


def test_other_jobs_and_their_variables_stay_off_the_hosts(shop):
    seed = {"image": "app", "triggers": {"manual": True}, "environment": {"KEY": "${KEY}"}}
    describe(shop, compose={"jobs": {"seed": seed, "backup": NIGHTLY | {"profiles": ["alone"]}}})
    (shop.folder / ".env").write_text("KEY=only-for-the-job\n")
    shop.type("up")
    folder = shop.find(shop.a, "app").folder
    assert "jobs" not in json.loads(shop.a.engine.run(folder, "compose", "config", "--format=json"))
    assert "only-for-the-job" not in shop.a.engine.locate(f"{folder}/.env").read_text()


def test_run_of_a_job_is_no_orphan_and_goes_down(shop):
    describe(shop)
    shop.type("up")
    app = shop.find(shop.a, "app")
    config = app.config | {"labels": {"com.docker.job.id": "7"}}
    shop.a.engine.containers.append(run := replace(app, id="f" * 64, service="backup", config=config))
    assert not shop.type("up").plan
    assert run in shop.a.engine.containers
    _, project, states = survey(shop, [])
    assert [container.service for container in states["a"].one_offs] == ["backup"]
    stages = plan_down(project, states, volumes=False)
    tool.run_steps(shop.hosts, [step for stage in stages for step in stage.steps])
    assert not shop.a.engine.containers
