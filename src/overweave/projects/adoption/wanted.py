"""Says what the user's files would make of a container, for a comparison.

Only Compose knows what it makes of a value or a command: `0022` becomes 18, and a command ends before `&&`.
But the comparison comes before any change, so a host may be yet to get Compose. `guess_program` is for that.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.mount_paths import locate_mount
from overweave.agent.model.shapes import Attachment, Mount, Shape, format_port, shorten_image_name
from overweave.inventory.compose.normalize import index_settings, is_true, merge_values
from overweave.inventory.compose.ports import split_port_entry
from overweave.inventory.compose.text import Replacement
from overweave.inventory.compose.variables import Variables, read_raw_variables, read_service_variables
from overweave.projects.reading.model import Service

from .definitions import Adoptee

MAPPINGS = ("environment", "labels")
LATEST_ONLY = ("command", "entrypoint", "restart")


def describe_wanted(adoptee: Adoptee, service: Service, real: Shape, program: Shape) -> Shape:
    """Return a service's shape. ``real`` is that of its container, and ``program`` has its commands,
    variables and labels."""
    body = _merge_definitions(service)
    shape = Shape(
        image=shorten_image_name(service.image),
        entrypoint=program["entrypoint"],
        command=program["command"],
        variables=program["variables"],
        ports=[port for entry in service.body.get("ports") or () for port in _expand_ports(entry)],
        mounts=dict(_list_mounts(adoptee, service, real["mounts"])),
        borrows_mounts=service.borrows_volumes,
    )
    if "labels" in program:
        shape["labels"] = program["labels"]
    if not index_settings(service.body.get("deploy")).get("restart_policy"):
        shape["restart"] = str(body.get("restart") or "no")
    if service.networks:
        shape["networks"] = dict.fromkeys(service.networks, Attachment(aliases=[], address="", mac=""))
    return shape


def guess_program(service: Service, variables: Variables, copies: Mapping[str, Path]) -> Shape:
    """Return a service's commands, variables and labels as they are written. ``copies`` has the env files of
    its host. Raises `ComposeError`."""
    body = _merge_definitions(service)
    shape = Shape(
        entrypoint=_split_command(body.get("entrypoint")),
        command=_split_command(body.get("command")),
        variables=_resolve_environment(service, body, variables, copies),
    )
    if not service.body.get("label_file"):
        shape["labels"] = {name: str(value or "") for name, value in body.get("labels", {}).items()}
    return shape


def _merge_definitions(service: Service) -> dict[str, Any]:
    """Return the keys that the reader leaves to Compose, as all files together set them."""
    merged: dict[str, Any] = {}
    for definition in service.body["definitions"]:
        own: dict[str, object] = {}
        for key in definition.body.keys() & {*MAPPINGS, *LATEST_ONLY}:
            value = definition.body[key]
            if key in LATEST_ONLY:
                own[key] = value if isinstance(value, Replacement) else Replacement(value)
            else:
                own[key] = (
                    Replacement(index_settings(value))
                    if isinstance(value, Replacement)
                    else index_settings(value)
                )
        merged = merge_values(merged, own)
    return merged


def _split_command(written: object) -> list[str] | None:
    if isinstance(written, list):
        return [*map(str, written)]
    try:
        return None if written is None else shlex.split(str(written))
    except ValueError:
        return [str(written)]  # Compose judges what is malformed.


def _resolve_environment(
    service: Service, body: Mapping[str, Any], variables: Variables, copies: Mapping[str, Path]
) -> dict[str, str]:
    values: dict[str, object] = {}
    for path, entry in (service.body.get("env_file") or {}).items():
        local = path if isinstance(path, Path) else copies.get(path)
        if local and local.exists():
            is_raw = entry.get("format") == "raw"
            values |= read_raw_variables(local) if is_raw else read_service_variables(local, variables)
    values |= body.get("environment", {})
    passed = {name: variables.get(name) if value is None else value for name, value in values.items()}
    return {name: str(value) for name, value in passed.items() if isinstance(value, str | int | float)}


def _expand_ports(entry: object) -> Iterator[str]:
    address, published, target, protocol = split_port_entry(entry)
    targets, outside = _expand_range(target), _expand_range(published)
    # For a single target, Docker takes any free port of a range.
    for index, number in enumerate(targets):
        own = outside[index] if targets[1:] and len(outside) == len(targets) else published
        yield format_port(address, own, f"{number}/{protocol}")


def _expand_range(text: str) -> list[str]:
    first, _, last = text.partition("-")
    is_range = all(word.isdecimal() and len(word) <= len("65535") for word in (first, last))
    return [*map(str, range(int(first), int(last) + 1))] if is_range else [text]


def _list_mounts(
    adoptee: Adoptee, service: Service, present: Mapping[str, Mount]
) -> Iterator[tuple[str, Mount]]:
    """Yield the mounts. Where the same place or content only gets another path, that is no difference."""
    for target, path in service.attachment_targets.items():
        if target in present or path:
            yield target, present.get(target) or Mount(source=path, is_writable=False)
    for target, mount in service.mounts.items():
        if mount.written.get("type") not in ("bind", "volume"):
            continue
        found = present.get(target.rstrip("/") or "/")
        source = locate_mount(adoptee.state.record, mount.path) if mount.path else parse_key(mount.key).volume
        is_bound_volume = mount.written["type"] == "volume"
        if (
            found
            and mount.path
            and (is_bound_volume or adoptee.relate_source(found["source"], target) == mount.path)
        ):
            source = found["source"]
        yield (
            target.rstrip("/") or "/",
            Mount(source=source, is_writable=not is_true(mount.written["read_only"])),
        )
