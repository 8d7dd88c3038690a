"""Finds the services of a Compose project that must run on the same host."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from overweave.core.compose import ServiceGroup
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line

from .normalize import index_settings, is_true, require_list
from .storage import find_storage, get_volume_name, is_config_file

NAMESPACES = {"network_mode": "network", "pid": "process", "ipc": "IPC"}


class Dependency(NamedTuple):
    """An entry of `depends_on`. With ``restart``, the service restarts when the other is replaced."""

    condition: str = "service_started"
    restart: bool = False
    required: bool = True


def group_services(model: Mapping[str, Any], command: str) -> tuple[ServiceGroup, ...]:
    """Group the services that are tied to each other. ``command`` starts the services that follow it."""
    services = dict(sorted(model["services"].items()))
    members = {name: [name] for name in services}
    ties = [
        (names, reason)
        for names, reason in (*_list_ties(services), *_list_storage_ties(model))
        if names[-1] in services
    ]
    for (first, *others), _ in ties:
        for other in others:
            smaller, larger = sorted((members[first], members[other]), key=len)
            if smaller is not larger:
                larger += smaller
                members |= dict.fromkeys(smaller, larger)
    reasons = group_by_key((members[names[0]][0], to_safe_line(reason)) for names, reason in ties)
    needs: dict[str, list[str]] = {}
    for name, service in services.items():
        leaders = {members[other][0] for other in find_dependencies(service) if other in services}
        needs.setdefault(members[name][0], []).extend(sorted(leaders - {members[name][0]}))
    groups = (
        (tuple(sorted(map(to_safe_line, members[leader]))), reasons.get(leader, ()))
        for leader in _order_groups(needs)
    )
    return tuple(
        ServiceGroup(names, tuple(sorted({*why})), f"{command} {_quote_services(names)}")
        for names, why in groups
    )


def _quote_services(names: tuple[str, ...]) -> str:
    return shlex.join(("--", *names) if any(name.startswith("-") for name in names) else names)


def _order_groups(needs: Mapping[str, list[str]]) -> list[str]:
    """Put each group after those that it needs. Groups can need each other although no two services do, and
    these count as one."""
    merged = {name: [name] for name in needs}
    while True:
        leaders = {name: leader for leader, names in merged.items() for name in names}
        graph = {
            leader: sorted({leaders[other] for name in names for other in needs[name]} - {leader})
            for leader, names in merged.items()
        }
        try:
            return [name for leader in TopologicalSorter(graph).static_order() for name in merged[leader]]
        except CycleError as e:
            cycle = e.args[1][1:]
            merged[cycle[0]] = sorted(name for leader in cycle for name in merged.pop(leader))


def find_dependencies(service: Mapping[str, Any]) -> dict[str, Dependency]:
    """Return the services that Compose starts before this one."""
    found = {other: Dependency(restart=True) for other, _ in _split_entries(service, "links")}
    for other, written in (service.get("depends_on") or {}).items():
        entry = index_settings(written)
        found[other] = Dependency(
            str(entry.get("condition") or Dependency().condition),
            is_true(entry.get("restart")),
            is_true(entry.get("required", True)),
        )
    owners = list_owners(service)
    return found | {other: found.get(other, Dependency())._replace(restart=True) for other in owners}


def list_owners(service: Mapping[str, Any]) -> list[str]:
    """Return the services whose namespaces or volumes this one has."""
    modes = (str(service.get(key)).partition(":") for key in NAMESPACES)
    owners = [other for kind, _, other in modes if kind == "service"]
    return owners + [other for other, _ in _split_entries(service, "volumes_from") if other != "container"]


def _split_entries(service: Mapping[str, Any], key: str) -> list[tuple[str, str]]:
    """Split each entry of a list such as `links` into the service that it names, and the rest."""
    return [str(entry).partition(":")[::2] for entry in require_list(service.get(key), key)]


def _list_ties(services: Mapping[str, Any]) -> Iterator[tuple[list[str], str]]:
    """Yield each set of services that needs one host, with the reason."""
    containers = {str(service.get("container_name")): name for name, service in services.items()}
    for name, service in services.items():
        for key, noun in NAMESPACES.items():
            kind, _, other = str(service.get(key)).partition(":")
            other = containers.get(other, "") if kind == "container" else other
            if kind in ("service", "container"):
                yield [name, other], f"{name} uses the {noun} namespace of {other}"
        for other, alias in _split_entries(service, "links"):
            if alias not in ("", other):
                yield [name, other], f"{name} knows {other} by the link alias {alias}"
            elif service.get("network_mode") in ("bridge", "default"):
                yield [name, other], f"{name} links to {other} on Docker's default bridge"
        for other, rest in _split_entries(service, "volumes_from"):
            other = containers.get(rest.partition(":")[0], "") if other == "container" else other
            yield [name, other], f"{name} has the volumes of {other}"


def _list_storage_ties(model: Mapping[str, Any]) -> Iterator[tuple[list[str], str]]:
    """Yield each set of services of which one can write what the others see, with the reason."""
    mounts = group_by_key(
        ((storage[0], os.path.expanduser(storage[1])), (name, is_true(mount.get("read_only"))))
        for name, service in model["services"].items()
        for mount in (service.get("volumes") or {}).values()
        if (storage := find_storage(model, mount))
    )
    keys = {get_volume_name(model, key): key for key in sorted(model["volumes"])}
    for (kind, source), users in mounts.items():
        outer = [
            user for parent in PurePosixPath(source).parents for user in mounts.get((kind, str(parent)), ())
        ]
        names = sorted({name for name, _ in users + outer})
        is_written = not all(is_read_only for _, is_read_only in users + outer)
        if names[1:] and is_written and not (kind == "path" and is_config_file(source)):
            shared = (
                f"the volume {keys.get(source, source)}"
                if kind == "volume"
                else "a writable path of the host"
            )
            yield names, f"{', '.join(names[:-1])} and {names[-1]} share {shared}"
