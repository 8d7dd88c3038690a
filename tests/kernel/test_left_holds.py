"""`check` sees a hold that a killed run has left, its remedy lifts it, and no other check blames it."""

import subprocess
import time

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.project_fleet.sandbox import Sandbox
from tests.kernel.test_project_addresses import Site

from overweave.agent.linux.holds import hold_calls, hold_published, read_holds
from overweave.agent.model.holds import HeldPort
from overweave.agent.project.addresses.requests import survey_addresses
from overweave.core.command import CommandResult
from overweave.core.findings import Severity
from overweave.projects.addresses.decisions import AddressDecisions, AddressScope
from overweave.projects.addresses.fleet import FleetAddresses
from overweave.projects.check.addresses import find_address_faults, judge_addresses
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.net import firewall, network_state

pytestmark = pytest.mark.kernel
PATH = {"PATH": "/usr/sbin:/sbin:/usr/bin:/bin"}


class AbandonedSite(Site):
    def hold(self, seconds):
        """Leave in the proxy what a killed run does."""
        with self.get_run("proxy").sandbox.entered():
            hold_calls("shop", [HeldPort(self.get_run("api").addresses[0], 80, seconds)])

    def read_holds(self):
        with self.get_run("proxy").sandbox.entered():
            return read_holds()

    def judge_with_locks(self):
        session, remote = open_session(self.hosts), RemoteProject("shop")
        surveys = {host: remote.call(session, host, survey_addresses) for host in session.hosts}
        decided = AddressDecisions(FleetAddresses(surveys, time.time()), "shop", AddressScope())
        return [*judge_addresses(decided, session.hosts)]


@pytest.fixture
def site(project_hosts, tmp_path):
    return AbandonedSite(project_hosts, tmp_path, KINDS["overlay"](NETWORK))


def test_hold_is_a_warning_unless_a_run_may_be_at_work_and_its_remedy_lifts_it(site):
    site.hold(20)
    assert not find_address_faults(open_session(site.hosts))
    (fault,) = site.judge_with_locks()
    found = fault.finding
    assert (found.check, found.severity, found.host) == ("addresses.hold", Severity.WARNING, "a")
    assert found.seen == "a hold of project shop has stayed at port 80, for shop-proxy-1"
    tool.run_steps(site.hosts, fault.remedies)
    assert site.read_holds() == {}


def test_hold_without_a_timeout_is_always_an_error(site):
    site.hold(20)
    with site.get_run("proxy").sandbox.entered():
        element = "add element ip overweave.holds.shop held { 10.9.9.9 . 81 }"
        subprocess.run(("nft", element), env=PATH, check=True)
    (fault,) = find_address_faults(open_session(site.hosts))
    assert (fault.finding.severity, "at port 81," in fault.finding.seen) == (Severity.ERROR, True)
    tool.run_steps(site.hosts, fault.remedies)
    assert site.read_holds() == {}


def test_table_of_an_expired_hold_is_no_finding_and_goes_with_down(site):
    site.hold(0.1)
    time.sleep(0.2)
    assert (site.read_holds(), site.judge_with_locks()) == ({"shop": []}, [])
    with site.get_run("proxy").sandbox.entered():
        hold_calls("blog", [HeldPort("10.9.9.9", 80, 20)])
    steps = tool.list_down_steps(site.hosts)
    # The proxy stands for another project's client, which stays.
    tool.run_steps(site.hosts, [step for step in steps if str(step) != "remove proxy"])
    assert [*site.read_holds()] == ["blog"]


def test_facts_of_a_host_take_a_hold_for_no_rule_of_the_user():
    def ask(question):
        queries = question.queries
        runs = (
            subprocess.run(q.words, env=PATH, capture_output=True, text=True, check=False) for q in queries
        )
        return question.parse(
            [CommandResult(q, r.returncode, r.stdout, r.stderr) for q, r in zip(queries, runs, strict=True)]
        )

    sandbox = Sandbox()
    with sandbox.entered():
        subprocess.run(
            ("nft", "add table ip site; add chain ip site c; add rule ip site c drop"), env=PATH, check=True
        )
        hold_published("shop", [HeldPort("10.9.9.9", 80, 20), HeldPort("fd00::9", 80, 20)])
        assert len(read_holds()["shop"]) == 2
        rules, lines = ask(firewall.question), ask(network_state.question(""))
    sandbox.close()
    assert ([table.name for table in rules.tables], rules.problem) == (["site"], "")
    assert [line for line in lines if line.startswith("nft")] == ["nft table ip site chain c drop"]
