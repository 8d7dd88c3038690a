"""Tests of the temporary probe services of a proof, on fake engines."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeClock, FakeEngine

from overweave.agent.model.labels import PROBE_LABEL
from overweave.backends.swarm.services import probe as services
from overweave.backends.swarm.services.matrix import judge_ports
from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.model import Fleet
from overweave.core.parallel import CancelFlag


@pytest.fixture
def engine():
    found = FakeEngine("a")
    found.init_swarm("10.0.0.1", port=4789)
    return found


def run_probe_services(engine):
    session = SimpleNamespace(
        hosts={"a": SimpleNamespace(engine=engine)},
        fleet=Fleet(()),
        clock=FakeClock(),
        cancel=CancelFlag(),
        turn=nullcontext,
        progress=lambda host, what: None,
    )
    return services.run_probe_services(session, "a", {engine.node: "a"}, "abc", mesh=True, excluded_nodes=())


def test_probe_services_report_ports_and_are_removed_afterwards(engine):
    with run_probe_services(engine) as probes:
        specs = {service["Spec"]["Name"]: service["Spec"] for service in engine.services()}
        assert tuple(specs) == probes.names
        assert [service["EndpointSpec"]["Mode"] for service in specs.values()] == ["dnsrr", "vip"]
        assert (probes.ports, probes.mesh) == ({"a": 32768}, 30000)
    assert engine.services() == []


def test_leftover_probe_services_are_removed_and_user_services_kept(engine):
    for name, run in (("left", "12ab"), ("theirs", "")):
        spec = services.build_probe_spec(name, "busybox", "abc", run, mode="vip")
        engine.create_service(spec if run else spec | {"Labels": {}})
    with run_probe_services(engine):
        pass
    assert [service["Spec"]["Name"] for service in engine.services()] == ["theirs"]
    assert PROBE_LABEL == "io.overweave.probe"


def test_failed_replica_reports_engine_reason_and_services_are_removed(engine):
    engine.swarm.refuses_tasks = "No such image: busybox"
    with pytest.raises(DeadlineExceeded) as caught, run_probe_services(engine):
        pass
    assert str(caught.value).splitlines()[0] == (
        "a: not all replicas run after 60 s: a: No such image: busybox"
    )
    assert caught.value.hint == ("`journalctl -u docker` on that host says why")
    assert engine.services() == []


def test_engine_error_on_port_probe_counts_as_no_answer():
    """A check that did not run must not pass, whatever the reason."""

    def stream(address, port):
        raise EngineError("something else")

    heard = services._call_ports(SimpleNamespace(stream=stream), {"a": ("10.0.0.1", 80)}, CancelFlag())
    assert heard == {"a": ""}
    assert not judge_ports(heard, {"id": "a"}, needs_local_replica=True).ok
