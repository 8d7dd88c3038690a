"""What an engine lacks is named first by every verdict, and keeps changes from beginning."""

import threading
from dataclasses import replace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.backends.swarm.test_endpoints import SWARM, replace_host_facts
from tests.unit.sessions import FakeSessionFleet

from overweave.agent.model.engine_needs import EngineLack, parse_engine_lack
from overweave.checks.doctor.silent import add_silent_host_faults
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.status import summarize
from overweave.core.command import CommandResult
from overweave.core.errors import EngineError, OverweaveError, Refused
from overweave.core.not_asked import UnreachableHosts
from overweave.network.engines.needs import EngineGuard, EngineWaiting, explain_failures_by_lacks
from overweave.projects.daily.control import StartContainers
from overweave.projects.steps.services import StopServices
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.docker import engine_death
from overweave.remote.steps import Stage, make_plan

STOPPED, NO_INODES = "stopped\ncontainerd.service\n", "no-inodes\n/var/lib/docker\n"
START_FIX = "`systemctl start containerd` there"


class LackingHost:
    """A host that answers every query with what its engine lacks."""

    def __init__(self, printed=""):
        self.printed, self.asked = printed, 0

    def ask(self, *queries):
        self.asked += 1
        return tuple(CommandResult(query, 0, self.printed, "") for query in queries)


def open_session(**printed):
    session = FakeSessionFleet(2).session()
    return replace(session, hosts={name: LackingHost(printed.get(name, "")) for name in session.hosts})


def plan_stop(host):
    return make_plan(Stage("stop", (StopServices(host, "", RemoteProject("shop"), ["db"], ()),)))


def plan_restart(host):
    step = StartContainers(host, "", RemoteProject("shop"), ["db"], (), True, None)
    return make_plan(Stage("restart", (step,)))


@pytest.mark.parametrize(
    ("printed", "problem", "fix"),
    [
        (STOPPED, "containerd does not run", START_FIX),
        ("hanging\ncontainerd.service\n", "containerd does not answer", "`systemctl restart containerd`"),
        ("failing\ncontainerd.service\nbad TOML\n", "containerd does not start: `bad TOML`", "journalctl"),
        ("stopped\n/run/k3s/c.sock\n", "containerd at /run/k3s/c.sock does not run", "listens there"),
        ("masked\ndocker.socket\n", "docker.socket is masked, and does not run", "unmask docker.socket &&"),
        ("program\nrunc\nis missing\ndnf reinstall -y runc\n", "runc is missing", "`dnf reinstall -y runc`"),
        ("program\nrunc\ndoes not run: seccomp_api_get\nx\n", "runc does not run", "upgrade libseccomp"),
        ("socket\n/run/docker.sock\nfolder\n", "socket /run/docker.sock was deleted", "rmdir /run/docker"),
        ("read-only\n/my data\n", "/my data is read-only", "$(stat -c %m '/my data')"),
    ],
)
def test_each_lack_has_its_own_words_and_fix(printed, problem, fix):
    lack = parse_engine_lack(printed)
    assert (problem in lack.problem, fix in lack.fix) == (True, True), (lack.problem, lack.fix)


@pytest.mark.parametrize("printed", ["", "stopped\n", "Welcome\nto this host\n"])
def test_other_output_is_no_lack(printed):
    assert parse_engine_lack(printed) is None


def test_status_and_preflight_are_red_for_an_engine_that_answers_without_containerd():
    facts = make_deployed_site(inventory_of(3, **SWARM)).facts()
    engine = replace(facts.engines["host2"], lack=parse_engine_lack(STOPPED))
    facts = replace_host_facts(facts, "host2", engine=engine)
    assert summarize(facts).down == (f"host2: containerd does not run: {START_FIX}",)
    first = run_preflight_checks(facts)[0]
    assert (first.check, first.severity, first.host) == ("engine.needs", "error", "host2")


def test_engine_that_waits_for_containerd_is_not_waited_for(monkeypatch):
    monkeypatch.setattr(engine_death, "POLL_SECONDS", 0.001)
    released = threading.Event()
    try:
        engine = engine_death.await_engine(released.wait, LackingHost(STOPPED), active=True)
    finally:
        released.set()
    assert (engine.hangs, engine.lack) == (True, EngineLack("stopped", "containerd.service"))


def test_host_whose_engine_waits_gets_the_cause_and_no_advice_to_remove_it():
    missing = UnreachableHosts(("a", "b"), {"b": EngineWaiting("b", parse_engine_lack(STOPPED))})
    (fault,) = add_silent_host_faults([], missing, ["a"])
    assert (fault.finding.seen, fault.finding.fix) == ("containerd does not run", START_FIX)


def test_only_plans_for_the_lacking_host_are_refused():
    session = open_session(host2=STOPPED)
    with session.preceding_each_plan(EngineGuard(session).admit):
        assert [host.asked for host in session.hosts.values()] == [0, 0]
        session.admit(plan_stop("host1"))
        with pytest.raises(Refused, match="host2: containerd does not run"):
            session.admit(plan_stop("host2"))


def test_plan_for_a_host_that_was_left_out_meanwhile_is_refused():
    session = replace(open_session(), not_asked=UnreachableHosts(("host1", "host2")))
    session.leave_out({"host2": EngineWaiting("host2", parse_engine_lack(STOPPED))})
    with pytest.raises(EngineWaiting), session.preceding_each_plan(EngineGuard(session).admit):
        session.admit(plan_restart("host2"))


def test_way_back_is_not_refused_once_a_change_has_begun():
    session = open_session()
    with session.preceding_each_plan(EngineGuard(session).admit):
        session.admit(plan_restart("host2"))
        session.hosts["host2"].printed = STOPPED
        session.admit(plan_stop("host2"))
    assert session.hosts["host2"].asked == 1


def test_services_may_leave_a_full_disk_but_not_restart_on_it():
    session = open_session(host2=NO_INODES)
    with session.preceding_each_plan(EngineGuard(session).admit):
        session.admit(plan_stop("host2"))
        with pytest.raises(Refused, match="can take no more files"):
            session.admit(plan_restart("host2"))


def test_failure_on_a_lacking_host_begins_with_the_cause():
    failure = EngineError("starting db: connection refused", host="host2")
    with pytest.raises(OverweaveError) as raised, explain_failures_by_lacks(open_session(host2=STOPPED)):
        raise failure
    cause, fix, effect, *_ = map(str.strip, str(raised.value).splitlines())
    assert (cause.startswith("host2: containerd does not run"), fix) == (True, f"-> {START_FIX}")
    assert (effect, raised.value.exit_code) == (
        f"because of that: host2: {failure.message}",
        failure.exit_code,
    )
