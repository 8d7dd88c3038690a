"""Asks the hosts what containers have written, once a plan would remove some. Other runs ask nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from overweave.agent.project.containers.written_files import survey_written_files
from overweave.core.errors import raise_refusals
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.projects.planning.decisions import Decisions, decide_project
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.planning.written_files import (
    Written,
    add_written_files,
    list_vacated,
    refuse_moves_without_files,
)
from overweave.projects.reading.model import Bundle
from overweave.projects.steps.services import list_copied


def ask_for_written_files(session: Session, bundle: Bundle, pairs: Iterable[tuple[str, str]]) -> Written:
    services, copied = group_by_key((host, name) for name, host in sorted(pairs)), list_copied(bundle)
    answers = session.each(
        services, lambda host: bundle.remote.call(session, host, survey_written_files, services[host], copied)
    ).all()
    return {(name, host): to_safe_line(path) for host in answers for name, path in answers[host].items()}


def hold_back_writers(session: Session, bundle: Bundle, decided: Decisions) -> Decisions:
    """Return decisions in which `--spread` moves no service that has written files. ``bundle`` is the one
    from which they were made."""
    intent, asked = decided.intent, set[tuple[str, str]]()
    # Another service may move in place of one that stays.
    while intent.spreads and (
        pairs := {p for p in list_vacated(decided) if p[0] not in intent.wishes} - asked
    ):
        asked |= pairs
        if written := {
            name: path for (name, _), path in ask_for_written_files(session, bundle, pairs).items()
        }:
            around = replace(decided.around, written={**decided.around.written, **written})
            decided = decide_project(bundle, decided.states, intent, around)
    return decided


def foresee_written_files(
    session: Session, project: ProjectPlan, decided: Decisions, plan_again: Callable[[Written], ProjectPlan]
) -> ProjectPlan:
    """Return a plan that says what becomes of the files that its containers have written, and that holds the
    callers of those that stop for them. Raises `Refused`."""
    if not (
        project.endangered and (written := ask_for_written_files(session, project.bundle, project.endangered))
    ):
        return project
    raise_refusals([*refuse_moves_without_files(decided, written)])
    return add_written_files(plan_again(written), decided, written)
