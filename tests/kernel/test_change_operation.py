"""A change to projects runs through `run_operation`, and keeps the promises of all operations."""

import json
import shlex
from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_changes import ReleasedShop
from tests.unit.operations.promises import User

from overweave.agent.model.placement import STATE_FOLDER
from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError, UsageError
from overweave.operations.change import read_change
from overweave.operations.questions import make_question
from overweave.operations.run import run_operation
from overweave.projects.change.model import Networks
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel

MOVE = "up --place=db=b --move-data"


@pytest.fixture
def shop(project_hosts, tmp_path):
    return ReleasedShop(project_hosts, tmp_path / "shop").start()


def perform(session, shop, command, user):
    change = tool.make_change(session, ComposeSource(shop.folder), shlex.split(command))
    with read_change(session, replace(change, networks=Networks.LEAVE)) as operation:
        return run_operation(session, operation, user)


def test_dry_run_and_no_change_nothing_and_one_yes_applies_what_was_shown(shop):
    reader, containers = User(), shop.list_ids()
    session = replace(tool.open_session(shop.hosts), is_dry_run=True)
    assert perform(session, shop, MOVE, reader) is None
    (preview,) = reader.proposals

    session = tool.open_session(shop.hosts)
    with pytest.raises(UsageError, match="not confirmed"):
        perform(session, shop, MOVE, User(agrees=False))
    assert (session.admitted, shop.list_ids()) == ([], containers)

    applied = perform(session, shop, MOVE, user := User()).applied
    assert [*map(str, applied.plan.steps)] == [*map(str, preview.plan.steps)]
    assert (len(user.questions), shop.list_databases()) == (1, {"b": ["row"]})


def test_change_is_planned_again_after_a_person_has_answered(shop):
    class SlowUser(User):
        def ask(self, question):
            shop.type(MOVE)
            return super().ask(question)

    session = tool.open_session(shop.hosts)
    assert not perform(session, shop, MOVE, SlowUser()).applied.plan
    assert (session.admitted, shop.list_databases()) == ([], {"b": ["row"]})


def test_way_back_asks_nothing(shop):
    shop.checkout.version += 1
    shop.checkout.fault = "api"
    shop.checkout.write()
    session, user = tool.open_session(shop.hosts), User()
    with pytest.raises(OverweaveError, match="shop is back at release 1"):
        perform(session, shop, "up --place=api=b", user)
    confirmed = make_question(user.proposals[0].plan).disturbances
    assert make_question(session.admitted[-1], confirmed=confirmed), "it would have had something to ask"
    assert (len(user.questions), shop.list_versions("api")) == (1, {"a": 1})


def test_project_that_is_older_than_releases_gets_one_before_a_drain_but_not_in_a_dry_run(shop):
    path = f"{STATE_FOLDER}/shop.json"
    for host in (shop.a, shop.c):
        record = json.loads(host.run(("cat", path)).stdout)
        del record["history"]
        host.do(f"printf %s {shlex.quote(json.dumps(record))} > {path}; rm -r {STATE_FOLDER}/shop.releases")
    shop.b.do(f"rm -rf {STATE_FOLDER}/shop.*")
    assert "shop has no release yet" in str(shop.fail("drain a --to b", dry_run=True))
    shop.type("drain a --to b")
    assert find_history(survey_project(tool.open_session(shop.hosts), "shop"))["current"] == 1
    assert shop.list_versions("api") == {"b": 1}
