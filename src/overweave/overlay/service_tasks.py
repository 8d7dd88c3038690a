"""The tasks of a service on the hosts: their containers, and the port to probe."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import unless_gone
from overweave.remote.facts import containers
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.swarm.services import Service, Task

from .session import Session
from .syn_probes import Netns

DISCARD = 9
"""For a service that listens nowhere. A refusal by the task's kernel also proves both directions."""
_LISTENING = 'grep -h " 0A " "/proc/$1/net/tcp" "/proc/$1/net/tcp6" | head -n 1000'


@frozen
class Placed:
    """``containers`` are by the name of the task, without those on nodes outside the fleet. ``listening`` are
    the TCP ports that all of them have open."""

    service: Service
    containers: Mapping[str, ContainerFact] = field(default_factory=dict)
    listening: frozenset[int] = frozenset()

    @property
    def port(self) -> int:
        published = {port.target for port in self.service.ports if port.protocol == "tcp"}
        return min(self.listening & published or self.listening, default=DISCARD)

    @property
    def spots(self) -> dict[Netns, str]:
        return {Netns(its.host, its.sandbox): task for task, its in self.containers.items()}

    def label(self, task: str) -> str:
        return f"{task} on {self.containers[task].host}" if task in self.containers else task


def find_tasks(session: Session, service: Service, hosts: Mapping[str, str]) -> Placed:
    """``hosts`` are by the id of their node. Raises `EngineError` and `ConnectionProblem`."""

    def container(host: str, task: Task) -> ContainerFact | None:
        return unless_gone(containers.inspect, session.hosts[host].engine, host, task.container)

    def inspect(node: str) -> list[tuple[str, ContainerFact, frozenset[int]]]:
        host = hosts[node]
        here = [(t, c) for t in service.running if t.node == node and (c := container(host, t)) and c.pid]
        queries = [query_script(_LISTENING, str(c.pid)) for _, c in here]
        tables = session.hosts[host].ask(*queries) if here else ()
        return [(t.name, c, parse_listening(r.stdout)) for (t, c), r in zip(here, tables, strict=True)]

    found = [task for its in session.each(hosts, inspect).all().values() for task in its]
    ports = frozenset.intersection(*(its for _, _, its in found)) if found else frozenset()
    return Placed(service, {name: its for name, its, _ in found}, ports)


def parse_listening(table: str) -> frozenset[int]:
    """The ports in /proc/net/tcp and tcp6 that are open at all addresses."""
    return frozenset(int(p, 16) for p in re.findall(r": 0{8,32}:([0-9A-F]{4}) 0{8,32}:0000 0A ", table))
