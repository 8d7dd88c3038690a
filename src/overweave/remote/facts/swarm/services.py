"""A service as a manager describes it: its networks, its ports and its tasks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.model import PROBE_LABEL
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

    With ``mesh`` all nodes publish it through the routing mesh, otherwise only nodes with a task do.
    ``published`` is 0 if each node chooses the number.
    """

    protocol: str
    target: int
    published: int
    mesh: bool


@frozen
class ServiceTask:
    """One task of a swarm service.

    ``name`` is as in `docker service ps`. ``addresses`` are by the id of the network. ``ports`` are those
    that its node publishes for it alone. ``waits`` says why it does not run, "" if it does.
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

    ``networks`` has the names of its tasks' overlays by id, without the routing mesh's. ``virtual`` has
    its addresses by the same ids, and none with dnsrr. ``replicas`` is 0 for a global service or a job.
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
        """Return the DNS name that resolves on this network, whichever other networks a client shares with
        the service."""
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
