"""Tests of the runbook that recovers a swarm from lost quorum, on fake hosts that only answer queries."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest
from tests.golden.sessions import open_session
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.sessions import FakeSessionFleet

from overweave.backends.swarm.lost_quorum import (
    check_recovery_preconditions,
    make_recovery,
    rejoin_gossip,
    wanted,
)
from overweave.backends.swarm.steps.nodes import ChangeRole, TakeOverSwarm
from overweave.checks.gather import gather_facts
from overweave.core.command import CommandResult
from overweave.core.errors import ConnectionProblem, EngineError, Refused, UsageError
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.steps import PassGate, RestartEngine

SWARM = {"backend": "swarm", "store": {}}


class FakeStream:
    def close(self):
        pass


class LeaderlessFleet(FakeSessionFleet):
    """A swarm whose managers find no leader. ``answering``: addresses at which TCP 2377 is open."""

    answering: tuple = ()

    def session(self, *names):
        opened = super().session(*names)

        def stream(address, port):
            if (address, port) not in {(a, 2377) for a in self.answering}:
                raise ConnectionProblem(f"no connection to {address} port {port}")
            return FakeStream()

        def nodes():
            raise EngineError("listing the swarm's nodes: The swarm does not have a leader.", status=503)

        for host in opened.hosts.values():
            host.stream = stream
            host.ask = self.asking(host.ask)
            if self.leaderless:
                host.engine.nodes = nodes
        return opened

    leaderless, locks = True, False

    def asking(self, ask):
        def answer(*queries):
            if "ENCRYPTED" in queries[0].to_shell_line():
                return (CommandResult(queries[0], 0 if self.locks else 1, "", ""),)
            return ask(*queries)

        return answer


@pytest.fixture
def fleet():
    return LeaderlessFleet(3, **SWARM).begin(managers=3)


def capture_recovery_error(error_type, *args):
    with pytest.raises(error_type) as caught:
        make_recovery(*args)
    return str(caught.value)


def test_surviving_manager_takes_over_and_others_are_reported_gone(fleet):
    planned = make_recovery(fleet.session("host1"), "host1")
    assert [type(step) for step in planned.plan.steps][:2] == [TakeOverSwarm, RestartEngine]
    assert planned.gone == ("10.0.0.12", "10.0.0.13")
    assert [finding.check for finding in planned.findings] == ["recover.gone", "recover.gone"]


def test_recovery_refuses_swarm_with_autolock(fleet):
    fleet.locks = True
    assert "this swarm has autolock" in capture_recovery_error(Refused, fleet.session("host1"), "host1")


def test_reachable_unlisted_managers_count_towards_quorum(fleet):
    fleet.answering = ("10.0.0.12",)
    assert capture_recovery_error(Refused, fleet.session("host1"), "host1").startswith(
        "enough managers are alive for a quorum: 2 of 3"
    )


@pytest.mark.parametrize(
    ("manager", "seen"),
    [
        (True, "enough managers are alive for a quorum: 2 of 3"),
        (False, "the manager at 10.0.0.12 is treated as gone for good"),
    ],
    ids=["restarted manager", "worker"],
)
def test_surviving_host_counts_towards_quorum_only_if_it_has_a_manager_certificate(fleet, manager, seen):
    facts = gather_facts(fleet.session("host1", "host3"))
    host, now = facts.hosts["host3"], datetime.now(UTC)
    host = replace(
        host,
        engine=replace(host.engine, member=replace(host.engine.member, manager=False)),
        node_certificate=NodeCertificate(now, now, now, "node3", manager),
    )
    found = check_recovery_preconditions(
        replace(facts, hosts=facts.hosts | {"host3": host}), "host1", (), has_autolock=False
    )
    assert [finding.seen for finding in found] == [seen]


def test_rerun_of_recovery_skips_force_new_cluster_if_survivor_already_leads():
    fleet = LeaderlessFleet(3, **SWARM).begin()
    fleet.leaderless = False
    planned = make_recovery(fleet.session("host1", "host3"), "host1")
    assert (planned.plan.stages, planned.gone) == ((), ())


def test_recovery_refuses_unknown_host_and_non_swarm_fleet(fleet):
    assert capture_recovery_error(UsageError, fleet.session("host1"), "host9") == (
        "host9 is not one of the hosts given\n  -> the hosts given are host1"
    )
    store = FakeSessionFleet(1, backend="consul")
    assert capture_recovery_error(Refused, store.session(), "host1") == (
        "these hosts are not in a swarm, and this task needs one\n  -> their overlay has a store in Consul"
    )


@pytest.mark.parametrize(
    ("hosts", "swarm", "marked", "managers"),
    [(2, {}, (), 1), (3, {}, (), 3), (12, {}, (), 5), (3, {"managers": 1}, (), 1), (3, {}, ("host2",), 1)],
)
def test_recovery_targets_same_manager_count_as_new_swarm(hosts, swarm, marked, managers):
    fleet = FakeSessionFleet(hosts, **SWARM, swarm=swarm).session().fleet
    fleet = replace(fleet, hosts=tuple(replace(h, manager=h.name in marked) for h in fleet.hosts))
    assert wanted(fleet).swarm.managers == managers


def test_manager_that_no_worker_finds_in_the_gossip_calls_one_and_stays_the_only_manager():
    site = make_deployed_site(inventory_of(3, **SWARM, swarm={"managers": 1}))
    assert not rejoin_gossip(open_session(site), "host1")

    site.islands = [["host1"], ["host2", "host3"]]
    steps = rejoin_gossip(open_session(site), "host1").steps
    assert [(type(step), step.host) for step in steps] == [
        (ChangeRole, "host1"),
        (RestartEngine, "host1"),
        (PassGate, ""),
        (ChangeRole, "host1"),
    ]
    assert [box.name for box in site.boxes.values() if box.manages] == ["host1"]
