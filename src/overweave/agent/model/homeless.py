"""The part of the rule for projects that finds the services whose hosts are all absent. Pure."""

from __future__ import annotations

from shlex import quote
from typing import TYPE_CHECKING

from .host_health import NOT_RUNNING, Ailment
from .members import find_set, list_members
from .placement import Placement, keeps_data

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

GONE, SILENT, CUT_OFF = "has left the fleet", "does not answer", "is cut off from the other hosts"
MISROUTED = f"{CUT_OFF} by its settings"
"""How a host can be absent."""


def list_homeless(placement: Placement, absent: Collection[str]) -> list[str]:
    """Return the services that should run, and have only ``absent`` hosts. A fellow stands in for a member
    only if the inventory lists their set: two databases with one image may be unrelated."""
    idle = {*placement["jobs"], *placement["held"]}
    return [
        name
        for name in (() if placement["is_down"] else placement["services"])
        if name not in idle
        and all(
            host in absent
            for _, host in list_members(placement, find_set(placement["listed_members"], name) or [name])
        )
    ]


def judge_homeless(project: str, placement: Placement, absences: Mapping[str, str]) -> Iterator[Ailment]:
    """Yield an error for each service that runs nowhere. ``absences`` says how each absent host is absent."""
    for service in list_homeless(placement, absences):
        why = ", ".join(f"{host} {absences[host]}" for host in placement["services"][service])
        yield Ailment(NOT_RUNNING, True, project, service, f"runs nowhere: {why}")


def advise_on_homeless(
    project: str, placement: Placement, service: str, absences: Mapping[str, str], usable: Collection[str]
) -> str:
    """Return the ways to start a service that runs nowhere, on one of the ``usable`` hosts."""
    placed, word = placement["services"], quote(service)
    target = min(usable, key=lambda host: sum(host in hosts for hosts in placed.values()), default="HOST")
    kinds, up = {absences[host] for host in placed[service]}, f"overweave up -p {quote(project)}"
    afresh = f"--place {quote(f'{service}={target}')} --start-empty {word}"
    if GONE in kinds:
        return (
            f"if it had data, add its host again; `{up} {afresh}` starts it afresh, without anything that "
            "it has written"
        )
    if misrouted := [host for host in placed[service] if absences[host] == MISROUTED]:
        return f"it needs no other host: the fix for {misrouted[0]} in this report brings it back"
    lost = ", ".join(placed[service])
    first = f"bring {lost} back, or else {'power it off; then ' * (CUT_OFF in kinds)}"
    if not keeps_data(placement, service):
        # One command for all, since a run that leaves another one nowhere ends red.
        movable = [
            name
            for name in list_homeless(placement, absences)
            if not keeps_data(placement, name) and GONE not in map(absences.get, placed[name])
        ]
        options = " ".join(f"--place {quote(f'{name}={target}')}" for name in movable)
        return f"{first}`{up} --skip-unreachable {options}` starts it on {target}"
    arguments = " ".join(map(quote, (placed[service][0], f"{project}/{service}", target)))
    is_in_set = bool(find_set(placement["members"], service)[1:])
    return (
        f"{first}`overweave runbook.fail-over {arguments} BACKUP` restores it on {target}; without a backup, "
        f"`{up} --skip-unreachable {afresh}` starts it there without its data"
    ) + "; if its set can do without it, list that under `members:` in the inventory" * is_in_set
