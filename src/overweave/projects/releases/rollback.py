"""Returns services to versions that the hosts have kept. It is an `up` from the saved files."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from overweave.core.errors import ConnectionProblem, FleetError, Interrupted, OverweaveError
from overweave.core.grouping import group_by_key
from overweave.core.protocols import Activity
from overweave.overlay.changes import apply_plan
from overweave.overlay.session import Session
from overweave.projects.change.options import UpOptions
from overweave.projects.change.up import UpPlan, plan_up
from overweave.projects.planning.placement import Wishes
from overweave.projects.planning.plan import ProjectPlan
from overweave.projects.survey.facts import States, find_placement, group_by_project, survey_host

from .history import Target, compare_versions, find_history
from .saved import read_saved_bundle


def survey_project(session: Session, project: str, hosts: Collection[str]) -> States:
    return group_by_project(session.each(hosts, lambda host: survey_host(session, host)).all())[project]


def list_stateful(states: States) -> set[str]:
    """Return the services that have a container which can write to a volume or a folder."""
    writers = find_placement(states)["stateful"]
    return {
        c.service
        for state in states.values()
        for c in state.containers
        if c.has_volume or c.service in writers
    }


def iter_return_plans(
    session: Session,
    project: str,
    states: States,
    target: Target,
    options: UpOptions,
    wishes: Wishes,
    fleet_socket: Sequence[str] | None = None,
) -> Iterator[UpPlan]:
    """Yield a plan for each snapshot that the target needs. Apply it before you ask for the next.

    ``wishes`` and ``fleet_socket`` replace what the hosts have recorded. A service with data is not removed.
    """
    history, placed = find_history(states), find_placement(states)["services"]
    changed = {*compare_versions(history["running"], target.versions), *history["unfinished"], *wishes}
    groups = group_by_key((version["snapshot"], name) for name, version in sorted(target.versions.items()))
    needed = sorted(number for number, names in groups.items() if changed.intersection(names)) or [
        max(groups)
    ]
    for number in needed:
        names, is_last = groups[number], number == needed[-1]
        removed = {*target.removed} - list_stateful(states) if is_last else set()
        # What the release lacks must count as gone from its files, or it could write beside its former self.
        others = sorted({*placed, *target.versions} - {*names, *target.removed})
        places = {name: target.versions[name]["hosts"] for name in names if name not in placed}
        places |= {name: list(hosts) for name, hosts in wishes.items() if name in names}
        session.progress("", Activity(f"reading what the hosts have kept of {project}"))
        with tempfile.TemporaryDirectory(prefix="overweave-") as work:
            bundle = read_saved_bundle(session, project, states, number, names, Path(work))
            bundle = replace(
                bundle,
                unselected=others,
                inactive=sorted({*bundle.inactive, *others}),
                notes=[],
                fleet_socket=None if fleet_socket is None else tuple({*fleet_socket} & {*names}),
            )
            part = Target(target.number if is_last else history["current"], target.versions, removed)
            yield plan_up(session, [bundle], {project: places}, replace(options, targets={project: part}))


def undo_releases(session: Session, error: OverweaveError, planned: UpPlan, options: UpOptions) -> None:
    """After a failed run, return each project to what it ran before, and add the outcome to the error."""
    causes = error.failures if isinstance(error, FleetError) else [error]
    if any(isinstance(cause, Interrupted | ConnectionProblem) for cause in causes):
        return
    is_announced = False

    def announce_failure() -> None:
        nonlocal is_announced
        if not is_announced:
            is_announced = True
            for line in (line for cause in causes for line in cause.message.splitlines()):
                session.progress(causes[0].host, line)

    for project in planned.projects:
        try:
            error.also += _undo_release(session, project, options, announce_failure)
        except Interrupted:
            raise
        except OverweaveError as e:
            error.also += (
                f"{project.name} could not be returned to its former release:",
                *str(e).splitlines(),
            )


def _undo_release(
    session: Session, project: ProjectPlan, options: UpOptions, announce: Callable[[], None]
) -> list[str]:
    """Undo one project's part of a run, and return the lines that say what has become of it."""
    name, before = project.name, project.states
    if not any(state.has_record for state in before.values()) or find_placement(before)["is_down"]:
        return []
    states = survey_project(session, name, before)
    history, services = find_history(states), project.bundle.services
    if not history["unfinished"] or history["serial"] == find_history(before)["serial"]:
        return []
    way_back = f"`overweave rollback -p {name}` returns to release {history['current']}"
    if project.changes_data:
        return (
            []
            if project.moving
            else [f"{name} stays as it is, because the run has changed its data; {way_back}"]
        )
    failing = {
        n for state in states.values() for n, last in state.record["started"].items() if not last["is_ready"]
    }
    if any(services[n].update.failure_action == "pause" for n in failing & services.keys()):
        return [f"{name} stays as it is, as `failure_action: pause` says; {way_back}"]
    # An earlier run that has failed may have replaced some, too.
    replaced = {
        *find_history(before)["unfinished"],
        *(n for n in services if _is_replaced(n, before, states)),
    }
    left = sorted(list_stateful(states) & services.keys() & replaced)
    versions = {n: version for n, version in history["running"].items() if n in services and n not in left}
    lines = [f"{name} is back at release {history['current']}{', except for this:' if left else ''}"]
    if versions:
        announce()
        former = find_placement(before)
        removed = services.keys() - history["running"].keys() - {*former["services"], *left}
        wishes = {n: hosts for n, hosts in former["services"].items() if n in versions}
        undoing = UpOptions(
            options.choices,
            seconds=options.seconds,
            drain=options.drain,
            time=options.time,
            undoes=True,
            away=options.away,
        )
        target = Target(history["current"], versions, removed)
        for plan in iter_return_plans(session, name, states, target, undoing, wishes, former["fleet_socket"]):
            apply_plan(session, plan.plan)
    if left:
        lines.append(
            f"{', '.join(left)} stays at the new version, which may have changed its data; {way_back}"
        )
    return lines if versions else lines[1:]


def _is_replaced(service: str, before: States, now: States) -> bool:
    def list_ids(states: States) -> set[str]:
        return {container.id for state in states.values() for container in state.list_containers(service)}

    return bool(list_ids(now) - list_ids(before))
