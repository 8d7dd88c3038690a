"""Starts the runs of the tasks for running projects. Most of their code loads while the hosts get ready,
so this module imports little."""

from __future__ import annotations

from contextlib import AbstractContextManager
from functools import partial

from overweave.fleet.session import Session

from .executor import FleetContext
from .options import Options
from .runner import TaskRun, start_run

REQUEST_MODULE = "overweave.projects.survey.remote"
VIEW_MODULE = "overweave.cli.execution.views"


def start_project_run(c: FleetContext, options: Options) -> AbstractContextManager[TaskRun]:
    """Do what `start_run` does, without the hosts that don't answer. Their programs start as soon as they are
    connected, so the task should import its code only inside the run."""
    return start_run(c, options, skip_unreachable=True, imports=[REQUEST_MODULE], begin=_start_programs)


def start_view(
    c: FleetContext, options: Options, *, skip_unreachable: bool = True
) -> AbstractContextManager[TaskRun]:
    """Do the same for a task of `VIEW_MODULE`, which needs only the hosts' small program."""
    begin = partial(_start_programs, is_small=True)
    return start_run(c, options, skip_unreachable=skip_unreachable, imports=[VIEW_MODULE], begin=begin)


def _start_programs(session: Session, *, is_small: bool = False) -> None:
    from overweave.projects.survey.remote import start_programs

    start_programs(session, is_small=is_small)
