"""Words the next step for a container that is not what it should be. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.agent.model.comparison import DATA, LIMIT, NETWORK, RESTART, Difference
from overweave.agent.model.host_health import UNPINNED, Ailment
from overweave.core.findings import Finding, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items


def _format_recreation(project: str, services: Iterable[str]) -> str:
    return shlex.join(("overweave", "up", "--force-recreate", "-p", project, *services))


def advise_on_difference(project: str, service: str, container: str, found: Difference, mending: str) -> str:
    """Return what ends a difference. ``mending`` is the command that runs the present release."""
    command, keeping = _format_recreation(project, [service]), "; to keep it, write it into the Compose file"
    if found.aspect == DATA:
        return f"save what it has written at {found.subject}; then `{command}`"
    if found.breaks:
        return f"`{mending}` mends it"
    if found.aspect == NETWORK:
        command = shlex.join(("docker", "network", "disconnect", found.subject, container))
        return f"its next update takes it off, and so does `{command}` there{keeping}"
    if found.aspect == RESTART:
        command = shlex.join(("docker", "update", f"--restart={found.wanted}", container))
        return f"`{command}` there takes that back{keeping}"
    if found.aspect == LIMIT:
        return f"`{command}` takes that back{keeping}"
    return f"`{command}` makes it anew"


def warn_of_unpinned(ailments: Iterable[tuple[str, Ailment]]) -> list[Finding]:
    """Return one warning for each project's containers without a pin, given the ailments with their hosts.
    After an adoption, that may be all of them."""
    unpinned = ((found.project, (host, found)) for host, found in ailments if found.check == UNPINNED)
    return [_warn_of_project(project, own) for project, own in group_by_key(unpinned).items()]


def _warn_of_project(project: str, ailments: Sequence[tuple[str, Ailment]]) -> Finding:
    services, hosts = sorted({found.service for _, found in ailments}), {host for host, _ in ailments}
    subject = f"services {join_first_items(services, 5)}" if services[1:] else f"service {services[0]}"
    verb = "have" if services[1:] else "has"
    finding = warning(
        UNPINNED,
        to_safe_line(f"{subject} of project {project} {verb} no lasting address", 500),
        matters="after a crash or a reboot, a client that remembers it may reach another service, or none",
        fix=to_safe_line(f"`{_format_recreation(project, services)}` gives one", 5000),
        host=hosts.pop() if len(hosts) == 1 else "",
    )
    names = {name for _, found in ailments for name in (found.alias, found.container)}
    return replace(finding, containers=tuple(sorted(names)))
