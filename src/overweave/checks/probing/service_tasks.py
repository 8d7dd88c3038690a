"""The tasks of a service on the hosts: their containers, and the port to probe."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import call_ignoring_404
from overweave.fleet.session import Session
from overweave.remote.facts.docker import containers
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.remote.facts.swarm.services import ServiceTask, SwarmService

from .syn_probes import Netns

DISCARD_PORT = 9
"""The port to probe for a service that listens nowhere. A refusal by the task's kernel also proves both
directions."""
_LISTENING_SOCKETS_SCRIPT = 'grep -h " 0A " "/proc/$1/net/tcp" "/proc/$1/net/tcp6" | head -n 1000'


@frozen
class PlacedService:
    """A swarm service with the containers of its running tasks.

    - ``containers``: the containers, by task name. Those on nodes outside the fleet are left out.
    - ``listening``: the TCP ports that all of these containers have open.
    """

    service: SwarmService
    containers: Mapping[str, ContainerFact] = field(default_factory=dict)
    listening: frozenset[int] = frozenset()

    @property
    def port(self) -> int:
        """The TCP port to probe: the lowest one on which all tasks listen, preferably a published one."""
        published = {port.target for port in self.service.ports if port.protocol == "tcp"}
        return min(self.listening & published or self.listening, default=DISCARD_PORT)

    @property
    def tasks_by_netns(self) -> dict[Netns, str]:
        """The name of each task, keyed by its container's network namespace."""
        return {Netns(container.host, container.sandbox): task for task, container in self.containers.items()}

    def format_task_label(self, task: str) -> str:
        """Return a task's name, with its host if that is known."""
        return f"{task} on {self.containers[task].host}" if task in self.containers else task


def find_tasks(session: Session, service: SwarmService, hosts: Mapping[str, str]) -> PlacedService:
    """Find the containers of a service's running tasks, and the ports on which they listen.

    ``hosts`` maps node IDs to host names. Raises `EngineError` and `ConnectionProblem`.
    """

    def inspect_task_container(host: str, task: ServiceTask) -> ContainerFact | None:
        return call_ignoring_404(
            containers.inspect_container, session.hosts[host].engine, host, task.container
        )

    def inspect_node_tasks(node: str) -> list[tuple[str, ContainerFact, frozenset[int]]]:
        """Return the name, container and listening TCP ports of each of the service's running tasks on one
        Swarm node."""
        host = hosts[node]
        local_tasks = [
            (t, c)
            for t in service.running
            if t.node == node and (c := inspect_task_container(host, t)) and c.pid
        ]
        queries = [query_script(_LISTENING_SOCKETS_SCRIPT, str(c.pid)) for _, c in local_tasks]
        tables = session.hosts[host].ask(*queries) if local_tasks else ()
        return [
            (t.name, c, parse_listening_ports(r.stdout))
            for (t, c), r in zip(local_tasks, tables, strict=True)
        ]

    found = [task for item in session.each(hosts, inspect_node_tasks).all().values() for task in item]
    ports = frozenset.intersection(*(item for _, _, item in found)) if found else frozenset()
    return PlacedService(service, {name: item for name, item, _ in found}, ports)


def parse_listening_ports(table: str) -> frozenset[int]:
    """Return the ports in /proc/net/tcp and tcp6 that listen on all addresses."""
    return frozenset(int(p, 16) for p in re.findall(r": 0{8,32}:([0-9A-F]{4}) 0{8,32}:0000 0A ", table))
