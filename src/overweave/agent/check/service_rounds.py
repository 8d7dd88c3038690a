"""Plans and measures the ways to a swarm's services: their names, virtual addresses and the routing mesh.

Each host balances for its own containers, so one of them asks for all. As in `fab prove-services`, a call is
a SYN, which no application notices.
"""

from __future__ import annotations

from binascii import crc32
from typing import TYPE_CHECKING

from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.docker_insides import INGRESS_NAMESPACE
from overweave.agent.model.records import MESH_PORT, SERVICE_NAME, VIRTUAL_ADDRESS, Endpoint, Result
from overweave.agent.probe.dns import RESOLVER
from overweave.agent.probe.sender import Probe
from overweave.agent.probe.syn import CLOSED, OPEN

from .host_survey import MeshPort
from .measurements import MeasurementOutcome, describe_failure, measure_tcp_reach
from .name_measurements import describe_unresolved, query_name_servers
from .planned import PlannedMeasurement, start_result_from

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from .measurements import Measurement

MAX_MESH_TASKS = 10


def plan_service_calls(
    local_endpoints: Iterable[Endpoint], known: Iterable[Endpoint]
) -> Iterator[PlannedMeasurement]:
    """Plan a DNS lookup and a SYN probe from a local container to each Swarm service that has an active task
    among the ``known`` endpoints."""

    def rank_endpoint(endpoint: Endpoint) -> tuple[bool, bool, str]:
        """Return a sort key that is highest for the endpoints best suited for probing: those that have not
        just started, and among them those that are not Swarm tasks."""
        return not endpoint.young, not endpoint.service, endpoint.id

    callers = {candidate.network_id: candidate for candidate in sorted(local_endpoints, key=rank_endpoint)}
    tasks = {
        (candidate.network_id, candidate.service): candidate
        for candidate in sorted(known, key=rank_endpoint)
        if candidate.service and candidate.name
    }
    for (network, service), task in tasks.items():
        if caller := callers.get(network):
            subject = start_result_from(SERVICE_NAME, caller)._replace(
                network=task.network, target_host=task.host, target=service, target_id=f"{task.id} service"
            )
            yield PlannedMeasurement(subject, _measure_service_call(caller, task), caller.young or task.young)


def _measure_service_call(caller: Endpoint, task: Endpoint) -> Measurement:
    """Measure whether a service's name resolves, and whether its virtual address answers when its task
    does."""
    name = f"{task.service}.{task.network}"
    resolver, answer = yield from query_name_servers(caller.namespace, RESOLVER[:1], name)
    if not answer.addresses:
        return MeasurementOutcome(SERVICE_NAME, describe_unresolved(name, resolver, answer))
    # With `--endpoint-mode dnsrr` the name gives the tasks, which the probes of peers cover.
    if task.address in answer.addresses or answer.addresses[1:] or not task.ports:
        return MeasurementOutcome(SERVICE_NAME)
    outcome = yield from measure_tcp_reach(
        VIRTUAL_ADDRESS, caller.namespace, answer.addresses[0], task.ports, listens=True
    )
    if not outcome.problem:
        return outcome
    direct = yield from measure_tcp_reach("", caller.namespace, task.address, task.ports, listens=True)
    problem = f"{outcome.problem}, the virtual address, though its task at {task.address} answers"
    return (
        MeasurementOutcome(SERVICE_NAME)
        if direct.problem
        else MeasurementOutcome(VIRTUAL_ADDRESS, problem, outcome.probe)
    )


def plan_mesh_calls(host: str, address: str, ports: Iterable[MeshPort]) -> Iterator[PlannedMeasurement]:
    """Plan a SYN probe of each port of Swarm's routing mesh, at the host's own ``address``."""
    for port in ports:
        # A failure has to last with the same tasks.
        identity = f"{port.number} {crc32(repr(port.tasks).encode())}"
        subject = Result(
            MESH_PORT, source_host=host, target_host=host, target=port.service, target_id=identity
        )
        yield PlannedMeasurement(subject, _measure_mesh_port(address, port), young=False)


def _measure_mesh_port(address: str, port: MeshPort) -> Measurement:
    """Measure that a port of the routing mesh answers as its tasks do, and that the host's load balancer
    reaches the tasks."""
    probe = Probe(HOST_NAMESPACE, address, port.number, watch=(HOST_NAMESPACE,))
    direct = [Probe(INGRESS_NAMESPACE, task, port.number) for task in port.tasks[:MAX_MESH_TASKS]]
    answer, *task_answers = yield [probe, *direct]
    expected = {reply.kind for reply in task_answers}
    # An engine does not tell a worker the protocol. But tasks drop TCP on the ingress network unless it is
    # published, and the engine holds each published TCP port on the host.
    if not any(expected) and (answer.arrived or not port.is_held):
        return MeasurementOutcome("")
    for task_probe, task_answer in zip(direct, task_answers):
        if not task_answer.kind:
            return MeasurementOutcome(
                MESH_PORT, f"{describe_failure(task_probe, task_answer)}, a task on the ingress network"
            )
    if answer.arrived and answer.kind != CLOSED:
        return MeasurementOutcome(
            MESH_PORT, f"port {port.number} ends on the host, and does not enter the mesh", probe
        )
    if answer.kind not in {OPEN, *expected}:
        return MeasurementOutcome(
            MESH_PORT, f"{describe_failure(probe, answer)} on the mesh, though the tasks answer", probe
        )
    return MeasurementOutcome(MESH_PORT, "", probe)
