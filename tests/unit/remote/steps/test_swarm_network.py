"""Tests the steps around a new swarm's anchors, on engines whose gossip loses chosen announcements."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeClock, FakeStore

from overweave.core.parallel import CancelFlag
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.swarm_network import (
    FULL_SYNC_SECONDS,
    MAX_REJOIN_ROUNDS,
    AwaitGossip,
    SpreadNames,
)

HOSTS = "abcde"


class LossyGossip:
    """Fake engines whose gossip loses announcements of anchors.

    ``losses``: by host, how many of its next announcements do not reach host a.
    """

    def __init__(self, **losses):
        self.losses, self.stopped, self.restarted = losses, set(), []

    def engine(self, host):
        def network(name, *, verbose=False):
            if host in self.stopped:
                return {"Name": name}
            known = [other for other in HOSTS if host != "a" or not self.losses.get(other)]
            tasks = [{"Name": f"anchor-{other}"} for other in known if verbose]
            return {"Name": name, "Peers": [{"Name": host}], "Services": {"": {"Tasks": tasks}}}

        def start(name):
            self.stopped.remove(host)
            self.losses[host] -= 1
            self.restarted.append(name)

        return SimpleNamespace(
            network=network, stop_container=lambda name: self.stopped.add(host), start_container=start
        )

    def spread(self):
        """Run `SpreadNames` and return the anchors that it restarted."""
        hosts = {host: SimpleNamespace(engine=self.engine(host)) for host in HOSTS}
        context = StepContext(hosts, FakeStore(), FakeClock(), CancelFlag(), lambda host, text: None)
        SpreadNames("", "why", "net", {host: f"anchor-{host}" for host in HOSTS}).run(context)
        assert not self.stopped
        return sorted(self.restarted)


def test_no_anchor_restarts_when_gossip_loses_nothing():
    assert LossyGossip().spread() == []


def test_anchor_missed_by_gossip_restarts_until_known():
    assert LossyGossip(b=1, d=2).spread() == ["anchor-b", "anchor-d", "anchor-d"]


def test_anchor_restarts_stop_without_error_at_round_limit():
    assert LossyGossip(b=99).spread() == ["anchor-b"] * MAX_REJOIN_ROUNDS


def test_no_anchor_restarts_for_engine_missing_most_anchors():
    assert LossyGossip(b=1, c=1, d=1).spread() == []


@pytest.mark.parametrize(
    ("heard", "joined", "waited"),
    [(0, 30, 0), (30, 0, 0), (12, 30, 12), (45, 30, 45), (99, 99, FULL_SYNC_SECONDS)],
)
def test_await_gossip_waits_while_hanging_join_is_unknown_to_peer(heard, joined, waited):
    """Host a has ``heard`` of b, and b has ``joined`` the ingress network, after so many seconds."""
    clock = FakeClock()
    started = clock.monotonic()

    def engine(host):
        def network(name):
            seconds = clock.monotonic() - started
            peers = [{"Name": peer} for peer in HOSTS if (host, peer) != ("a", "b") or seconds >= heard]
            return {
                "Peers": peers,
                "Containers": {"ingress-sbox": {}} if host != "b" or seconds >= joined else {},
            }

        return SimpleNamespace(network=network)

    hosts = {host: SimpleNamespace(engine=engine(host)) for host in HOSTS}
    context = StepContext(hosts, FakeStore(), clock, CancelFlag(), lambda host, text: None)
    AwaitGossip("", "why", tuple(HOSTS)).run(context)
    assert clock.monotonic() - started == pytest.approx(waited, abs=1)
