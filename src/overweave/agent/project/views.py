"""A small program with the requests of `ps`, `logs`, `exec` and the like, which take no lock.

It has a third of the size of main.py, which serves them, too. That counts for tasks that do little else
than upload and start a program.
"""

from __future__ import annotations

import contextlib
from typing import Any

from overweave.agent.project.base.answering import answer_requests
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.containers.console import attach_docker, attach_logs
from overweave.agent.project.containers.copying import receive_container_files, send_container_files
from overweave.agent.project.releases.kept_files import inspect_releases

from .survey import survey_projects

VIEWS: tuple[Any, ...] = (
    survey_projects,
    attach_docker,
    attach_logs,
    inspect_releases,
    send_container_files,
    receive_container_files,
)


def main(token: str) -> None:
    answer_requests(
        VIEWS, [attach_docker, attach_logs], lambda request, name: contextlib.nullcontext(HostProject(name))
    )
