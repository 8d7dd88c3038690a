"""A restore that is repeated, and the loss of either host in each state of an unfinished move."""

import re

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

from overweave.core.errors import ConnectionProblem, Interrupted, OverweaveError, Refused
from overweave.projects.releases.moves import list_present_hosts
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel

MOVE = "--place=db=b --move-data=db"
BEFORE_START = ["stop db", "copy and verify", "remove db", "start db"]
"""The steps of a move from c to b before which it is interrupted."""


class FailingShop(Shop):
    lost = ()

    @property
    def present(self):
        return [host for host in self.hosts if host.name not in self.lost]

    def lose(self, name):
        self.lost = [name]
        return self

    def run(self, command, **more):
        return self.type(command, self.present, self.lost, **more)

    def spell_fail_over(self, to, name, options="", lost=""):
        """The restore leaves a file of the backup's name."""
        (backup := self.folder.with_name(name)).write_text(name)
        return f"runbook.fail-over {lost or self.lost[0]} db {to} {backup} '--restore=cat > {name}' {options}"

    def fail_over(self, *words, **more):
        return self.run(self.spell_fail_over(*words), **more)

    def run_until(self, command, at):
        """Interrupt a change before the first step that matches a pattern."""

        def run_steps(plan):
            if found := [index for index, step in enumerate(plan.steps) if re.match(at, str(step))]:
                tool.run_steps(self.present, plan.steps[: found[0]])
                raise Interrupted("interrupted")

        with pytest.raises(Interrupted):
            self.run(command, on_plan=run_steps)

    def list_remedies(self, *words):
        """Return the refusal of a fail-over, and the words in its backticks."""
        with pytest.raises(Refused) as raised:
            self.fail_over(*words)
        return str(raised.value), re.findall(r"`(?:overweave )?(.*?)`", raised.value.hint)

    def list_served(self):
        return {name: files for name, files in self.list_databases().items() if name not in self.lost}

    def list_kept(self, host):
        return sorted(path.rpartition("/")[2] for path in host.read_files("/srv/docker"))


@pytest.fixture
def shop(project_hosts, tmp_path):
    return FailingShop(project_hosts, tmp_path / "shop")


@pytest.mark.parametrize("target", ["b", "a"])
def test_second_restore_needs_consent_keeps_the_first_and_is_not_repeated(shop, target):
    shop.start().lose("c").fail_over("b", "half")
    shop.write(shop.b, "order")
    said, (_, consent) = shop.list_remedies(target, "whole")
    assert re.search(r"(?s)failed over to b already.*without what was written on b since 20\d\d-", said)
    assert shop.list_served() == {"b": ["half", "order"]}

    shop.fail_over(target, "whole", consent)
    assert shop.list_served() == {target: ["whole"]}
    assert {"half", "order"} <= {*shop.list_kept(shop.b)}
    assert ("b", "only copy") in {(row.host, row.state) for row in tool.list_data_rows(shop.present)}

    shop.write(shop.hosts["ab".index(target)], "later")
    assert consent not in shop.list_remedies(target, "whole", consent)[1]
    assert shop.list_served() == {target: ["later", "whole"]}


@pytest.mark.parametrize("mount", ["/mnt/pg:/data", "./pg:/data", "/data"])
def test_second_restore_starts_empty_in_each_kind_of_place_also_after_the_lost_host_is_back(shop, mount):
    shop.start(mount).lose("c").fail_over("b", "half")
    shop.lost = []
    shop.run(tool.CATCH_UP)
    shop.fail_over("b", "whole", shop.list_remedies("b", "whole", "", "c")[1][-1], "c")
    assert shop.list_served() == {"b": ["whole"]}


@pytest.mark.parametrize(
    "at", ["remove db", "start the volume", "start db without", "start db$", "wait for db"]
)
def test_interrupted_second_restore_goes_on_with_the_same_command(shop, at):
    shop.start().lose("c").fail_over("b", "half")
    consent = shop.list_remedies("b", "whole")[1][-1]
    shop.run_until(shop.spell_fail_over("b", "whole", consent), at)
    later = ["later"] if at == "wait for db" else []
    for name in later:
        shop.write(shop.b, name)
    shop.fail_over("b", "whole", consent)
    assert shop.list_served() == {"b": [*later, "whole"]}
    assert "half" in shop.list_kept(shop.b)


def test_unfinished_fail_over_that_has_served_does_not_go_to_another_host_unasked(shop):
    shop.start().lose("c").run_until(shop.spell_fail_over("b", "dump"), "wait for db")
    assert "has failed over to b already" in shop.list_remedies("a", "dump")[0]


@pytest.mark.parametrize("target", ["b", "a"])
@pytest.mark.parametrize("at", BEFORE_START)
def test_fail_over_from_the_source_of_an_unfinished_move_shuts_it_out_and_keeps_the_copy(shop, at, target):
    shop.start().interrupt(MOVE, at)
    assert shop.list_kept(shop.b) == ["row"]
    planned = shop.lose("c").fail_over(target, "dump").planned
    assert [host.name for host in planned.lost_hosts] == ["c"]
    kind = "the unfinished copy" if at in BEFORE_START[:2] else "a whole copy"
    assert any(note.startswith(f"b keeps {kind}") for note in planned.projects[0].notes)
    assert shop.list_served() == {target: ["dump"]}
    assert "row" in shop.list_kept(shop.b)
    shop.lost = []
    shop.run(tool.CATCH_UP)
    assert shop.list_served() == {target: ["dump"]}
    assert tool.list_findings(tool.open_session(shop.hosts)) == []


@pytest.mark.parametrize(("lost", "left"), ["cb", "bc"])
def test_printed_command_goes_on_with_the_whole_copy_that_a_move_has_left(shop, lost, left):
    shop.start().interrupt(MOVE, "start db")
    notes = shop.lose(lost).fail_over("a", "dump", dry_run=True).planned.projects[0].notes
    shop.run(*re.findall("`overweave (.*)` loses less", "\n".join(notes)))
    assert shop.list_served() == {left: ["row"]}


def test_up_shuts_out_the_source_of_a_move_when_it_gives_up_its_data(shop):
    shop.start().interrupt(MOVE, "remove db")
    planned = shop.lose("c").run("up --use-data=db").planned
    assert ([host.name for host in planned.lost_hosts], shop.list_served()) == (["c"], {"b": ["row"]})


def test_service_that_has_started_on_the_target_of_its_move_needs_no_backup(shop):
    shop.start().interrupt(MOVE, "wait for db")
    said, (way, _) = shop.lose("c").list_remedies("a", "dump")
    assert "has moved to b with all its data" in said
    shop.run(way)
    assert shop.list_served() == {"b": ["row"]}


@pytest.mark.parametrize("command", [f"up {MOVE}", "drain c --to=b --move-data"])
@pytest.mark.parametrize("at", BEFORE_START[:3])
def test_source_keeps_its_data_if_the_target_is_lost_before_the_handover(shop, at, command):
    shop.start().run_until(command, at)
    said, (way, _) = shop.lose("b").list_remedies("a", "dump")
    assert "all its data is still on c" in said
    shop.run(way)
    assert shop.list_served() == {"c": ["row"]}


@pytest.mark.parametrize("target", ["c", "a"])
@pytest.mark.parametrize("at", ["stop db", "remove db", "start db", "wait for db"])
def test_fail_over_from_the_target_of_an_unfinished_move_keeps_the_source(shop, at, target):
    shop.start().interrupt(MOVE, at)
    shop.lose("b")
    consent = shop.list_remedies(target, "dump")[1][-1] if at in BEFORE_START[:3] else ""
    planned = shop.fail_over(target, "dump", consent).planned
    assert [host.name for host in planned.lost_hosts] == ["b"]
    assert shop.list_served() == {target: ["dump"]}
    assert "row" in shop.list_kept(shop.c)


def test_tied_service_follows_a_fail_over_during_its_move(shop):
    shop.start(others={"exporter": {"image": "web", "network_mode": "service:db"}})
    shop.interrupt(f"{MOVE} --place=exporter=b", "remove db")
    shop.lose("c").fail_over("a", "dump")
    assert {"db", "exporter"} <= {container.service for container in shop.a.engine.containers}


@pytest.mark.parametrize(("at", "hosts"), [("stop db", "c"), ("remove db", "c"), ("wait for db", "b")])
def test_service_is_on_its_source_until_the_handover(shop, at, hosts):
    shop.start().interrupt(MOVE, at)
    for present in (shop.hosts, [shop.a, shop.c]):
        assert list_present_hosts(survey_project(tool.open_session(present), "shop"), "db") == [hosts]


def test_restart_during_an_unfinished_move_takes_the_container_on_the_source(shop):
    shop.start().interrupt(MOVE, "copy and verify")
    assert [step.host for step in tool.list_restart_steps(shop.hosts, "db")] == ["c"]


def test_printed_way_back_moves_a_service_that_has_started_on_its_target(shop):
    shop.start().interrupt(MOVE, "wait for db")
    shop.write(shop.b, "later")
    fixes = " ".join(finding.fix for finding in tool.list_findings(tool.open_session(shop.hosts)))
    (way,) = {*re.findall(r"`overweave ([^`]*)` undoes it", fixes)}
    shop.run(way)
    assert shop.list_served() == {"c": ["later", "row"]}


def test_loss_of_the_target_is_the_cause_when_a_service_that_needs_it_fails(shop):
    def lose_target(container):
        container.is_running, container.exit_code = False, 1
        shop.b.on_ask = cut_off

    def cut_off():
        raise ConnectionProblem("the ssh connection is gone", host="b")

    shop.start()
    job = {"image": "web", "restart": "always", "ports": ["80:80"], "depends_on": ["db"]}
    write_project(shop.folder, mount="data:/data", others={"api": job})
    shop.a.engine.on_start = lose_target
    with pytest.raises(ConnectionProblem, match="b: it no longer answers"):
        shop.up(MOVE)


def test_backup_that_is_cut_off_after_the_plan_is_not_restored(shop):
    def overwrite_backup(plan):
        shop.folder.with_name("dump").write_text("-- PostgreSQL database dump\nCOPY orders FROM stdin;\n")

    with pytest.raises(OverweaveError, match="is cut off"):
        shop.start().lose("c").fail_over("b", "dump", on_plan=overwrite_backup)
    assert shop.list_served() == {}
    shop.fail_over("b", "dump")
    assert shop.list_served() == {"b": ["dump"]}


def test_restore_that_complains_without_end_is_reported_by_its_last_lines(shop):
    flood = "yes duplicate key | head -c 50000000 >&2; echo at last >&2; exit 3"
    command = shop.start().lose("c").spell_fail_over("b", "dump").replace("cat > dump", flood)
    with pytest.raises(OverweaveError, match=r"(?s)exited with 3.*at last") as raised:
        shop.run(command)
    assert len(str(raised.value)) < 5000
