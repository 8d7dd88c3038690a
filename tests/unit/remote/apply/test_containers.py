"""Tests what remains when an engine refuses a container's endpoint."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.contract.fakes import FakeEngine, FakeStore
from tests.unit.remote.test_apply import (
    DISCONNECT_STEP,
    ENDPOINT_KEY,
    MANUAL_RECONNECT_HINT,
    NETWORK,
    REJOIN,
    FakeFleet,
    FlakyConnectEngine,
    capture_error,
)

from overweave.core.errors import EngineError, Interrupted
from overweave.remote.steps import (
    ConnectContainer,
    CreateNetwork,
    HoldAddresses,
    ProvideImage,
    RejoinNetwork,
    RemoveNetwork,
    RewireContainer,
    RunContainer,
    StartContainers,
    StopContainers,
)
from overweave.remote.steps.containers import MISSING_PROGRAM_ERROR
from overweave.remote.steps.context import RETRY_SECONDS

JOURNAL_HINT = "\n  -> see `journalctl -u docker` on the host"
RUN_WEB = RunContainer("a", "why", "web", {"Image": "x:1", "HostConfig": {"NetworkMode": "n"}})


@pytest.fixture
def hosts(tmp_path):
    return FakeFleet(tmp_path)


class FailingStartEngine(FakeEngine):
    """An engine whose first ``times`` container starts fail with ``status``.

    With ``leaves``, each failure leaves an endpoint behind.
    """

    def __init__(self, status, times=1000, leaves=False):
        super().__init__("a", registry=["x:1"])
        self.status, self.times, self.leaves = status, times, leaves

    def start_container(self, name):
        if self.times:
            self.times -= 1
            if self.leaves:
                self.left_behind.add(("n", name))
            raise EngineError(f"starting container {name}: no", status=self.status, host="a")
        super().start_container(name)


ATTACH_TIMEOUT = (500, "attaching to network failed: context deadline exceeded")
NETWORK_LOST = (404, "network gspiqa35nijwz7j9ziz91nlrx not found")


class SlowAttachEngine(FakeEngine):
    """An engine whose next container starts each take 20 s, and fail with the status and text in
    ``failures``."""

    def __init__(self, clock):
        super().__init__("a", registry=["x:1"])
        self.clock, self.failures = clock, []

    def start_container(self, name):
        if self.failures:
            self.clock.now += 20
            status, text = self.failures.pop(0)
            raise EngineError(f"starting container {name}: {text}", status=status, host="a")
        super().start_container(name)


def prepare_engine(hosts, engine):
    """Give host a this engine, with the network and the image, and return the engine."""
    hosts["a"].engine = engine
    hosts.do(CreateNetwork("a", "why", "n", NETWORK), ProvideImage("a", "why", "x:1"))
    return engine


@pytest.mark.parametrize("leaves", [False, True])
def test_persistent_start_failure_cleans_up_and_raises_engine_error(hosts, leaves):
    engine = prepare_engine(hosts, FailingStartEngine(500, leaves=leaves))
    assert (
        capture_error(lambda: hosts.do(RUN_WEB), EngineError)
        == "a: starting container web: no" + JOURNAL_HINT
    )
    assert (engine.containers(), engine.left_behind) == ([], set())
    assert RETRY_SECONDS <= hosts.clock.now - hosts.clock.started < RETRY_SECONDS + 1


def test_container_start_is_retried_until_success(hosts):
    engine = prepare_engine(hosts, FailingStartEngine(500, times=3, leaves=True))
    hosts.do(RUN_WEB)
    assert engine.container("web")["State"]["Running"]
    assert len(hosts.clock.pauses) == 3


def test_container_start_is_tried_three_times_even_if_each_failure_takes_20_seconds(hosts):
    """An engine of a swarm waits 20 s for a manager to attach a container, and its gossip may hang for 30."""
    engine = prepare_engine(hosts, SlowAttachEngine(hosts.clock))
    engine.failures = [ATTACH_TIMEOUT] * 2
    hosts.do(RUN_WEB)
    assert engine.container("web")["State"]["Running"]
    engine = prepare_engine(hosts, SlowAttachEngine(hosts.clock))
    engine.failures = [ATTACH_TIMEOUT] * 4
    assert (
        capture_error(lambda: hosts.do(RUN_WEB), EngineError)
        == f"a: starting container web: {ATTACH_TIMEOUT[1]}{JOURNAL_HINT}"
    )
    assert engine.failures == [ATTACH_TIMEOUT]


@pytest.mark.parametrize("step", [replace(RUN_WEB, replace=True), StartContainers("a", "why", ("web",))])
def test_container_start_is_retried_when_the_network_vanishes_after_a_timeout(hosts, step):
    engine = prepare_engine(hosts, SlowAttachEngine(hosts.clock))
    hosts.do(RUN_WEB, StopContainers("a", "why", ("web",)))
    engine.failures = [ATTACH_TIMEOUT, NETWORK_LOST]
    hosts.do(step)
    assert engine.container("web")["State"]["Running"]


def test_container_start_is_not_retried_when_the_network_is_missing_from_the_start(hosts):
    engine = prepare_engine(hosts, SlowAttachEngine(hosts.clock))
    engine.failures = [NETWORK_LOST]
    assert NETWORK_LOST[1] in capture_error(lambda: hosts.do(RUN_WEB), EngineError)


def test_container_start_rejected_with_http_403_is_not_retried(hosts):
    """A status 403 without a name conflict, as for a forbidden option, needs a fix by the user."""
    prepare_engine(hosts, FailingStartEngine(403))
    assert (
        capture_error(lambda: hosts.do(RUN_WEB), EngineError)
        == "a: starting container web: no" + JOURNAL_HINT
    )
    assert hosts.clock.pauses == []
    assert hosts["a"].engine.containers() == []


def test_image_without_executable_fails_with_rmi_hint(hosts):
    class Empty(FakeEngine):
        def start_container(self, name):
            raise EngineError(f'exec: "sh": {MISSING_PROGRAM_ERROR} in $PATH', status=400, host="a")

    prepare_engine(hosts, Empty("a", registry=["x:1"]))
    assert capture_error(lambda: hosts.do(RUN_WEB), EngineError) == (
        'a: exec: "sh": executable file not found in $PATH\n  -> the image lacks that program. '
        "`docker rmi x:1` on the host removes it, and the next run brings it again"
    )
    assert hosts["a"].engine.containers() == []


def test_stale_endpoint_is_not_disconnected_when_inspecting_its_container_fails(hosts):
    class Broken(FakeEngine):
        def container(self, name):
            raise EngineError(f"inspecting container {name}: it gave up", status=500, host="a")

    hosts["a"].engine = Broken("a")
    hosts.store.put(ENDPOINT_KEY, b"{}")
    assert (
        capture_error(lambda: hosts.do(DISCONNECT_STEP), EngineError)
        == "a: inspecting container db: it gave up" + JOURNAL_HINT
    )
    assert hosts["a"].engine.calls == []


def test_network_reconnect_does_not_disconnect_container_when_inspecting_it_fails(hosts):
    class Broken(FlakyConnectEngine):
        def container(self, name):
            raise EngineError(f"inspecting container {name}: it gave up", status=500, host="a")

    hosts["a"].engine = Broken()
    assert (
        capture_error(lambda: hosts.do(REJOIN), EngineError)
        == "a: inspecting container web: it gave up" + JOURNAL_HINT
    )
    assert (hosts["a"].engine.on, hosts["a"].engine.settings) == (True, [])


def test_ctrl_c_during_network_reconnect_still_leaves_container_connected(hosts):
    class Slow(FakeStore):
        def get(self, key):
            raise Interrupted("interrupted")

    hosts["a"].engine, hosts.store = FlakyConnectEngine(), Slow()
    keep = HoldAddresses("a", "why", "k", "10.9.0.0/24", ("10.9.0.7",))
    rejoin = RejoinNetwork("a", "why", "web", "n", "n", keep)
    assert capture_error(lambda: hosts.do(rejoin), Interrupted) == "a: interrupted"
    assert hosts["a"].engine.on


ALREADY_ATTACHED_ERRORS = [
    (403, "endpoint with name web already exists in network n"),
    (409, "web is already attached to network n"),
]


@pytest.mark.parametrize(("status", "words"), ALREADY_ATTACHED_ERRORS)
def test_network_reconnect_succeeds_when_docker_reported_error_but_did_connect_container(
    hosts, status, words
):
    class Late(FlakyConnectEngine):
        """Connects it, says that it did not, and at the next call that it has."""

        def connect(self, network, container, settings):
            self.settings.append(settings)
            error = EngineError(words, status=status) if self.on else EngineError("no answer", status=500)
            self.on = True
            raise error

    hosts["a"].engine = Late()
    hosts.do(REJOIN)
    assert len(hosts["a"].engine.settings) == 2


@pytest.mark.parametrize(("status", "words"), ALREADY_ATTACHED_ERRORS)
def test_network_reconnect_fails_when_another_endpoint_has_the_containers_name(hosts, status, words):
    class Taken(FlakyConnectEngine):
        def connect(self, network, container, settings):
            raise EngineError(words, status=status)

    hosts["a"].engine = Taken()
    assert (
        capture_error(lambda: hosts.do(REJOIN))
        == f"a: web is disconnected from n: {words}\n  -> {MANUAL_RECONNECT_HINT}"
    )


def test_network_reconnect_rejected_with_http_403_fails_with_hint_to_connect_manually(hosts):
    class Forbidden(FlakyConnectEngine):
        def connect(self, network, container, settings):
            raise EngineError("no such option", status=403)

    hosts["a"].engine = Forbidden()
    assert (
        capture_error(lambda: hosts.do(REJOIN))
        == f"a: web is disconnected from n: no such option\n  -> {MANUAL_RECONNECT_HINT}"
    )


class ConnectRecordingEngine(FakeEngine):
    """An engine that records the settings of each connect, and lacks the network for the first ``tries``
    calls."""

    def __init__(self, tries=0):
        super().__init__("a", registry=["x:1"])
        self.tries, self.settings = tries, []

    def connect(self, network, container, settings):
        self.settings.append(settings)
        self.tries -= 1
        if self.tries >= 0:
            raise EngineError(f"connecting: network {network} not found", status=404, host="a")
        super().connect(network, container, settings)


def test_connect_passes_aliases_and_fixed_address(hosts):
    engine = prepare_engine(hosts, ConnectRecordingEngine())
    engine.create_container("web", {"Image": "x:1"})
    hosts.do(ConnectContainer("a", "why", "web", "n", ("app",), "10.0.0.9"))
    assert engine.settings == [{"Aliases": ["app"], "IPAMConfig": {"IPv4Address": "10.0.0.9"}}]
    assert "n" in engine.container("web")["NetworkSettings"]["Networks"]


def test_connect_container_is_idempotent(hosts):
    engine = prepare_engine(hosts, ConnectRecordingEngine())
    engine.create_container("web", {"Image": "x:1"})
    for _ in range(2):
        hosts.do(ConnectContainer("a", "why", "web", "n"))
    assert engine.settings == [{}, {}]


def test_connect_retries_until_new_overlay_appears(hosts):
    engine = prepare_engine(hosts, ConnectRecordingEngine(tries=3))
    engine.create_container("web", {"Image": "x:1"})
    hosts.do(ConnectContainer("a", "why", "web", "n"))
    assert len(hosts.clock.pauses) == 3
    engine.tries = 1000
    gone = ConnectContainer("a", "why", "web", "n")
    assert (
        capture_error(lambda: hosts.do(gone), EngineError)
        == "a: connecting: network n not found" + JOURNAL_HINT
    )


def test_network_removal_retries_while_in_use_by_swarm_task(hosts):
    class Counts(FakeEngine):
        tries = 2

        def remove_network(self, name):
            self.tries -= 1
            if self.tries >= 0:
                raise EngineError("removing: network 1 is in use by task 2", status=400, host="a")
            super().remove_network(name)

    prepare_engine(hosts, Counts("a", registry=["x:1"]))
    hosts.do(RemoveNetwork("a", "why", "n"))
    assert len(hosts.clock.pauses) == 2


def get_container_networks(engine, name):
    return set(engine.container(name)["NetworkSettings"]["Networks"])


def test_steps_that_stop_start_or_change_networks_of_containers_skip_missing_container(hosts):
    engine = prepare_engine(hosts, FakeEngine("a", registry=["x:1"]))
    hosts.do(RUN_WEB)
    rewired = RewireContainer("a", "why", "web", ("n",), {"n": {"Aliases": ["w"]}, "m": {}})
    gone = RewireContainer("a", "why", "gone", ("n",), {"n": {}})
    hosts.do(StopContainers("a", "why", ("gone", "web")))
    assert not engine.container("web")["State"]["Running"]
    hosts.do(gone, rewired)
    assert get_container_networks(engine, "web") == {"n", "m"}
    hosts.do(StartContainers("a", "why", ("web", "gone")))
    assert engine.container("web")["State"]["Running"]


def test_changing_networks_of_running_container_stops_it_and_is_idempotent(hosts):
    """A restart policy may have started the container. After an interruption, it joins only missing
    networks."""
    engine = prepare_engine(hosts, FakeEngine("a", registry=["x:1"]))
    hosts.do(RUN_WEB)
    for _ in range(2):
        hosts.do(RewireContainer("a", "why", "web", (), {"m": {}}))
        assert (engine.container("web")["State"]["Running"], get_container_networks(engine, "web")) == (
            False,
            {"n", "m"},
        )
