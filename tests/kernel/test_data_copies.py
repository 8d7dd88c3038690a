"""Data on several hosts needs the user's word, which the hosts remember."""

import json
import os
import pty
import re
import shlex
import sys
from contextlib import contextmanager

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.members import Cluster, describe_member
from tests.kernel.project_fleet.remedies import add_options, list_remedies
from tests.kernel.test_member_upkeep import deploy, list_running
from tests.kernel.test_project_data import Shop

from overweave.cli.execution.copies import explain_copies
from overweave.core.compose import ComposeSource, ListedMembers
from overweave.core.errors import OverweaveError, Refused, UsageError
from overweave.inventory.load import parse_fleet

pytestmark = pytest.mark.kernel
UPLOADS = {"image": "app", "volumes": ["uploads:/uploads"]}
TWO = "up --place=web=a,b"


class Site(Shop):
    def write_services(self, **services):
        self.folder.mkdir(exist_ok=True)
        files = {"services": services, "volumes": {"uploads": {}, "other": {}}}
        (self.folder / "compose.yaml").write_text(json.dumps(files))

    def list_sets(self, command, listed=None, **more):
        """Run a change with what an inventory has ``listed``, and return the project's sets."""
        source = ComposeSource(self.folder, members=listed, **more)
        outcome = tool.run_command(tool.open_session(self.hosts), source, shlex.split(command))
        return outcome.planned.projects[0].members

    def read_refusal(self, command):
        with pytest.raises(OverweaveError, match="a, b would each run web with a separate copy") as refused:
            self.type(command)
        assert refused.value.exit_code == 4
        return refused.value


@contextmanager
def redirect_stdin(file):
    before, sys.stdin = sys.stdin, file
    try:
        yield
    finally:
        sys.stdin = before


@pytest.fixture
def site(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path / "shop")
    site.write_services(web=UPLOADS)
    return site


@pytest.mark.parametrize(
    "mount", ["uploads:/uploads", "./uploads:/uploads", "/mnt/uploads:/uploads", "/uploads"]
)
def test_first_start_on_two_hosts_is_refused_whatever_the_options_for_data_say(site, mount):
    site.write_services(web=UPLOADS | {"volumes": [mount]})
    site.read_refusal(f"{TWO} --yes --start-empty=web")
    assert list_running(site) == set()


@pytest.mark.parametrize(("way", "count", "sets"), [(0, 1, []), (1, 2, [["web"]]), (2, 2, [])])
def test_each_printed_option_works_and_is_remembered_also_beside_an_inventory(site, way, count, sets):
    options = list_remedies(site.read_refusal(TWO).hint)[way]
    assert site.list_sets(shlex.join(add_options(TWO.split(), options))) == sets
    for listed in (None, ListedMembers()):
        assert site.list_sets("up", listed) == sets
    assert len(list_running(site)) == count


@pytest.mark.parametrize(("way", "sets"), [(0, [["web"]]), (1, [])])
def test_each_printed_line_works_in_an_inventory(site, way, sets):
    line = re.findall("`(members: .*?)`", site.read_refusal(TWO).hint)[way]
    (source,) = parse_fleet(f"hosts: [a, b]\ncompose:\n  - file: /shop\n    {line}").compose
    assert site.list_sets(TWO, source.members) == sets


def test_inventory_outranks_an_earlier_option_and_refuses_a_contrary_one(site):
    site.list_sets(f"{TWO} --no-members=web")
    listed = ListedMembers(sets=(("web",),))
    with pytest.raises(UsageError, match="says the opposite of web"):
        site.list_sets("up --no-members=web", listed)
    assert site.list_sets("up", listed) == [["web"]]


def test_name_of_the_member_says_cluster_and_separate_data_says_copies(site):
    site.write_services(
        web=UPLOADS, db={"image": "db", "volumes": ["other:/data"], "command": "db $$OVERWEAVE_MEMBER"}
    )
    assert site.list_sets(f"{TWO} --place=db=a,b", separate_data=("web",)) == [["db"]]


def test_name_of_the_member_in_a_mounted_script_needs_the_printed_option_and_then_has_its_value(site):
    """Other services may mount the same script, so it is no word on this one."""
    site.write_services(web={"image": "app", "volumes": ["uploads:/uploads", "./start:/start:ro"]})
    (site.folder / "start").write_text("exec serve --name $OVERWEAVE_MEMBER")
    options = list_remedies(site.read_refusal(TWO).hint)[1]
    site.type(shlex.join(add_options(TWO.split(), options)))
    names = [site.find(host, "web").config["environment"]["OVERWEAVE_MEMBER"] for host in (site.a, site.b)]
    assert names == ["web-1", "web-2"]


def test_option_never_takes_a_member_out_of_its_set(site):
    site.write_services(web=UPLOADS, first=UPLOADS | {"volumes": ["other:/uploads"]})
    assert "`members: [[first, web]]`" in site.read_refusal(TWO).hint
    assert site.list_sets(f"{TWO} --members=web") == [["first", "web"]]


@pytest.mark.parametrize(("before", "hosts"), [(UPLOADS, "a"), ({"image": "app"}, "a,b")])
def test_second_host_of_an_empty_volume_and_a_first_volume_of_replicas_are_refused(site, before, hosts):
    site.write_services(web=before)
    site.type(f"up --place=web={hosts}")
    site.write_services(web=UPLOADS)
    assert "`--place web=a` keeps one copy" in site.read_refusal(TWO).hint


def test_project_that_runs_so_without_any_word_goes_on(site):
    site.list_sets(TWO, ListedMembers(sets=(("web",),)))
    site.write_services(web=UPLOADS | {"environment": ["VERSION=2"]})
    assert site.list_sets("up --place=web=a,b,c", ListedMembers()) == [["web"]]


@pytest.mark.parametrize(("answer", "sets"), [("c", [["web"]]), ("s", []), ("", None), ("y", None)])
def test_terminal_is_asked_unless_the_run_has_yes(site, answer, sets):
    session = tool.open_session(site.hosts)
    change, refusal = (
        tool.make_change(session, ComposeSource(site.folder), TWO.split()),
        site.read_refusal(TWO),
    )
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    with open(keyboard), open(terminal) as stdin, redirect_stdin(stdin):
        for may_ask in (False, True) if sets is None else (False,):
            with pytest.raises(Refused):
                explain_copies(change, refusal, may_ask=may_ask)
        if sets is not None:
            answered = explain_copies(change, refusal, may_ask=True)
            assert tool.run_change(session, answered).planned.projects[0].members == sets


def test_drain_names_the_way_for_unrelated_databases_with_one_image(site):
    deploy(site, db1="a", db2="c")
    _, advice = site.type("drain c --to=a --move-data").planned.change.notes
    assert "`members: [except: [db1, db2]]`" in advice
    site.type(f"drain c --to=a --move-data {shlex.join(*list_remedies(advice))}")
    assert list_running(site) == {"db1@a", "db2@a"}


@pytest.mark.parametrize("condition", ["service_started", "service_healthy"])
def test_new_members_are_awaited_only_once_the_old_one_has_the_settings_of_the_cluster(site, condition):
    Cluster(site.hosts, ["web"])
    client = {"image": "app", "depends_on": {"web": {"condition": condition}}}
    site.write_services(web=describe_member("uploads"), client=client)
    site.type("up --place=web=a")
    site.a.engine.locate(f"{site.find(site.a, 'web').mounts[0]['Source']}/row").write_text("old")
    site.write_services(web=describe_member("uploads", 2), client=client | {"environment": ["VERSION=2"]})
    refusal = site.refuse("--place=web=a,b,c")
    assert "`--members web`" in refusal
    assert "`--start-empty web` starts it empty only on b, c" in refusal
    plan = site.type("up --place=web=a,b,c --members=web --start-empty=web").plan
    steps = [f"{step} on {step.host}" for step in plan.steps]
    assert steps.index("start web on c") < steps.index("update web on a") < steps.index("wait for web on b")
    if condition == "service_healthy":
        assert steps.index("wait for web on c") < steps.index("update client on a")
