"""Services that are there for one proof, on fake engines."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeClock, FakeEngine

from overweave.backends.swarm.services import probe as services
from overweave.backends.swarm.services.matrix import judge_ports
from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.model import PROBE_LABEL, Fleet
from overweave.core.parallel import Cancel


@pytest.fixture
def engine():
    found = FakeEngine("a")
    found.init_swarm("10.0.0.1", port=4789)
    return found


def running(engine):
    session = SimpleNamespace(
        hosts={"a": SimpleNamespace(engine=engine)},
        fleet=Fleet(()),
        clock=FakeClock(),
        cancel=Cancel(),
        turn=nullcontext,
        progress=lambda host, what: None,
    )
    return services.running(session, "a", {engine.node: "a"}, "abc", mesh=True, besides=())


def test_they_are_told_with_their_ports_and_removed(engine):
    with running(engine) as found:
        there = {its["Spec"]["Name"]: its["Spec"] for its in engine.services()}
        assert tuple(there) == found.names
        assert [its["EndpointSpec"]["Mode"] for its in there.values()] == ["dnsrr", "vip"]
        assert (found.ports, found.mesh) == ({"a": 32768}, 30000)
    assert engine.services() == []


def test_what_a_killed_run_left_goes_first_and_others_services_stay(engine):
    for name, run in (("left", "12ab"), ("theirs", "")):
        spec = services.spec(name, "busybox", "abc", run, mode="vip")
        engine.create_service(spec if run else spec | {"Labels": {}})
    with running(engine):
        pass
    assert [its["Spec"]["Name"] for its in engine.services()] == ["theirs"]
    assert PROBE_LABEL == "io.overweave.probe"


def test_a_replica_that_does_not_run_is_told_with_the_engines_reason_and_nothing_stays(engine):
    engine.swarm.refuses_tasks = "No such image: busybox"
    with pytest.raises(DeadlineExceeded) as caught, running(engine):
        pass
    assert str(caught.value).splitlines()[0] == (
        "a: not all replicas run after 60 s: a: No such image: busybox"
    )
    assert caught.value.hint == ("`journalctl -u docker` on that host says why")
    assert engine.services() == []


def test_a_port_that_could_not_be_asked_has_not_answered():
    """Whatever the reason: what did not run is not green."""

    def stream(address, port):
        raise EngineError("something else")

    heard = services._call_ports(SimpleNamespace(stream=stream), {"a": ("10.0.0.1", 80)}, Cancel())
    assert heard == {"a": ""}
    assert not judge_ports(heard, {"id": "a"}, own=True).ok
