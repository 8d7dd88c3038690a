"""The steps that install, update or remove one of our systemd units. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.frozen import frozen
from overweave.core.shell_starts import are_as_wanted
from overweave.remote.steps import InstallUnit, RemoveUnit, Step


@frozen
class InstalledUnit:
    """The current state of one of Overweave's systemd units on a host.

    - ``folder``: the directory that is reserved for the unit's files.
    - ``files``: the text of each of the unit's existing files, by path.
    - ``daemon``: as in `InstallUnit`.
    """

    unit: str
    folder: str
    files: Mapping[str, str]
    enabled: bool
    daemon: str = ""


def plan_unit_install(host: str, installed: InstalledUnit, wanted: Mapping[str, str], why: str) -> list[Step]:
    """Return the step that writes a unit's ``wanted`` files and enables it, unless both are already done."""
    is_current = are_as_wanted(installed.files, wanted)
    if installed.enabled and is_current:
        return []
    if installed.files:
        why = "it is disabled" if is_current else "it differs from what is wanted"
    return [
        InstallUnit(
            host, why, installed.unit, wanted, installed.files, installed.folder, daemon=installed.daemon
        )
    ]


def plan_unit_removal(host: str, installed: InstalledUnit, why: str) -> list[Step]:
    if not (installed.files or installed.enabled):
        return []
    return [RemoveUnit(host, why, installed.unit, tuple(installed.files), installed.folder)]
