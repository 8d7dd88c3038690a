"""A service as a manager describes it: its networks, its ports and its tasks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.model import PROBE_LABEL
from overweave.core.printable import one_line
from overweave.core.protocols import EngineReader, Json
from overweave.remote.facts.parsing import ipv4, nested, objects, reading_answer, text, text_at, whole

from .contents import addresses_of

UNREADABLE = ("the swarm's services make no sense", "`docker service ls`")


@frozen
class Port:
    """``mesh``: all nodes publish it, else those with a task. ``published`` is 0 if each node chooses it."""

    protocol: str
    target: int
    published: int
    mesh: bool


@frozen
class Task:
    """``name`` is as in `docker service ps`. ``addresses`` are by the id of the network. ``ports`` are those
    that its node publishes for it alone. ``waits`` says why it does not run, "" if it does."""

    name: str
    node: str
    container: str = ""
    addresses: Mapping[str, str] = field(default_factory=dict)
    ports: tuple[Port, ...] = ()
    waits: str = ""


@frozen
class Service:
    """``networks`` has the names of its tasks' overlays by id, without the routing mesh's. ``virtual`` has
    its addresses by the same ids, and none with dnsrr. ``replicas`` is 0 for a global service or a job."""

    name: str
    networks: Mapping[str, str] = field(default_factory=dict)
    virtual: Mapping[str, str] = field(default_factory=dict)
    ports: tuple[Port, ...] = ()
    tasks: tuple[Task, ...] = ()
    replicas: int = 0

    @property
    def running(self) -> tuple[Task, ...]:
        return tuple(task for task in self.tasks if not task.waits)

    def on(self, network: str) -> dict[str, str]:
        """The names of the tasks that run on a network, by address."""
        return {task.addresses[network]: task.name for task in self.running if network in task.addresses}

    def name_on(self, network: str) -> str:
        """The name that resolves on this network, whichever others a client shares with the service."""
        return f"{self.name}.{self.networks[network]}"


def listing(engine: EngineReader) -> dict[str, str]:
    """The ids of the users' services by name. Raises `EngineError`."""
    with reading_answer(*UNREADABLE):
        return {
            text(raw["Spec"]["Name"]): text(raw["ID"])
            for raw in engine.services()
            if PROBE_LABEL not in (raw["Spec"].get("Labels") or {})
        }


def inspect(engine: EngineReader, id_: str) -> Service:
    """Raises `EngineError`, with status 404 if the service is gone."""
    raw, tasks = engine.service(id_), engine.tasks(id_)
    with reading_answer(*UNREADABLE):
        name, endpoint = text(raw["Spec"]["Name"]), raw.get("Endpoint") or {}
        networks = [its["Network"] for task in tasks for its in objects(task.get("NetworksAttachments"))]
        virtual = objects(endpoint.get("VirtualIPs"))
        return Service(
            name,
            networks={
                text(network["ID"]): text(network["Spec"]["Name"])
                for network in networks
                if nested(network, "DriverState", "Name") == "overlay" and not network["Spec"].get("Ingress")
            },
            virtual={text(its["NetworkID"]): _address(its["Addr"]) for its in virtual if its.get("Addr")},
            ports=_ports(endpoint),
            tasks=tuple(sorted((_task(name, task) for task in tasks), key=lambda task: task.name)),
            replicas=whole(nested(raw["Spec"], "Mode", "Replicated", "Replicas") or 0),
        )


def _task(service: str, raw: Json) -> Task:
    status, node = raw.get("Status") or {}, text_at(raw, "NodeID")
    state = status.get("State") or "new"
    return Task(
        name=f"{service}.{whole(raw.get('Slot') or 0) or node}",
        node=node,
        container=text_at(status, "ContainerStatus", "ContainerID"),
        addresses=addresses_of(raw),
        ports=_ports(status.get("PortStatus") or {}),
        waits="" if state == "running" else one_line(status.get("Err") or state, 200),
    )


def _ports(raw: Json) -> tuple[Port, ...]:
    ports = (
        Port(
            text(port.get("Protocol") or "tcp"),
            whole(port.get("TargetPort") or 0),
            whole(port.get("PublishedPort") or 0),
            mesh=port.get("PublishMode") != "host",
        )
        for port in objects(raw.get("Ports"))
    )
    # A node lists a port for IPv4, and again for IPv6.
    return tuple(dict.fromkeys(ports))


def _address(interface: Json) -> str:
    return ipv4(text(interface).partition("/")[0])
