"""Plans and measures the ways to a swarm's services: their names, virtual addresses and the routing mesh.

Each host balances for its own containers, so one of them asks for all. As in `fab prove-services`, a call is
a SYN, which no application notices.
"""

from __future__ import annotations

from binascii import crc32
from typing import TYPE_CHECKING

from .dns import RESOLVER
from .host_survey import INGRESS_NAMESPACE, MeshPort
from .measurements import Outcome, arrives, describe_failure
from .name_measurements import describe_unresolved, look_up
from .namespaces import HOST
from .planned import Planned, subject_of
from .records import MESH_PORT, SERVICE_NAME, VIRTUAL_ADDRESS, Endpoint, Result
from .sender import Probe
from .syn_probe import CLOSED, OPEN

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from .measurements import Measurement

MAX_MESH_TASKS = 10


def plan_service_calls(own: Iterable[Endpoint], known: Iterable[Endpoint]) -> Iterator[Planned]:
    """Plan a call of each service that has an active task among the ``known`` endpoints."""

    def rank(endpoint: Endpoint) -> tuple[bool, bool, str]:
        return not endpoint.young, not endpoint.service, endpoint.id

    callers = {one.network_id: one for one in sorted(own, key=rank)}
    tasks = {
        (one.network_id, one.service): one for one in sorted(known, key=rank) if one.service and one.name
    }
    for (network, service), task in tasks.items():
        if caller := callers.get(network):
            subject = subject_of(SERVICE_NAME, caller)._replace(
                network=task.network, target_host=task.host, target=service, target_id=f"{task.id} service"
            )
            yield Planned(subject, _call_service(caller, task), caller.young or task.young)


def _call_service(caller: Endpoint, task: Endpoint) -> Measurement:
    name = f"{task.service}.{task.network}"
    resolver, answer = yield from look_up(caller.namespace, RESOLVER[:1], name)
    if not answer.addresses:
        return Outcome(SERVICE_NAME, describe_unresolved(name, resolver, answer))
    # With `--endpoint-mode dnsrr` the name gives the tasks, which the probes of peers cover.
    if task.address in answer.addresses or answer.addresses[1:] or not task.ports:
        return Outcome(SERVICE_NAME)
    outcome = yield from arrives(
        VIRTUAL_ADDRESS, caller.namespace, answer.addresses[0], task.ports, listens=True
    )
    if not outcome.problem:
        return outcome
    direct = yield from arrives("", caller.namespace, task.address, task.ports, listens=True)
    problem = f"{outcome.problem}, the virtual address, though its task at {task.address} answers"
    return Outcome(SERVICE_NAME) if direct.problem else Outcome(VIRTUAL_ADDRESS, problem, outcome.probe)


def plan_mesh_calls(host: str, address: str, ports: Iterable[MeshPort]) -> Iterator[Planned]:
    """Plan a call of each port of the routing mesh, at the host's own ``address``."""
    for port in ports:
        # A failure has to last with the same tasks.
        identity = f"{port.number} {crc32(repr(port.tasks).encode())}"
        subject = Result(
            MESH_PORT, source_host=host, target_host=host, target=port.service, target_id=identity
        )
        yield Planned(subject, _call_mesh_port(address, port), young=False)


def _call_mesh_port(address: str, port: MeshPort) -> Measurement:
    """The port must give an answer that a task gives, and the host's balancer must reach the tasks."""
    probe = Probe(HOST, address, port.number, watch=(HOST,))
    direct = [Probe(INGRESS_NAMESPACE, task, port.number) for task in port.tasks[:MAX_MESH_TASKS]]
    answer, *of_tasks = yield [probe, *direct]
    expected = {one.kind for one in of_tasks}
    # An engine does not tell a worker the protocol. But tasks drop TCP on the ingress network unless it is
    # published, and the engine holds each published TCP port on the host.
    if not any(expected) and (answer.arrived or not port.is_held):
        return Outcome("")
    for call, its in zip(direct, of_tasks):
        if not its.kind:
            return Outcome(MESH_PORT, f"{describe_failure(call, its)}, a task on the ingress network")
    if answer.arrived and answer.kind != CLOSED:
        return Outcome(MESH_PORT, f"port {port.number} ends on the host, and does not enter the mesh", probe)
    if answer.kind not in {OPEN, *expected}:
        return Outcome(
            MESH_PORT, f"{describe_failure(probe, answer)} on the mesh, though the tasks answer", probe
        )
    return Outcome(MESH_PORT, "", probe)
