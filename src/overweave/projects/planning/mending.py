"""Decides what a run does about the containers that are not what they should be. Pure.

They are recreated. Connecting one again would drop its MAC address and links, and renaming a running one
takes its names off an overlay.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.agent.model.comparison import DATA, DEAD, LIMIT, NETWORK, RESTART, Difference
from overweave.agent.model.service_container import ServiceContainer
from overweave.core.printable import to_safe_line
from overweave.projects.survey.facts import HostState, States

MEND, UNCONFIRMED = "is to be mended", "has yet to be found ready"
"""Two reasons for which a plan has a service. With the second, it runs as it should, and is only awaited."""


def _iter_differences(state: HostState) -> Iterator[tuple[ServiceContainer, Difference]]:
    for container in state.containers:
        yield from ((container, found) for found in state.differences.get(container.name, ()))


def list_leftovers(state: HostState) -> set[str]:
    """Return the services of which a replacement has left a container too many on a host."""
    return {container.service for container, found in _iter_differences(state) if found.is_leftover}


def needs_mending(state: HostState, service: str, *, must_run: bool) -> bool:
    """Return whether a host must recreate a service to make it work. That would lose what a container has
    written in place of its data, so the user must ask for it then."""
    breaking = [
        (container, found)
        for container, found in _iter_differences(state)
        if container.service == service and found.breaks and not found.is_leftover
    ]
    if any(found.aspect == DATA for _, found in breaking):
        return False
    return any(
        must_run or container.is_running or (found.aspect, found.kind) == (NETWORK, DEAD)
        for container, found in breaking
    )


def describe_containers(states: States, starts: Mapping[tuple[str, str], str]) -> Iterator[str]:
    """Yield the plan's notes on what the run does to differing containers. Its final check has the others."""
    for host, state in states.items():
        for container, found in _iter_differences(state):
            if container.service in state.record["placement"]["jobs"]:
                continue
            if fate := _describe_fate(found, starts.get((container.service, host), "")):
                yield to_safe_line(f"{container.name} on {host} {found.describe()}: {fate}", 500)


def _describe_fate(found: Difference, reason: str) -> str:
    """Return what becomes of a difference, given why its service starts; "" if nothing worth a note."""
    if found.is_leftover:
        return "it is removed"
    if reason in ("", UNCONFIRMED):
        return ""
    if found.breaks:
        return "it is recreated"
    is_lost = found.aspect in (RESTART, LIMIT) or (found.aspect == NETWORK and reason != MEND)
    return "a new container won't keep that" if is_lost else ""
