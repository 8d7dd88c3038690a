"""The task that lists a project's releases."""

from __future__ import annotations

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, Options
from overweave.cli.execution.projects import PROJECT_HELP, Selection
from overweave.cli.execution.running_projects import find_projects, start_view
from overweave.cli.execution.sections import Section
from overweave.cli.report.releases import releases_to_json, render_releases
from overweave.cli.report.serialise import build_json_report
from overweave.projects.releases.history import find_history
from overweave.projects.releases.usability import find_unusable_releases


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
        projects = find_projects(run, Selection(compose, project, env_file))
        histories = {name: find_history(states) for name, states in projects.items()}
        unusable = {name: find_unusable_releases(run.session, name, projects[name]) for name in projects}
        report = build_json_report("releases", projects=releases_to_json(histories, unusable))
        run.show(render_releases(histories, unusable), report)
