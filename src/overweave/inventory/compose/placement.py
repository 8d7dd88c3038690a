"""Finds the services of a Compose project that must run on the same host. Pure."""

from __future__ import annotations

import contextlib
import re
import shlex
from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any

from overweave.core.compose import ServiceGroup
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line

from .normalize import require_list

NAMESPACES = {"network_mode": "network", "pid": "process", "ipc": "IPC"}
HOST_PATH = re.compile(r"/$|/(dev|etc|lib|proc|sys|usr)(/|$)|.*/docker\.sock$")
"""What every host has, and no service uses to hand data to another."""


def group_services(services: Mapping[str, Any], command: str) -> tuple[ServiceGroup, ...]:
    """Group the services that are tied to each other. ``command`` starts the services that follow it."""
    services = dict(sorted(services.items()))
    members = {name: [name] for name in services}
    ties = [(names, reason) for names, reason in _list_ties(services) if names[-1] in services]
    for (first, *others), _ in ties:
        for other in others:
            smaller, larger = sorted((members[first], members[other]), key=len)
            if smaller is not larger:
                larger += smaller
                members |= dict.fromkeys(smaller, larger)
    reasons = group_by_key((members[names[0]][0], to_safe_line(reason)) for names, reason in ties)
    needs: dict[str, list[str]] = {}
    for name, service in services.items():
        leaders = {members[other][0] for other in _list_dependencies(service) if other in services}
        needs.setdefault(members[name][0], []).extend(sorted(leaders - {members[name][0]}))
    order = list(needs)
    # Two groups can depend on each other although no two services do.
    with contextlib.suppress(CycleError):
        order = list(TopologicalSorter(needs).static_order())
    groups = (
        (tuple(sorted(map(to_safe_line, members[leader]))), reasons.get(leader, ())) for leader in order
    )
    return tuple(
        ServiceGroup(names, tuple(sorted({*why})), f"{command} {shlex.join(names)}") for names, why in groups
    )


def _list_dependencies(service: Mapping[str, Any]) -> list[str]:
    return [*(service.get("depends_on") or ()), *(target for target, _ in _split_entries(service, "links"))]


def _split_entries(service: Mapping[str, Any], key: str) -> list[tuple[str, str]]:
    """Split each entry of a list such as `links` into the service that it names, and the rest."""
    return [str(entry).partition(":")[::2] for entry in require_list(service.get(key), key)]


def _list_ties(services: Mapping[str, Any]) -> Iterator[tuple[list[str], str]]:
    """Yield each set of services that needs one host, with the reason."""
    for name, service in services.items():
        for key, noun in NAMESPACES.items():
            kind, _, other = str(service.get(key)).partition(":")
            if kind == "service":
                yield [name, other], f"{name} uses the {noun} namespace of {other}"
        for other, alias in _split_entries(service, "links"):
            if alias not in ("", other):
                yield [name, other], f"{name} knows {other} by the link alias {alias}"
        for other, _ in _split_entries(service, "volumes_from"):
            yield [name, other], f"{name} has the volumes of {other}"
    mounts = group_by_key(
        ((mount["type"], str(mount["source"])), (name, str(mount.get("read_only")).lower() == "true"))
        for name, service in services.items()
        for mount in (service.get("volumes") or {}).values()
        if mount.get("type") in ("volume", "bind") and mount.get("source")
    )
    for (kind, source), users in mounts.items():
        names = list(dict.fromkeys(name for name, _ in users))
        if names[1:] and not HOST_PATH.match(source) and not all(is_read_only for _, is_read_only in users):
            shared = f"the volume {source}" if kind == "volume" else "a writable path of the host"
            yield names, f"{', '.join(names[:-1])} and {names[-1]} share {shared}"
