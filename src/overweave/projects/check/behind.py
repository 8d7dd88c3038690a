"""Reports the hosts that an update has skipped, and what they still serve. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.agent.model.behind import BEHIND, describe_running, judge_old_releases, list_skipped
from overweave.agent.model.compose_insides import name_first_replica
from overweave.agent.model.records import RunningVersion
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.projects.releases.advice import advise_on_catching_up
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import HostState, States, find_placement


def judge_skipped_hosts(project: str, states: States) -> Iterator[Finding]:
    """Yield an error for each skipped host that serves an old version, and a warning for each other one."""
    placement, history = find_placement(states), find_history(states)
    skipped = group_by_key((host, name) for name, host in list_skipped(placement))
    running = {host: _list_running(project, states[host]) for host in skipped if host in states}
    errors = group_by_key(judge_old_releases(project, placement, history, running))
    command = f"`{advise_on_catching_up(project, history)}`"
    for host, names in skipped.items():
        old = [ailment.service for ailment in errors.get(host, ())]
        if old:
            seen = (
                f"it serves an old release of {', '.join(old)} of project {project}: an update has skipped it"
            )
            finding = error(
                BEHIND,
                to_safe_line(seen, 500),
                matters="clients get the old version there",
                fix=command,
                host=host,
            )
            yield replace(finding, containers=tuple(name_first_replica(project, name) for name in old))
        else:
            seen = f"{host} is behind with {', '.join(names)} of project {project}: an update has skipped it"
            yield warning(
                BEHIND, to_safe_line(seen, 500), fix=command + ", when it answers" * (host not in states)
            )


def _list_running(project: str, state: HostState) -> list[RunningVersion]:
    images = group_by_key((c.service, c.image_content) for c in state.containers if c.is_running)
    return [describe_running(project, state.record, service, own) for service, own in images.items()]
