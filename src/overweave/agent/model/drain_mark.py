"""The mark that a drained host keeps."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, TypedDict

from .placement import STATE_FOLDER

if TYPE_CHECKING:
    pass

DRAIN_FILE = f"{STATE_FOLDER}/drained"


class RebootNote(TypedDict, total=False):
    """By project, the members that were stopped for their host's reboot, and are to start again."""

    rebooting: dict[str, list[str]]


class Drain(RebootNote):
    """The mark of a drained host. By project, ``former`` has the hosts that each service had before, and
    ``stopped`` the services that did not run then."""

    former: dict[str, dict[str, list[str]]]
    stopped: dict[str, list[str]]


def parse_drain(text: str) -> Drain:
    """Return the mark in a host's `DRAIN_FILE`. A damaged one still marks the host."""
    try:
        saved = json.loads(text)
        mark = Drain(former=dict(saved["former"]), stopped=dict(saved.get("stopped", {})))
        if "rebooting" in saved:
            mark["rebooting"] = dict(saved["rebooting"])
        return mark
    except (ValueError, LookupError, TypeError):
        return Drain(former={}, stopped={})


def list_rebooting(mark: Drain | None, project: str) -> list[str]:
    """Return the services of a project that were stopped for the reboot of the host with this mark."""
    return mark.get("rebooting", {}).get(project, []) if mark else []
