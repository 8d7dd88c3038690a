"""Finds sidecars (`--network container:X`) that have lost the namespace of the container they joined."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.core.command import query_script
from overweave.core.protocols import Json, Reader, call_ignoring_404
from overweave.remote.facts.base.parsing import get_nested, require_uint

from .containers import get_sandbox_owner, pick_primary_name

NAMESPACES_DIFFER_SCRIPT = (
    'a=$(readlink "/proc/$1/ns/net") && b=$(readlink "/proc/$2/ns/net") && [ "$a" != "$b" ]'
)


def find_stranded_sidecars(reader: Reader, containers: Iterable[Json]) -> dict[str, str]:
    """Return the names of such sidecars, each with the name of the joined container; "" if that is gone.

    ``containers`` is the engine's list. A joined container that is stopped has no namespace to compare.
    """
    queries = {}
    for listed in containers:
        if listed.get("State") == "running" and (reference := get_sandbox_owner(listed)):
            sidecar = call_ignoring_404(reader.engine.container, listed["Id"])
            owner = call_ignoring_404(reader.engine.container, reference)
            names = (
                pick_primary_name(listed.get("Names")),
                pick_primary_name([owner["Name"]]) if owner else "",
            )
            # Only the host's own namespace outlives a container.
            queries[names] = query_script(
                NAMESPACES_DIFFER_SCRIPT, _get_pid(sidecar), _get_pid(owner) if owner else "1"
            )
    results = reader.ask(*queries.values()) if queries else ()
    return dict(names for names, result in zip(queries, results, strict=True) if result.ok)


def _get_pid(container: Json) -> str:
    return str(require_uint(get_nested(container or {}, "State", "Pid") or 0))
