"""Finds the hosts that an update has skipped, and what they still serve. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.agent.model.releases import Version, describe_change
from overweave.agent.project.releases.snapshots import digest_settings
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.projects.releases.advice import advise_on_catching_up
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import HostState, States, find_placement

BEHIND = "placement.behind"


def judge_skipped_hosts(project: str, states: States) -> Iterator[Finding]:
    """Yield an error for each skipped host that serves an old version, and a warning for each other one."""
    placement, history = find_placement(states), find_history(states)
    behind = {} if placement["is_down"] else placement["behind"]
    command = f"`{advise_on_catching_up(project, history)}`"
    for host, names in group_by_key((host, name) for name, hosts in behind.items() for host in hosts).items():
        old = [n for n in names if host in states and _runs_other(states[host], n, history["running"].get(n))]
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
            yield replace(finding, containers=tuple(f"{project}-{name}-1" for name in old))
        else:
            seen = f"{host} is behind with {', '.join(names)} of project {project}: an update has skipped it"
            yield warning(
                BEHIND, to_safe_line(seen, 500), fix=command + ", when it answers" * (host not in states)
            )


def _runs_other(state: HostState, service: str, version: Version | None) -> bool:
    """Return whether a host runs a service with another version. Its own history tells until a run for other
    services renews that; the settings and the image tell in any case."""
    running = [container for container in state.list_containers(service) if container.is_running]
    if not (version and running):
        return False
    own, started = state.record["history"]["running"].get(service), state.record["started"].get(service)
    images = version["images"].get("")
    return bool(
        (own and describe_change(own, version))
        or (started and digest_settings(started["settings"], started["content"]) != version["settings"])
        or (images and any(c.image_content not in ("", *images) for c in running))
    )
