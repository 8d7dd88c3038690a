"""Verdicts on a swarm's services, from given answers: the kernel of a test machine may have no IPVS."""

import pytest

from overweave.agent.check.host_survey import MeshPort
from overweave.agent.check.service_rounds import plan_mesh_calls, plan_service_calls
from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.records import MESH_PORT, SERVICE_NAME, VIRTUAL_ADDRESS, Endpoint
from overweave.agent.probe.sender import REPLY, ProbeAnswer
from overweave.agent.probe.syn import CLOSED, OPEN

CALLER = Endpoint("a", "host1", "client", "/client", "shop", "n1", "10.0.0.3")
TASK = Endpoint("b", "host2", "web.1", "/web", "shop", "n1", "10.0.0.4", "web.1.shop", (80,), service="web")
SERVICE_VIP, HOST_ADDRESS = "10.0.0.2", "192.0.2.1"


def make_answer(kind="", **fields):
    answer = ProbeAnswer()
    for name, value in {"kind": kind, **fields}.items():
        setattr(answer, name, value)
    return answer


def run_measurement(plans, answers):
    """Run the one planned measurement. ``answers`` are by address, and any other address is silent."""
    (planned,) = plans
    probes = next(planned.measurement)
    try:
        while True:
            probes = planned.measurement.send([answers.get(probe.address, ProbeAnswer()) for probe in probes])
    except StopIteration as end:
        return end.value.check, bool(end.value.problem)


@pytest.mark.parametrize(
    ("resolved", "answering", "check", "fails"),
    [
        pytest.param([SERVICE_VIP], [SERVICE_VIP], VIRTUAL_ADDRESS, False, id="healthy"),
        pytest.param([], [SERVICE_VIP], SERVICE_NAME, True, id="unknown name"),
        pytest.param([SERVICE_VIP], [TASK.address], VIRTUAL_ADDRESS, True, id="dead balancer"),
        pytest.param([SERVICE_VIP], [], SERVICE_NAME, False, id="dead task is left to the peers' probes"),
        pytest.param([TASK.address], [], SERVICE_NAME, False, id="dnsrr"),
    ],
)
def test_service_fails_on_unresolved_name_or_dead_virtual_address(resolved, answering, check, fails):
    answers = {"127.0.0.11": make_answer(REPLY, addresses=resolved)} | dict.fromkeys(
        answering, make_answer(OPEN)
    )
    assert run_measurement(plan_service_calls([CALLER], [TASK]), answers) == (check, fails)


def test_inactive_tasks_and_services_on_other_networks_are_not_probed():
    assert not list(plan_service_calls([CALLER], [TASK._replace(name=""), TASK._replace(network_id="n2")]))


@pytest.mark.parametrize(
    ("of_port", "of_task", "is_held", "verdict"),
    [
        pytest.param(make_answer(OPEN), OPEN, True, (MESH_PORT, False), id="healthy"),
        pytest.param(make_answer(CLOSED), CLOSED, True, (MESH_PORT, False), id="nothing listens"),
        pytest.param(make_answer(CLOSED), "", False, ("", False), id="UDP port"),
        pytest.param(make_answer(), "", True, (MESH_PORT, True), id="dead ingress"),
        pytest.param(make_answer(), OPEN, True, (MESH_PORT, True), id="dead balancer"),
        pytest.param(
            make_answer(OPEN, arrived={HOST_NAMESPACE: 80}), OPEN, True, (MESH_PORT, True), id="ends on host"
        ),
    ],
)
def test_routing_mesh_port_check_fails_unless_port_answers_like_the_service_container(
    of_port, of_task, is_held, verdict
):
    plans = plan_mesh_calls("host1", HOST_ADDRESS, [MeshPort("web", 80, (TASK.address,), is_held)])
    assert run_measurement(plans, {HOST_ADDRESS: of_port, TASK.address: make_answer(of_task)}) == verdict
