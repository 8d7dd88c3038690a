"""The members of a set take turns in every change."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.members import Cluster, describe_member
from tests.kernel.project_fleet.promises import get_version
from tests.kernel.test_project_data import Shop

from overweave.cli.report.questions import format_question, format_quorum_risk
from overweave.core.compose import ComposeSource, ListedMembers
from overweave.core.errors import OverweaveError
from overweave.operations.questions import make_question
from overweave.projects.change.network_stops import add_network_stops, list_replaced_containers
from overweave.projects.survey.facts import survey_drains
from overweave.remote.steps import Stage, make_plan
from overweave.remote.steps.moved_containers import Restart, StopMovedContainers

pytestmark = pytest.mark.kernel
NAMES = ("m1", "m2", "m3")
APART = "--place=m1=a --place=m2=b --place=m3=c"
QUORUM_WARNING = "a cluster may lose its quorum"


class Quorum(Shop):
    """A project of members that are healthy while two good ones run. With ``is_chained``, each depends on the
    one before. ``questions`` are those of the last change."""

    def __init__(self, hosts, folder, names=NAMES, *, is_chained=False):
        super().__init__(hosts, folder)
        self.names, self.is_chained, self.questions = names, is_chained, []
        self.listed = ListedMembers()
        self.cluster = Cluster(hosts, names, quorum=2)
        folder.mkdir()

    def write_version(self, version, others=None, **more):
        services = {
            name: describe_member(name, version, depends_on=[*self.names[:n]][-1:] * self.is_chained, **more)
            for n, name in enumerate(self.names)
        }
        files = {"services": services | (others or {}), "volumes": dict.fromkeys(self.names)}
        (self.folder / "compose.yaml").write_text(json.dumps(files))

    def start(self, places=APART):
        self.write_version(1)
        self.change(f"up {places}")
        for host in self.hosts:
            for container in (c for c in host.engine.containers if c.service in self.names):
                host.engine.locate(f"{container.mounts[0]['Source']}/row").write_text(container.service)
        return self

    def change(self, command, away=()):
        """Run a change, and return its starts and stops."""
        self.cluster.forget()
        self.questions.clear()

        def note_question(plan):
            self.questions.append(format_quorum_risk(make_question(plan)))

        session = tool.open_session([host for host in self.hosts if host.name not in away], away)
        source = ComposeSource(self.folder, members=self.listed)
        self.outcome = tool.run_command(session, source, [*command.split(), "--timeout=30"], note_question)
        assert self.cluster.overlaps == []
        return self.cluster.events

    @property
    def has_asked(self):
        return any(QUORUM_WARNING in question for question in self.questions)

    def list_versions(self):
        running = (c for host in self.hosts for c in host.engine.containers if c.is_running)
        return [get_version(c) for c in running if c.service in self.names]


def replace_in_turns(*members):
    return [event for member in members for event in (f"stop {member}", f"start {member}")]


@pytest.fixture
def voters(project_hosts, tmp_path):
    """A set without data, which the inventory lists."""
    voters = Quorum(project_hosts, tmp_path / "shop")
    voters.listed = ListedMembers(sets=(NAMES,))
    voters.write_version(1, volumes=[])
    return voters


@pytest.fixture
def quorum(project_hosts, tmp_path):
    return Quorum(project_hosts, tmp_path / "shop")


def test_update_and_rollback_replace_one_member_at_a_time(quorum):
    quorum.start().write_version(2)
    assert quorum.change("up") == replace_in_turns("m1@a", "m2@b", "m3@c")
    assert quorum.change("rollback") == replace_in_turns("m1@a", "m2@b", "m3@c")
    assert (quorum.list_versions(), quorum.has_asked) == ([1, 1, 1], False)


def migrate_at_start(host, member):
    """Let the next containers of a host change a file of a member, so that no undo takes it back."""
    row, on_start = host.engine.locate(f"{member.mounts[0]['Source']}/row"), host.engine.on_start
    row.write_text("old")
    host.engine.on_start = lambda container: (on_start(container), row.write_text("migrated"))


def test_bad_release_takes_one_member_also_when_it_is_repeated(quorum):
    quorum.start().write_version(2, is_bad=True, image="member:2")
    migrate_at_start(quorum.a, quorum.find(quorum.a, "m1"))
    for _ in range(2):
        with pytest.raises(OverweaveError, match="service m1 is unhealthy"):
            quorum.change("up")
        assert quorum.cluster.list_healthy() == ["m2@b", "m3@c"]
    assert quorum.change("rollback") == replace_in_turns("m1@a")


def test_member_that_crashes_gets_no_time_to_miss_its_fellows(quorum):
    quorum.start().write_version(2)
    waits = [step for step in quorum.plan().plan.steps if str(step).startswith("wait for m1")]
    assert [step.expectations["m1"].may_crash for step in waits] == [False]


@pytest.mark.parametrize("is_chained", [False, True])
def test_stopped_member_starts_before_any_other_stops(project_hosts, tmp_path, is_chained):
    quorum = Quorum(project_hosts, tmp_path / "shop", is_chained=is_chained).start()
    quorum.find(quorum.c, "m3").is_running = False
    quorum.write_version(2)
    assert quorum.change("up") == ["start m3@c", *replace_in_turns("m1@a", "m2@b")]
    assert not quorum.has_asked


@pytest.mark.parametrize(
    ("names", "places", "is_chained"),
    [(NAMES, APART, False), (NAMES, APART, True), (("m1",), "--place=m1=a,b,c --members=m1", False)],
)
def test_members_of_which_none_serves_are_replaced_together(
    project_hosts, tmp_path, names, places, is_chained
):
    quorum = Quorum(project_hosts, tmp_path / "shop", names, is_chained=is_chained)
    quorum.write_version(1, is_bad=True)
    with pytest.raises(OverweaveError, match="is unhealthy"):
        quorum.change(f"up {places}")
    quorum.write_version(2)
    quorum.change("up")
    assert (len(quorum.cluster.list_healthy()), quorum.has_asked) == (3, False)


@pytest.mark.parametrize(("places", "replicas"), [("a,b,c", 1), ("a", 3)])
def test_replicas_of_which_none_serves_are_replaced_together(project_hosts, tmp_path, places, replicas):
    quorum = Quorum(project_hosts, tmp_path / "shop", ("m1",))
    quorum.write_version(1, is_bad=True, volumes=[], deploy={"replicas": replicas})
    with pytest.raises(OverweaveError, match="is unhealthy"):
        quorum.change(f"up --place=m1={places}")
    quorum.write_version(2, volumes=[], deploy={"replicas": replicas})
    quorum.change("up")
    assert quorum.list_versions() == [2, 2, 2]


def test_stop_beside_a_skipped_member_is_asked_about_and_noted(quorum):
    quorum.start().write_version(2)
    quorum.change("up", away=["c"])
    stops = "m1 on a (without m3 on c), m2 on b (without m3 on c)"
    assert f"{QUORUM_WARNING} while these members stop: {stops}" in quorum.questions[0]
    (project,) = quorum.outcome.planned.projects
    assert "a cluster may lose its quorum: members stop while it already lacks m3 on c" in project.notes


def test_update_of_one_service_waits_for_its_fellows_and_asks_if_one_is_stopped(quorum):
    quorum.start().write_version(2)
    steps = [*map(str, quorum.plan("m2").plan.steps)]
    assert steps.index("wait for the health of m1 on a; m3 on c, before m2 on b may stop") < steps.index(
        "update m2"
    )
    quorum.find(quorum.c, "m3").is_running = False
    assert quorum.change("up m2") == replace_in_turns("m2@b")
    assert quorum.has_asked


def test_member_that_falls_ill_during_a_release_stops_it(quorum):
    quorum.start().write_version(2)
    third, on_start = quorum.find(quorum.c, "m3"), quorum.a.engine.on_start

    def sicken_third(container):
        on_start(container)
        third.judge_health = lambda: "starting"

    quorum.a.engine.on_start = sicken_third
    with pytest.raises(OverweaveError, match="service m3 is starting after 30 s"):
        quorum.change("up")
    assert quorum.cluster.events == replace_in_turns("m1@a")


def test_rerun_waits_for_the_member_of_an_interrupted_run(quorum):
    quorum.start().write_version(2)
    quorum.interrupt("", "wait for m1")
    steps = [*map(str, quorum.plan().plan.steps)]
    assert steps.index("wait for m1, and watch for 10 s") < steps.index("update m2")
    assert quorum.change("up") == replace_in_turns("m2@b", "m3@c")


def test_members_without_a_health_check_take_turns_with_a_warning(quorum):
    quorum.write_version(1, healthcheck={"disable": True})
    quorum.type(f"up {APART}")
    quorum.write_version(2, healthcheck={"disable": True})
    (project,) = quorum.type("up").planned.projects
    assert quorum.cluster.events[3:] == replace_in_turns("m1@a", "m2@b", "m3@c")
    assert any(note.startswith("without a `healthcheck:` for m1, m2, m3") for note in project.notes)


def test_drain_and_its_undo_move_two_members_of_one_host_in_turns(quorum):
    quorum.start("--place=m1=a --place=m2=c --place=m3=c")
    events = quorum.change("drain c --to=b --move-data")
    assert events == ["stop m2@c", "start m2@b", "stop m3@c", "start m3@b"]
    assert "shop-m2-1, shop-m3-1 on c" in format_question(make_question(quorum.outcome.planned.plan))
    assert (quorum.has_asked, [*quorum.outcome.planned.projects[0].moving]) == (False, ["m2", "m3"])

    events = quorum.change("drain c --undo --move-data")
    assert events == ["stop m2@b", "start m2@c", "stop m3@b", "start m3@c"]
    assert survey_drains(tool.open_session(quorum.hosts)) == {}
    assert [*quorum.c.read_files(quorum.find(quorum.c, "m3").mounts[0]["Source"]).values()] == ["m3"]


def test_member_moves_only_after_a_stopped_one_has_started(quorum):
    quorum.start().find(quorum.b, "m2").is_running = False
    assert quorum.change("up --place=m3=a --move-data") == ["start m2@b", "stop m3@c", "start m3@a"]
    assert not quorum.has_asked


def test_moved_member_starts_before_the_others_are_updated(project_hosts, tmp_path):
    quorum = Quorum(project_hosts, tmp_path / "shop", is_chained=True).start()
    quorum.write_version(2)
    events = quorum.change("up --place=m3=a --move-data")
    assert events == ["stop m3@c", "start m3@a", *replace_in_turns("m1@a", "m2@b")]


def test_plan_names_the_member_that_is_updated_before_its_round_to_move(quorum):
    quorum.start("--place=m1=a --place=m2=c --place=m3=c").write_version(2)
    events = quorum.change("up --place=m2=b --place=m3=b --move-data")
    assert [event for event in events if "m3" in event] == [
        *replace_in_turns("m3@c"),
        "stop m3@c",
        "start m3@b",
    ]
    notes = [note for note in quorum.outcome.planned.projects[0].notes if "twice" in note]
    assert notes == ["these stop twice, for the release and then for their move: m3"]
    quorum.change("up --place=m2=c --place=m3=c --move-data")
    assert not any("twice" in note for note in quorum.outcome.planned.projects[0].notes)


def test_members_restart_for_a_new_network_also_before_their_release_and_the_plan_says_so(quorum):
    quorum.start().write_version(2)
    planned = quorum.plan()
    assert list_replaced_containers(planned.projects[0]) == {}
    stop = StopMovedContainers("a", "", [[Restart("a", "shop-m1-1")]])
    (project,) = add_network_stops(planned, make_plan(Stage("old networks", (stop,)))).projects
    assert project.notes[-1] == "these stop twice, for the networks and then for the release: m1"


def test_members_without_data_move_in_turns(voters):
    voters.change("up --place=m1=a --place=m2=c --place=m3=c")
    events = voters.change("up --place=m2=b --place=m3=a")
    assert events == ["stop m2@c", "start m2@b", "stop m3@c", "start m3@a"]


def test_members_of_one_service_move_and_are_removed_in_turns(project_hosts, tmp_path):
    voters = Quorum(project_hosts, tmp_path / "shop", ("m1",))
    voters.listed, voters.cluster.quorum = ListedMembers(sets=(("m1",),)), 1
    voters.write_version(1, volumes=[])
    voters.change("up --place=m1=a,b,c")
    steps = [*map(str, voters.plan("--place=m1=a").plan.steps)]
    assert [step for step in steps if "m1" in step] == [
        "wait for the health of m1 on a, c, before m1 on b may stop",
        "remove m1",
        "wait for the health of m1 on a, before m1 on c may stop",
        "remove m1",
    ]
    voters.change("up --place=m1=a,b")
    voters.write_version(2, volumes=[])
    events = voters.change("up --place=m1=b,c")
    assert events == ["stop m1@a", "start m1@c", *replace_in_turns("m1@b")]


def test_undo_of_a_bad_release_replaces_only_the_bad_member(voters):
    voters.change(f"up {APART}")
    voters.write_version(2, volumes=[], is_bad=True)
    with pytest.raises(OverweaveError, match="shop is back at release 1"):
        voters.change("up")
    assert (voters.cluster.events, voters.list_versions()) == (replace_in_turns("m1@a") * 2, [1, 1, 1])


def test_undo_stops_no_healthy_member_beside_one_that_stays_down(voters):
    voters.write_version(1, {"m2": describe_member("m2")}, volumes=[])
    voters.change(f"up {APART}")
    migrate_at_start(voters.b, voters.find(voters.b, "m2"))
    voters.write_version(2, {"m2": describe_member("m2", 2, is_bad=True, image="member:2")}, volumes=[])
    with pytest.raises(
        OverweaveError, match="m1 stays at the new version, because its cluster lacks m2 on b"
    ):
        voters.change("up")
    assert voters.cluster.list_healthy() == ["m1@a", "m3@c"]
    assert voters.change("rollback") == replace_in_turns("m2@b", "m1@a")


def test_members_that_must_stop_together_are_asked_about(quorum):
    quorum.write_version(1, ports=["8000:80"])
    quorum.change(f"up {APART}")
    question = make_question(quorum.type("up --place=m1=b --place=m2=a --move-data", dry_run=True).plan)
    assert "while these members stop: m1 on a; m2 on b (together)" in format_quorum_risk(question)
