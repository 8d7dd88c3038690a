"""Gives services and networks one form, whichever of Compose's short and long syntaxes a file uses, and
merges them as Compose does. Pure."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from overweave.inventory.expansion import weigh_text

from .text import (
    ComposeError,
    LimitExceeded,
    ProjectBudget,
    Replacement,
    UnresolvedText,
    get_location,
    locate_text,
)
from .variables import Variables, interpolate

NETWORK_KEYS = ("networks", "network_mode", "profiles", "extends", "provider")
"""The keys of a service that decide which networks exist."""
PLACEMENT_KEYS = ("volumes", "volumes_from", "links", "pid", "ipc", "depends_on", "container_name")
"""The keys that tie services to each other. A variable that is not set stays in them as it is written."""
SHIPPING_KEYS = (
    "image",
    "build",
    "platform",
    "pull_policy",
    "scale",
    "env_file",
    "label_file",
    "secrets",
    "configs",
    "security_opt",
    "pre_start",
    "ports",
    "devices",
    *("deploy", "healthcheck", "pre_stop", "mac_address", "gpus", "tmpfs", "triggers", "hostname"),
)
"""The keys that decide which images, files, ports and names a service needs, how it is updated, and when a
job runs."""
RELATIVE_MARK = "/./"
"""Precedes the value of $PWD, so that a path which begins with it still counts as relative."""
NO_PLACE = "the project"
REMOTE_PATH = re.compile(r"[a-z][a-z0-9+-]*://|git@|service:")


def interpolate_values(
    value: Any, variables: Variables, budget: ProjectBudget | None = None, *, strict: bool = True
) -> Any:
    """Interpolate the variables into all texts of a value. All that comes of it counts against the budget."""
    budget = budget or ProjectBudget()
    if isinstance(value, Replacement):
        return Replacement(interpolate_values(value.value, variables, budget, strict=strict))
    if isinstance(value, dict):
        budget.spend_at(get_location(next(iter(value), None), NO_PLACE), 1 + sum(map(weigh_text, value)))
        return {
            key: interpolate_values(item, variables, budget, strict=strict) for key, item in value.items()
        }
    where = get_location(value, NO_PLACE)
    budget.spend_at(where, 1 + weigh_text(value) if isinstance(value, str) else 1)
    if isinstance(value, list):
        return [interpolate_values(item, variables, budget, strict=strict) for item in value]
    if not isinstance(value, str) or "$" not in value:
        return value
    try:
        return locate_text(interpolate(value, variables, where, budget), where)
    except ComposeError as e:
        if strict or isinstance(e, LimitExceeded):
            raise
        unresolved = UnresolvedText(value)
        unresolved.where, unresolved.error = where, e
        return unresolved


def require_resolved(value: Any) -> None:
    """Raise the error of the first text in a value whose variables could not be replaced."""
    if isinstance(value, UnresolvedText):
        raise value.error
    for item in (
        (*value, *value.values()) if isinstance(value, dict) else value if isinstance(value, list) else ()
    ):
        require_resolved(item)


def resolve_path(written: object, folder: Path) -> Path | str:
    """Return a relative path as a `Path` on this machine, and a host's own path or a URL as a text."""
    text = str(written)
    if REMOTE_PATH.match(text):
        return text
    if text.startswith(("/", "~")) and not text.startswith(RELATIVE_MARK):
        return os.path.normpath(text).replace("//", "/")
    return Path(os.path.normpath(folder / text))


def is_true(value: object) -> bool:
    return str(value).lower() in ("true", "yes", "y", "on")


def index_settings(value: Any) -> dict[str, Any]:
    """Return settings such as ``environment`` as a mapping. A name without a value has None."""
    if isinstance(value, list):
        entries = (str(entry).partition("=") for entry in value)
        return {name: text if equals else None for name, equals, text in entries}
    return (
        index_settings(value.value)
        if isinstance(value, Replacement)
        else value
        if isinstance(value, dict)
        else {}
    )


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
    """Return a service whose lists are mappings, and whose paths are resolved."""

    def index_names(value: Any) -> dict[str, Any]:
        if isinstance(value, list):
            return {name if isinstance(name, str) else str(name): None for name in value}
        return require_mapping(value, what)

    def index_mounts(value: Any) -> dict[str, Any]:
        mounts = (_parse_mount(mount, folder, what) for mount in require_list(value, what))
        return {str(mount.get("target")): mount for mount in mounts}

    def index_files(value: Any) -> dict[Path | str, Any]:
        entries = [value] if isinstance(value, str) else require_list(value, what)
        settings = (entry if isinstance(entry, dict) else {"path": entry} for entry in entries)
        return {resolve_path(entry.get("path"), folder): entry for entry in settings}

    def index_sources(value: Any) -> dict[str, None]:
        return dict.fromkeys(
            str(entry.get("source") if isinstance(entry, dict) else entry)
            for entry in require_list(value, what)
        )

    def normalize_build(value: Any) -> dict[str, Any]:
        build = {"context": value} if isinstance(value, str) else require_mapping(value, what)
        converted = _convert_keys(
            build,
            context=lambda path: resolve_path(path or ".", folder),
            args=index_settings,
            secrets=index_sources,
            ssh=index_settings,
            additional_contexts=lambda paths: {
                name: resolve_path(path, folder) for name, path in index_settings(paths).items()
            },
        )
        return {} if value is None else converted | {"folder": folder}

    return _convert_keys(
        service,
        networks=index_names,
        depends_on=index_names,
        volumes=index_mounts,
        env_file=index_files,
        label_file=index_files,
        secrets=index_sources,
        configs=index_sources,
        build=normalize_build,
    )


def normalize_resource(resource: dict[str, Any], folder: Path, what: str) -> dict[str, Any]:
    """Return a network, volume, secret or config whose ``labels`` are a mapping, and whose path is
    resolved."""

    def index_labels(value: Any) -> dict[str, Any]:
        if isinstance(value, list):
            pairs = ((label, *str(label).partition("=")[::2]) for label in value)
            return {key: label if isinstance(label, UnresolvedText) else text for label, key, text in pairs}
        return require_mapping(value, what)

    def resolve_device(options: Any) -> Any:
        device = str(index_settings(options).get("device") or "")
        is_relative = device.startswith((RELATIVE_MARK, ".")) and "bind" in str(options.get("o"))
        return options | {"device": resolve_path(device, folder)} if is_relative else options

    return _convert_keys(
        resource,
        labels=index_labels,
        file=lambda path: path and resolve_path(path, folder),
        driver_opts=resolve_device,
    )


def _convert_keys(mapping: dict[str, Any], **converters: Callable[[Any], Any]) -> dict[str, Any]:
    converted = dict(mapping)
    for key in converters.keys() & mapping.keys():
        value, convert = mapping[key], converters[key]
        converted[key] = (
            Replacement(convert(value.value)) if isinstance(value, Replacement) else convert(value)
        )
    return converted


def _parse_mount(mount: Any, folder: Path, what: str) -> dict[str, Any]:
    """Return an entry of a service's ``volumes`` in the long syntax."""
    if isinstance(mount, str):
        source, target, *options = mount.split(":") if ":" in mount else ("", mount)
        kind = "bind" if source.startswith((".", "/", "~", "$")) else "volume"
        is_read_only = "ro" in ",".join(options).split(",")
        mount = {
            "type": kind,
            "source": source,
            "target": target,
            "read_only": is_read_only,
            "options": options,
        }
    parsed = {"source": "", "read_only": False} | require_mapping(mount, what)
    if parsed.get("type") == "bind":
        parsed["source"] = resolve_path(parsed["source"], folder)
    return parsed


def _is_address_pool(item: object) -> bool:
    return isinstance(item, dict) and bool(item.keys() & {"subnet", "ip_range", "gateway", "aux_addresses"})


def _merge_pools(base: list[dict[str, Any]], override: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the later `ipam: config:`. A subnet that the earlier one has, too, keeps its settings."""
    earlier = {str(pool.get("subnet")): pool for pool in base}
    later = [str(pool.get("subnet")) for pool in override]
    if {":" in subnet for subnet in earlier} - {":" in subnet for subnet in later}:
        # Versions of Compose differ in whether the subnet of the other IP version stays.
        raise ComposeError(
            f"{get_location(override[0].get('subnet'), 'ipam')}: an earlier file has another `ipam: config:`",
            hint="write `config: !override`, with all subnets",
        )
    return [merge_values(earlier.get(subnet), pool) for subnet, pool in zip(later, override, strict=True)]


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
        if base and override and all(map(_is_address_pool, (*base, *override))):
            return _merge_pools(base, override)
        return base + override
    return base if override is None else override
