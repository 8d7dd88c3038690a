"""Verdicts on a swarm's services, from given answers: the kernel of a test machine may have no IPVS."""

import pytest

from overweave.agent.host_survey import MeshPort
from overweave.agent.namespaces import HOST
from overweave.agent.records import MESH_PORT, SERVICE_NAME, VIRTUAL_ADDRESS, Endpoint
from overweave.agent.sender import REPLY, Answer
from overweave.agent.service_rounds import plan_mesh_calls, plan_service_calls
from overweave.agent.syn_probe import CLOSED, OPEN

CALLER = Endpoint("a", "host1", "client", "/client", "shop", "n1", "10.0.0.3")
TASK = Endpoint("b", "host2", "web.1", "/web", "shop", "n1", "10.0.0.4", "web.1.shop", (80,), service="web")
VIRTUAL, OWN = "10.0.0.2", "192.0.2.1"


def make_answer(kind="", **fields):
    answer = Answer()
    for name, value in {"kind": kind, **fields}.items():
        setattr(answer, name, value)
    return answer


def judge(plans, answers):
    """Run the one planned measurement. ``answers`` are by address, and any other address is silent."""
    (planned,) = plans
    probes = next(planned.measurement)
    try:
        while True:
            probes = planned.measurement.send([answers.get(probe.address, Answer()) for probe in probes])
    except StopIteration as end:
        return end.value.check, bool(end.value.problem)


@pytest.mark.parametrize(
    ("resolved", "answering", "check", "fails"),
    [
        pytest.param([VIRTUAL], [VIRTUAL], VIRTUAL_ADDRESS, False, id="healthy"),
        pytest.param([], [VIRTUAL], SERVICE_NAME, True, id="unknown name"),
        pytest.param([VIRTUAL], [TASK.address], VIRTUAL_ADDRESS, True, id="dead balancer"),
        pytest.param([VIRTUAL], [], SERVICE_NAME, False, id="dead task is left to the peers' probes"),
        pytest.param([TASK.address], [], SERVICE_NAME, False, id="dnsrr"),
    ],
)
def test_service_is_judged_by_its_name_and_virtual_address(resolved, answering, check, fails):
    answers = {"127.0.0.11": make_answer(REPLY, addresses=resolved)} | dict.fromkeys(
        answering, make_answer(OPEN)
    )
    assert judge(plan_service_calls([CALLER], [TASK]), answers) == (check, fails)


def test_inactive_tasks_and_services_of_other_networks_are_not_called():
    assert not list(plan_service_calls([CALLER], [TASK._replace(name=""), TASK._replace(network_id="n2")]))


@pytest.mark.parametrize(
    ("of_port", "of_task", "is_held", "verdict"),
    [
        pytest.param(make_answer(OPEN), OPEN, True, (MESH_PORT, False), id="healthy"),
        pytest.param(make_answer(CLOSED), CLOSED, True, (MESH_PORT, False), id="nothing listens"),
        pytest.param(make_answer(CLOSED), "", False, ("", False), id="UDP port"),
        pytest.param(make_answer(), "", True, (MESH_PORT, True), id="dead ingress"),
        pytest.param(make_answer(), OPEN, True, (MESH_PORT, True), id="dead balancer"),
        pytest.param(make_answer(OPEN, arrived={HOST: 80}), OPEN, True, (MESH_PORT, True), id="ends on host"),
    ],
)
def test_mesh_port_must_answer_as_its_tasks_do(of_port, of_task, is_held, verdict):
    plans = plan_mesh_calls("host1", OWN, [MeshPort("web", 80, (TASK.address,), is_held)])
    assert judge(plans, {OWN: of_port, TASK.address: make_answer(of_task)}) == verdict
