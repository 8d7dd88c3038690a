"""Tests the steps around a new swarm's anchors, on engines whose gossip loses chosen announcements."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeClock, FakeStore

from overweave.backends.swarm.steps.swarm_network import (
    FULL_SYNC_SECONDS,
    MAX_REJOIN_ROUNDS,
    AwaitGossip,
    SpreadNames,
)
from overweave.core.parallel import CancelFlag
from overweave.remote.steps.context import StepContext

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
            network=network,
            container=lambda name: {},
            stop_container=lambda name: self.stopped.add(host),
            start_container=start,
        )

    def spread(self):
        """Run `SpreadNames` and return the anchors that it restarted."""
        hosts = {host: SimpleNamespace(engine=self.engine(host)) for host in HOSTS}
        context = StepContext(hosts, FakeStore(), FakeClock(), CancelFlag(), lambda host, text: None)
        SpreadNames("", "why", "net", {host: f"anchor-{host}" for host in HOSTS}).run(context)
        assert not self.stopped
        return sorted(self.restarted)


def test_no_helper_container_is_restarted_when_all_hosts_already_know_all_their_names():
    assert LossyGossip().spread() == []


def test_helper_container_unknown_to_another_host_is_restarted_until_gossip_spreads_it():
    assert LossyGossip(b=1, d=2).spread() == ["anchor-b", "anchor-d", "anchor-d"]


def test_restarting_helper_container_to_spread_its_name_stops_quietly_at_retry_limit():
    assert LossyGossip(b=99).spread() == ["anchor-b"] * MAX_REJOIN_ROUNDS


def test_helper_containers_are_not_restarted_for_a_host_that_lacks_most_of_their_names():
    assert LossyGossip(b=1, c=1, d=1).spread() == []


@pytest.mark.parametrize(
    ("heard", "joined", "waited"),
    [(0, 30, 0), (30, 0, 0), (12, 30, 12), (45, 30, 45), (99, 99, FULL_SYNC_SECONDS)],
)
def test_deployment_waits_until_slow_node_joins_ingress_network_or_all_peers_know_it(heard, joined, waited):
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
