"""Decides what follows a failed change of a project: the way back, as far as it is safe. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from overweave.agent.model.releases import DRAIN, ROLLBACK, UNDO, UNDRAIN, UP, History
from overweave.core.grouping import group_by_key
from overweave.projects.planning.intent import Cause
from overweave.projects.planning.members import is_well
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.kept_data import list_present_keepers
from overweave.projects.releases.advice import advise_on_unfinished
from overweave.projects.releases.history import Target, find_history
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.steps.members import describe_members
from overweave.projects.survey.facts import States, find_placement, list_service_ids

from .model import Change, Instructions, Kept, Networks


class Undoing(NamedTuple):
    """The change that leads back, if any, and the lines that say what has then become of the project."""

    change: Change | None
    lines: Sequence[str] = ()


def for_undo(failed: Change, project: ProjectPlan, states: States, arrived: Collection[str]) -> Undoing:
    """Return the way back from a change whose plan for a project has left the hosts in these states. The
    ``arrived`` services have started on the data that has moved."""
    name, before, history = project.name, project.states, find_history(states)
    has_run = any(state.has_record for state in before.values()) and not find_placement(before)["is_down"]
    has_run = has_run or bool(project.adoption)
    has_begun = history["serial"] != find_history(before)["serial"]
    if not (has_run and has_begun and history["unfinished"]):
        return Undoing(None)
    way_on = _advise(failed, name, history, history["unfinished"])
    if arrived:
        return Undoing(None)  # The lines on the stranded services say more.
    if project.changes_data:
        return Undoing(None, [f"{name} stays as it is, because the run has changed its data; {way_on}"])
    if _is_paused(project, states):
        return Undoing(None, [f"{name} stays as it is, as `failure_action: pause` says; {way_on}"])
    replaced = {
        n for n in project.bundle.services if _list_started_ids(states, n) - list_service_ids(before, n)
    }
    # An earlier run that has failed may have replaced some, too.
    upgraded = list_present_keepers(states) & {
        *replaced.difference(project.moving),
        *find_history(before)["unfinished"],
    }
    upgraded -= _list_adopted_with_same_image(history, states)
    if failed.cause.kind in (DRAIN, UNDRAIN):
        # A move changes no version. If a service has written on its new host, the data's rules keep it there.
        upgraded = set()
    spared = _find_spared_members(project, states, upgraded)
    change = _make_change(failed, project, states, {*upgraded, *spared})
    left = sorted(upgraded & project.bundle.services.keys())
    lines = [
        f"{name} is back at release {history['current']}{', except for this:' if left or spared else ''}"
    ]
    lines = lines if change else []
    version = "the older version" if failed.cause.kind == ROLLBACK else "the new version"
    for lacking, names in group_by_key((lacking, service) for service, lacking in spared.items()).items():
        advice = "" if left else f"; {_advise(failed, name, history, names)}"
        lines.append(f"{', '.join(names)} stays at {version}, because its cluster lacks {lacking}{advice}")
    if left:
        lines.append(
            f"{', '.join(left)} stays at {version}, which may have changed its data; "
            f"{_advise(failed, name, history, left)}"
        )
    if jobs := sorted(replaced.intersection(project.outcomes.get("run", ()))):
        lines.append(f"{', '.join(jobs)} has run, and no migration is undone")
    return Undoing(change, lines)


def _find_spared_members(project: ProjectPlan, states: States, upgraded: Collection[str]) -> dict[str, str]:
    """Return the services that can't go back, each with the members whose absence forbids that. Nobody is
    asked about an undo, so it stops no healthy member beside one that the run has lost and it won't mend."""

    def is_replaced(name: str, host: str) -> bool:
        return bool(_list_started_ids({host: states[host]}, name) - list_service_ids(project.states, name))

    spared = {}
    for found in (found for found in project.sets if found.takes_turns):
        counted = [member for member in found.needed if member in (*found.well, *found.sick)]
        sick = [(name, host) for name, host in counted if not is_well(states[host], name)]
        lost = [
            (n, host)
            for n, host in sick
            if n in upgraded or (states[host].runs(n) and not is_replaced(n, host))
        ]
        for name, host in counted:
            if lost and name not in upgraded and (name, host) not in sick and is_replaced(name, host):
                spared[name] = describe_members(lost)
    return spared


def _list_started_ids(states: States, service: str) -> set[str]:
    """Return the IDs of a service's containers, without those that were only created."""
    containers = (container for state in states.values() for container in state.list_containers(service))
    return {container.id for container in containers if container.state != "created"}


def _list_adopted_with_same_image(history: History, states: States) -> set[str]:
    """Return the services that still have the image which plain Compose ran, so that no newer version has had
    their data."""
    return {
        name
        for name, version in history["running"].items()
        if "adopted" in version
        and {c.image_content for state in states.values() for c in state.list_containers(name)}
        <= {*version["images"][""]}
    }


def _advise(failed: Change, project: str, history: History, services: Collection[str]) -> str:
    if failed.cause.kind == UP:
        return f"`overweave rollback -p {project}` returns to release {history['current']}"
    return advise_on_unfinished(project, history, services)


def _is_paused(project: ProjectPlan, states: States) -> bool:
    failing = {
        name
        for state in states.values()
        for name, last in state.record["started"].items()
        if not last["is_ready"]
    }
    services = project.bundle.services
    return any(services[name].update.failure_action == "pause" for name in failing & services.keys())


def _make_change(
    failed: Change, project: ProjectPlan, states: States, upgraded: Collection[str]
) -> Change | None:
    """Return the change to the versions and places of before, except for the ``upgraded`` services."""
    history, former, own = (
        find_history(states),
        find_placement(project.states),
        project.bundle.services.keys(),
    )
    if project.adoption:
        former = former | {"services": list_former_hosts(project.states)}
    left = {*upgraded, *({*history["unfinished"]} - own)}
    versions = {name: found for name, found in history["running"].items() if name in former["services"]}
    if not versions.keys() & own - left:
        return None
    added = own - history["running"].keys() - {*former["services"], *left}
    groups = (group.services for group in project.bundle.summary.groups)
    tied = {name for group in groups if left.intersection(group) for name in group}
    kept = Kept(
        project.name,
        states,
        Target(history["current"], versions, added),
        places={name: former["services"][name] for name in versions.keys() & own - left - tied},
        left=left,
        fleet_socket=former["fleet_socket"],
        stopped=[
            n for p in failed.projects if isinstance(p, Kept) and p.name == project.name for n in p.stopped
        ],
    )
    return Change(
        Cause(UNDO),
        [kept],
        Instructions(timeout=failed.instructions.timeout, drain=failed.instructions.drain, watch_for="0"),
        networks=Networks.LEAVE,
        reopened=states.keys(),
        undoes_failure=False,
        moves_tags_back=True,
    )
