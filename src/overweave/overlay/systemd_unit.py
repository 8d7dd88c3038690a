"""The steps that install, update or remove one of our systemd units. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.frozen import frozen
from overweave.remote.steps import InstallUnit, RemoveUnit, Step


@frozen
class Installed:
    """A unit as it is on a host: the text of its files by path, and whether systemd starts it. ``folder`` has
    only these files."""

    unit: str
    folder: str
    files: Mapping[str, str]
    enabled: bool


def install(host: str, installed: Installed, wanted: Mapping[str, str], why: str) -> list[Step]:
    """The step that gives a unit the ``wanted`` files; none if it has them."""
    if installed.enabled and installed.files == wanted:
        return []
    if installed.files:
        why = "it differs from what is wanted" if installed.files != wanted else "it is disabled"
    return [InstallUnit(host, why, installed.unit, wanted, installed.files, installed.folder)]


def remove(host: str, installed: Installed, why: str) -> list[Step]:
    if not (installed.files or installed.enabled):
        return []
    return [RemoveUnit(host, why, installed.unit, tuple(installed.files), installed.folder)]
