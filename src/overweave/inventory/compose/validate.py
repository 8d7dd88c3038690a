"""Refuses the mistakes for which Compose refuses a project. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any

from .keys import NETWORK, SERVICE, TOP, is_mistaken_key, list_unknown_keys, suggest_key
from .placement import find_dependencies
from .text import ComposeError, get_location


def validate_project(model: Mapping[str, Any], documents: Iterable[Mapping[str, Any]]) -> None:
    """Raise `ComposeError` for a mistaken key, a name that nothing defines, or a cycle of dependencies."""
    for document in documents:
        _refuse_mistaken_keys(document, TOP)
    services = model["services"]
    dependencies = {name: find_dependencies(service) for name, service in services.items()}
    for service in services.values():
        for definition in service["definitions"]:
            _refuse_mistaken_keys(definition.body, SERVICE)
        for key in service.get("networks") or ():
            _refuse_mistaken_keys(model["networks"].get(key) or (), NETWORK, f"network {key}: ")
    validate_references(model)
    try:
        TopologicalSorter(dependencies).prepare()
    except CycleError as e:
        cycle = e.args[1]
        raise ComposeError(
            f"{get_location(cycle[0], 'depends_on')}: services depend on each other: {' -> '.join(cycle)}"
        ) from None


def validate_references(model: Mapping[str, Any]) -> None:
    """Raise `ComposeError` for a service without an image, or with a name that nothing defines."""
    for name, service in model["services"].items():
        subject = f"{get_location(name, '')}: service {name}"
        if not any(map(service.get, ("image", "build", "provider"))):
            hint = "if the file overrides another one, name both in one option: --compose BASE:OVERRIDE"
            raise ComposeError(f"{subject} has neither `image:` nor `build:`", hint=hint)
        mounts = (service.get("volumes") or {}).values()
        used = {
            "services": [
                other for other, dependency in find_dependencies(service).items() if dependency.required
            ],
            "volumes": [str(mount["source"] or "") for mount in mounts if mount.get("type") == "volume"],
            **{section: service.get(section) or () for section in ("secrets", "configs")},
        }
        for section, keys in used.items():
            for key in (key for key in keys if key and "$" not in key and key not in model[section]):
                is_inactive = section == "services" and key in model["inactive"]
                problem = "its profile is not active" if is_inactive else f"`{section}:` does not define it"
                raise ComposeError(f"{subject} needs {key}, and {problem}")


def _refuse_mistaken_keys(keys: Iterable[str], path: str, subject: str = "") -> None:
    for key in filter(is_mistaken_key, list_unknown_keys(keys, path)):
        hint = suggest_key(key, path) or "it belongs elsewhere: check its indent"
        raise ComposeError(f"{get_location(key, '')}: {subject}the key `{key}` is unknown", hint=hint)
