"""Finds the network namespaces that take detours, by the programs that run in them and by the user's word."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.detours import BYSTANDERS, has_interpreter, recognize_proxy
from overweave.agent.model.programs import PROXY_PROCESSES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from overweave.agent.model.placement import Placement


class Tenant(NamedTuple):
    """A running container in a network namespace. One of no service has "" for its project."""

    project: str
    service: str
    pid: int


class Process(NamedTuple):
    pid: int
    parent: int
    name: str


def describe_tenant(entry: Any, pid: int) -> Tenant:
    labels = entry.get("Labels") or {}
    return Tenant(labels.get(PROJECT_LABEL, ""), labels.get(SERVICE_LABEL, ""), pid)


def group_by_namespace(entries: Sequence[Any]) -> dict[str, list[Any]]:
    """Return the engine's entries of some containers by the ID of the one whose network namespace they
    have."""
    named = {name.lstrip("/"): entry for entry in entries for name in (entry["Id"], *entry["Names"])}
    groups: dict[str, list[Any]] = {}
    for entry in entries:
        owner = entry
        # A container may join one that has joined another.
        for _ in entries:
            kind, _, key = (owner.get("HostConfig") or {}).get("NetworkMode", "").partition(":")
            if kind != "container" or key not in named:
                break
            owner = named[key]
        groups.setdefault(owner["Id"], []).append(entry)
    return groups


class ClientJudge:
    """Judges namespaces by their tenants, at one moment. ``find_placement`` gives that of a project; None if
    the host has no record of it."""

    def __init__(self, find_placement: Callable[[str], Placement | None]) -> None:
        self._find_placement = find_placement
        self._children: dict[int, list[Process]] | None = None

    def takes_detours(self, tenants: Sequence[Tenant]) -> bool:
        placed = [(t.service, own) for t in tenants if t.project and (own := self._find_placement(t.project))]
        if any(service in placement["detour_exceptions"] for service, placement in placed):
            return False
        is_listed = any(service in placement["detour_clients"] for service, placement in placed)
        return is_listed or bool(self.find_proxy(tenants))

    def find_proxy(self, tenants: Iterable[Tenant]) -> str:
        """Return the name of the proxy, if the tenants run nothing else; else "". Health checks and what
        `docker exec` runs don't descend from a container's first process, and so don't count."""
        first = [_read_process(tenant.pid) for tenant in tenants]
        pending = [process for process in first if process]
        if len(pending) < len(first):
            return ""
        found: dict[int, str] = {}
        while pending:
            pid, parent, name = pending.pop()
            is_proxy = name in PROXY_PROCESSES
            # A worker has the libraries of its master.
            is_master = is_proxy and found.get(parent) != name
            is_known = is_proxy or BYSTANDERS.fullmatch(name)
            if not is_known or (is_master and _may_run_application(pid, name)):
                return ""
            found[pid] = name
            pending += self._list_children(pid)
        return recognize_proxy(found.values())

    def _list_children(self, pid: int) -> list[Process]:
        if self._children is None:
            self._children = {}
            for name in os.listdir("/proc"):
                if name.isdigit() and (process := _read_process(int(name))):
                    self._children.setdefault(process.parent, []).append(process)
        return self._children.get(pid, [])


def _read_process(pid: int) -> Process | None:
    """Return a process; None if it has ended."""
    try:
        with open(f"/proc/{pid}/stat", "rb", 0) as file:
            name, _, rest = file.read(512).partition(b"(")[2].rpartition(b") ")
        state, parent = rest.split()[:2]
    except (OSError, ValueError):
        return None
    return None if state == b"Z" else Process(pid, int(parent), name.decode(errors="replace"))


def _may_run_application(pid: int, program: str) -> bool:
    try:
        with open(f"/proc/{pid}/maps", "rb") as file:
            return has_interpreter(program, file.read())
    except OSError:
        return True
