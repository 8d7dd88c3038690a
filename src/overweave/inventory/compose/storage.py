"""Says where a service's mounts keep data that is bound to one host."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Container, Mapping
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from overweave.agent.model.data_keys import SYSTEM_PATH
from overweave.agent.model.shipping import DATA_SUFFIXES
from overweave.agent.model.volumes import LOCAL

from .normalize import RELATIVE_MARK, index_settings, is_true
from .text import UnresolvedText

NETWORK_TYPES = ("nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs")


class NamedVolume(NamedTuple):
    """A volume that Compose creates. `WantedVolume` explains the fields."""

    name: str
    driver: str
    options: Mapping[str, str | None]


def get_volume_name(model: Mapping[str, Any], key: str) -> str:
    """Return the name that a volume of the project has in Docker."""
    volume = model["volumes"].get(key) or {}
    default = key if _is_external(volume) else f"{model['name']}_{key}"
    return str(volume.get("name") or index_settings(volume.get("external")).get("name") or default)


def _is_external(volume: Mapping[str, Any]) -> bool:
    return isinstance(volume.get("external"), dict) or is_true(volume.get("external"))


def _get_volume(model: Mapping[str, Any], mount: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the entry of `volumes:` for a mount; it is empty for a mount of another type."""
    return (mount.get("type") == "volume" and model["volumes"].get(str(mount.get("source")))) or {}


def is_external_volume(model: Mapping[str, Any], mount: Mapping[str, Any]) -> bool:
    return _is_external(_get_volume(model, mount))


def _get_volume_options(model: Mapping[str, Any], mount: Mapping[str, Any]) -> dict[str, Any]:
    return index_settings(_get_volume(model, mount).get("driver_opts"))


def read_named_volume(model: Mapping[str, Any], mount: Mapping[str, Any]) -> NamedVolume | None:
    """Return the volume of a mount; None if it has no name, or is external."""
    if mount.get("type") != "volume" or not mount.get("source") or is_external_volume(model, mount):
        return None
    options = {
        str(key): None if isinstance(value, UnresolvedText) or RELATIVE_MARK in str(value) else str(value)
        for key, value in _get_volume_options(model, mount).items()
    }
    driver = str(_get_volume(model, mount).get("driver") or LOCAL)
    return NamedVolume(get_volume_name(model, str(mount["source"])), driver, options)


def find_device(model: Mapping[str, Any], mount: Mapping[str, Any]) -> Path | str:
    """Return the folder to which a mounted volume is bound by its `driver_opts`; "" for other mounts."""
    options = _get_volume_options(model, mount)
    if "bind" not in str(options.get("o")) or not (device := options.get("device")):
        return ""
    return device if isinstance(device, Path) else os.path.normpath(str(device)).replace("//", "/")


def find_storage(model: Mapping[str, Any], mount: Mapping[str, Any]) -> tuple[str, Path | str] | None:
    """Return ("volume", its name) or ("path", the path) for a mount; None if all hosts have the same."""
    source = mount.get("source")
    if source and mount.get("type") == "volume":
        if _get_volume_options(model, mount).get("type") in NETWORK_TYPES:
            return None
        if device := find_device(model, mount):
            return "path", device
        return "volume", get_volume_name(model, str(source))
    return (
        ("path", source)
        if source and mount.get("type") == "bind" and not SYSTEM_PATH.match(str(source))
        else None
    )


def is_config_file(path: Path | str) -> bool:
    """Return whether a path is a text file on this machine, of which each host can have a copy."""
    if os.path.isfile(path) and not str(path).endswith(DATA_SUFFIXES):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            return b"\0" not in file.read(1024)
    return False


def find_outermost(path: str, paths: Container[str]) -> str:
    """Return the shortest of the paths that contains this one."""
    return next(
        (str(parent) for parent in reversed(PurePosixPath(path).parents) if str(parent) in paths), path
    )
