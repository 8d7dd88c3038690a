"""The task that copies files into and out of containers."""

from __future__ import annotations

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import HOSTS, Options
from overweave.cli.execution.project_runs import start_view
from overweave.cli.execution.projects import PROJECT_HELP, Selection
from overweave.cli.execution.running_projects import (
    choose_container,
    end_with_reader,
    list_service_rows,
)
from overweave.cli.execution.sections import Section
from overweave.core.errors import UsageError
from overweave.core.grouping import group_by_key
from overweave.projects.daily.file_copies import copy_into_containers, copy_out_of_container


@cluster_task(
    section=Section.PROJECTS,
    iterable=["compose", "env_file"],
    help=PROJECT_HELP
    | {
        "source": "SERVICE:PATH, a path on this machine, or - for a tar archive on standard input",
        "target": "the same, with - for standard output",
        "on": "only this host",
        "index": "which of the service's containers, counted from 1 (default: from the first, and into all)",
        "archive": "keep the files' owners in the container; also -a",
        "follow-link": "copy what the source leads to, if it is a link; also -L",
    },
)
def cp(
    c: FleetContext,
    source: str,
    target: str,
    options: Options = HOSTS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    on: str = "",
    index: int = 0,
    archive: bool = False,
    follow_link: bool = False,
) -> None:
    """
    Copy files into or out of a service's containers.

    Paths mean what they mean to `docker cp`.

    Example: overweave cp db:/tmp/dump.sql .
    """
    (sender, source_path), (receiver, target_path) = map(_split_path, (source, target))
    if bool(sender) == bool(receiver):
        raise UsageError(
            "exactly one path must name a service", hint="as in `overweave cp db:/tmp/dump.sql .`"
        )
    service = sender or receiver
    with start_view(c, options, skip_unreachable=bool(sender or on)) as task, end_with_reader():
        rows = [
            row
            for row in list_service_rows(task, Selection(compose, project, env_file), service, on)
            if row.name
        ]
        row = choose_container(rows, index or 1, service, on)
        if sender:
            copy_out_of_container(
                task.session, row.host, row.name, source_path, target_path, follows=follow_link
            )
        else:
            containers = group_by_key((found.host, found.name) for found in ([row] if index else rows))
            copy_into_containers(
                task.session, containers, source_path, target_path, follows=follow_link, keeps_owner=archive
            )
        task.progress("", f"copied {source} to {target}")


def _split_path(word: str) -> tuple[str, str]:
    """Return the service of a path, or "" for one on this machine, and the path itself."""
    service, colon, path = word.partition(":")
    return (service, path) if colon and "/" not in service and not word.startswith(".") else ("", word)
