"""Chooses the services of a run that names only some. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from overweave.inventory.compose.placement import find_dependencies, list_owners


def find_named(model: Mapping[str, Any], words: Collection[str]) -> set[str]:
    """Return the project's services, active or not, that words such as SERVICE or PROJECT/SERVICE name."""
    names = {word.removeprefix(f"{model['name']}/") for word in words}
    return names & {*model["services"], *model["inactive"]}


def add_dependencies(model: Mapping[str, Any], named: Collection[str]) -> set[str]:
    """Return the services with those that they need, and those that would lose their namespace or volumes."""
    services, selected, pending = model["services"], set[str](), list(named)
    while pending:
        if (name := pending.pop()) in services and name not in selected:
            selected.add(name)
            pending += find_dependencies(services[name])
            pending += (other for other, body in services.items() if name in list_owners(body))
    return selected
