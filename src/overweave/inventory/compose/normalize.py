"""Gives services and networks one form, whichever of Compose's short and long syntaxes a file uses, and
merges them as Compose does. Pure."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .text import INSTALL_HINT, ComposeError, Replacement, get_location, locate_text
from .variables import Variables, interpolate

NETWORK_KEYS = ("networks", "network_mode", "profiles", "extends", "provider")
"""The keys of a service that decide which networks exist."""
PLACEMENT_KEYS = ("volumes", "volumes_from", "links", "pid", "ipc", "depends_on")
"""The keys that only advice depends on. A variable that is not set stays in them as it is written."""


def interpolate_values(value: Any, variables: Variables, *, strict: bool = True) -> Any:
    """Interpolate the variables into all texts of a value."""
    if isinstance(value, Replacement):
        return Replacement(interpolate_values(value.value, variables, strict=strict))
    if isinstance(value, dict):
        return {key: interpolate_values(item, variables, strict=strict) for key, item in value.items()}
    if isinstance(value, list):
        return [interpolate_values(item, variables, strict=strict) for item in value]
    if not isinstance(value, str) or "$" not in value:
        return value
    where = get_location(value, "")
    try:
        return locate_text(interpolate(value, variables, where), where)
    except ComposeError:
        if strict:
            raise
        return value


def require_mapping(value: Any, what: str) -> dict[str, Any]:
    """Return a mapping, which is empty for None. ``what`` names the value in the error for anything else."""
    if value is not None and not isinstance(value, dict):
        raise ComposeError(f"{get_location(value, what)}: a mapping is needed here")
    return value or {}


def require_list(value: Any, what: str) -> list[Any]:
    """Return a list, which is empty for None. ``what`` names the value in the error for anything else."""
    if value is not None and not isinstance(value, list):
        raise ComposeError(f"{get_location(value, what)}: a list is needed here")
    return value or []


def normalize_service(service: dict[str, Any], folder: Path, what: str) -> dict[str, Any]:
    """Return a service whose ``networks``, ``depends_on`` and ``volumes`` are mappings."""

    def index_names(value: Any) -> dict[str, Any]:
        if isinstance(value, list):
            return {name if isinstance(name, str) else str(name): None for name in value}
        return require_mapping(value, what)

    def index_mounts(value: Any) -> dict[str, Any]:
        mounts = (_parse_mount(mount, folder, what) for mount in require_list(value, what))
        return {str(mount.get("target")): mount for mount in mounts}

    return _convert_keys(service, networks=index_names, depends_on=index_names, volumes=index_mounts)


def normalize_network(network: dict[str, Any], what: str) -> dict[str, Any]:
    """Return a network whose ``labels`` are a mapping."""

    def index_labels(value: Any) -> dict[str, Any]:
        if isinstance(value, list):
            return dict(str(label).partition("=")[::2] for label in value)
        return require_mapping(value, what)

    return _convert_keys(network, labels=index_labels)


def _convert_keys(mapping: dict[str, Any], **converters: Callable[[Any], Any]) -> dict[str, Any]:
    converted = dict(mapping)
    for key in converters.keys() & mapping.keys():
        value, convert = mapping[key], converters[key]
        converted[key] = (
            Replacement(convert(value.value)) if isinstance(value, Replacement) else convert(value)
        )
    return converted


def _parse_mount(mount: Any, folder: Path, what: str) -> dict[str, Any]:
    """Return an entry of a service's ``volumes`` in the long syntax, with an absolute path for a folder."""
    if isinstance(mount, str):
        source, target, *options = mount.split(":") if ":" in mount else ("", mount)
        kind = "bind" if source.startswith((".", "/", "~", "$")) else "volume"
        is_read_only = "ro" in ",".join(options).split(",")
        mount = {"type": kind, "source": source, "target": target, "read_only": is_read_only}
    parsed = {"source": "", "read_only": False} | require_mapping(mount, what)
    if parsed.get("type") == "bind":
        parsed["source"] = os.path.normpath(folder / os.path.expanduser(str(parsed["source"])))
    return parsed


def merge_values(base: Any, override: Any) -> Any:
    """Merge a later file's value into an earlier one: mappings by key, and lists by appending."""
    if isinstance(override, Replacement):
        return merge_values(None, override.value)
    if isinstance(override, dict):
        merged = dict(base) if isinstance(base, dict) else {}
        for key, value in override.items():
            if value == Replacement(None):
                merged.pop(key, None)
            else:
                merged[key] = merge_values(merged.get(key), value)
        return merged
    if isinstance(base, list) and isinstance(override, list) and base != override:
        if base and (pool := next((item for item in override if isinstance(item, dict)), None)):
            # Versions of Compose differ in how they merge these.
            raise ComposeError(
                f"{get_location(pool.get('subnet'), 'ipam')}: an earlier file has another `ipam: config:`",
                hint=f"write `config: !override`; or {INSTALL_HINT}",
            )
        return base + override
    return base if override is None else override
