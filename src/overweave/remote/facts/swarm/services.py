"""A service as a manager describes it: its networks, its ports and its tasks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.agent.model.labels import PROBE_LABEL
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import EngineReader, Json
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    normalize_ipv4,
    require_list,
    require_text,
    require_uint,
    translate_parse_errors,
)

from .contents import parse_task_addresses

PARSE_ERROR_CONTEXT = ("the swarm's services make no sense", "`docker service ls`")


@frozen
class ServicePort:
    """A port that a swarm service publishes.

    - ``target``: the port inside the containers.
    - ``published``: the port on the nodes; 0 if each node chooses the number.
    - ``mesh``: whether all nodes publish it through the routing mesh. Otherwise only nodes with a task do.
    """

    protocol: str
    target: int
    published: int
    mesh: bool


@frozen
class ServiceTask:
    """One task of a swarm service.

    - ``name``: the task's name as in `docker service ps`.
    - ``addresses``: its address on each network, by network ID.
    - ``ports``: the ports that its node publishes for this task alone.
    - ``waits``: the reason why the task is not running; "" if it is running.
    """

    name: str
    node: str
    container: str = ""
    addresses: Mapping[str, str] = field(default_factory=dict)
    ports: tuple[ServicePort, ...] = ()
    waits: str = ""


@frozen
class SwarmService:
    """A swarm service with its networks, virtual addresses, ports and tasks.

    - ``networks``: the names of its tasks' overlays, by network ID, without the routing mesh's network.
    - ``virtual``: its virtual addresses, by the same IDs; empty with DNS round robin (dnsrr).
    - ``replicas``: the number of replicas; 0 for a global service or a job.
    """

    name: str
    networks: Mapping[str, str] = field(default_factory=dict)
    virtual: Mapping[str, str] = field(default_factory=dict)
    ports: tuple[ServicePort, ...] = ()
    tasks: tuple[ServiceTask, ...] = ()
    replicas: int = 0

    @property
    def running(self) -> tuple[ServiceTask, ...]:
        """The tasks that are running."""
        return tuple(task for task in self.tasks if not task.waits)

    def map_tasks_by_address(self, network: str) -> dict[str, str]:
        """Return the names of the tasks that run on a network, by address."""
        return {task.addresses[network]: task.name for task in self.running if network in task.addresses}

    def format_dns_name(self, network: str) -> str:
        """Return the service's DNS name ``<service>.<network name>`` for the network with the ID
        ``network``.

        The suffix selects that network even if a client shares several networks with the service.
        """
        return f"{self.name}.{self.networks[network]}"


def list_service_ids(engine: EngineReader) -> dict[str, str]:
    """Return the ids of the users' services by name. Raises `EngineError`."""
    with translate_parse_errors(*PARSE_ERROR_CONTEXT):
        return {
            require_text(raw["Spec"]["Name"]): require_text(raw["ID"])
            for raw in engine.services()
            if PROBE_LABEL not in (raw["Spec"].get("Labels") or {})
        }


def inspect_service(engine: EngineReader, service_id: str) -> SwarmService:
    """Fetch a service and its tasks from a manager. Raises `EngineError`, with status 404 if the service is
    gone."""
    raw, tasks = engine.service(service_id), engine.tasks(service_id)
    with translate_parse_errors(*PARSE_ERROR_CONTEXT):
        name, endpoint = require_text(raw["Spec"]["Name"]), raw.get("Endpoint") or {}
        networks = [
            entry["Network"] for task in tasks for entry in require_list(task.get("NetworksAttachments"))
        ]
        virtual_ips = require_list(endpoint.get("VirtualIPs"))
        return SwarmService(
            name,
            networks={
                require_text(network["ID"]): require_text(network["Spec"]["Name"])
                for network in networks
                if get_nested(network, "DriverState", "Name") == "overlay"
                and not network["Spec"].get("Ingress")
            },
            virtual={
                require_text(entry["NetworkID"]): _extract_ipv4_address(entry["Addr"])
                for entry in virtual_ips
                if entry.get("Addr")
            },
            ports=_parse_ports(endpoint),
            tasks=tuple(sorted((_parse_task(name, task) for task in tasks), key=lambda task: task.name)),
            replicas=require_uint(get_nested(raw["Spec"], "Mode", "Replicated", "Replicas") or 0),
        )


def _parse_task(service: str, raw: Json) -> ServiceTask:
    status, node = raw.get("Status") or {}, get_text_at(raw, "NodeID")
    state = status.get("State") or "new"
    return ServiceTask(
        name=f"{service}.{require_uint(raw.get('Slot') or 0) or node}",
        node=node,
        container=get_text_at(status, "ContainerStatus", "ContainerID"),
        addresses=parse_task_addresses(raw),
        ports=_parse_ports(status.get("PortStatus") or {}),
        waits="" if state == "running" else to_safe_line(status.get("Err") or state, 200),
    )


def _parse_ports(raw: Json) -> tuple[ServicePort, ...]:
    ports = (
        ServicePort(
            require_text(port.get("Protocol") or "tcp"),
            require_uint(port.get("TargetPort") or 0),
            require_uint(port.get("PublishedPort") or 0),
            mesh=port.get("PublishMode") != "host",
        )
        for port in require_list(raw.get("Ports"))
    )
    # A node lists a port for IPv4, and again for IPv6.
    return tuple(dict.fromkeys(ports))


def _extract_ipv4_address(cidr: Json) -> str:
    return normalize_ipv4(require_text(cidr).partition("/")[0])
