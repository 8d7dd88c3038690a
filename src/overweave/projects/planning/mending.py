"""Decides what a run does about the containers that are not what they should be. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.agent.model.comparison import DATA, DEAD, NETWORK, PIN, Difference
from overweave.agent.model.placement import ServiceContainer
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.projects.check.differences import advise_on_difference, format_recreation
from overweave.projects.survey.facts import HostState, States

MEND = "is to be mended"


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


def describe_containers(project: str, states: States, starts: Mapping[tuple[str, str], str]) -> Iterator[str]:
    """Yield the plan's notes: why it mends some containers, and how the others differ."""
    unpinned: set[str] = set()
    renewed = {name for name, _ in starts}
    for host, state in states.items():
        for container, found in _iter_differences(state):
            if container.service in state.record["placement"]["jobs"]:
                continue
            line = f"{container.name} on {host} {found.describe()}"
            if found.is_leftover or (found.breaks and (container.service, host) in starts):
                yield to_safe_line(f"{line}: it is {'removed' if found.is_leftover else 'recreated'}", 500)
            elif container.service in renewed:
                continue
            elif found.aspect == PIN:
                unpinned.add(container.service)
            else:
                advice = advise_on_difference(project, container.service, container.name, found)
                yield to_safe_line(f"{line}: {advice}", 1000)
    if names := sorted(unpinned):
        yield (
            f"{join_first_items(names, 5)}: until the next update, a crash or a reboot may change the "
            f"address that clients remember. `{format_recreation(project, names)}` gives lasting ones"
        )
