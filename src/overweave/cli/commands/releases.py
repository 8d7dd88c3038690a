"""The task that lists a project's releases."""

from __future__ import annotations

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, Options
from overweave.cli.execution.project_runs import start_view
from overweave.cli.execution.projects import PROJECT_HELP, Selection
from overweave.cli.execution.sections import Section


@cluster_task(section=Section.PROJECTS, read_only=True, iterable=["compose", "env_file"], help=PROJECT_HELP)
def releases(
    c: FleetContext,
    options: Options = READING,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
) -> None:
    """
    List the releases of a project that the hosts keep.

    Shows when and by whom each was deployed, its git commit, and what it has changed. It also marks those
    that were rolled back, and says why one can no longer be used.

    Example: overweave releases
    """
    with start_view(c, options) as run:
        from overweave.cli.execution import views

        views.show_releases(run, Selection(compose, project, env_file))
