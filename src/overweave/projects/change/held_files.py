"""Finds the user's edits that a change has not brought to the hosts."""

from __future__ import annotations

import shlex

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.releases import ROLLBACK, UNDO, UP, describe_change
from overweave.agent.model.shipping import HOLD, SURPLUS, NamedPaths, list_writable
from overweave.agent.project.files.shipping import compare_files
from overweave.core.findings import Finding, Severity
from overweave.core.wording import join_first_items
from overweave.fleet.session import Session
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.planning.outcomes import HostFiles, list_host_files
from overweave.projects.releases.history import Target, find_history
from overweave.projects.steps.files import CopyFiles

from .model import Change, Kept
from .plan import ChangePlan

MAX_NAMED_FILES, MAX_REPLACED_FILES = 3, 10


def check_held_files(session: Session, planned: ChangePlan) -> list[Finding]:
    """Return an error for each mount in which an `up` or a way back has held files back, or left some in."""
    if planned.change.cause.kind not in (UP, ROLLBACK, UNDO) or planned.change.one_off:
        return []
    return [
        _describe_held(planned.change, project, found)
        for project in planned.projects
        for found in _list_host_files(session, project)
        if found.action in (HOLD, SURPLUS)
    ]


def _list_host_files(session: Session, project: ProjectPlan) -> list[HostFiles]:
    """Return what the hosts keep now. Those that have got files are asked again, because the plan has seen
    neither the data that has moved since, nor what containers have written meanwhile."""
    shipments = {step.host: step.shipment for step in project.changes.steps if isinstance(step, CopyFiles)}
    hosts = [host for host, shipment in shipments.items() if list_writable(shipment.scopes)]

    def ask_host(host: str) -> list[HostFiles]:
        shipment = shipments[host]
        named = NamedPaths(missing=shipment.named.get("missing", {}))
        actions, _, _ = project.bundle.remote.call(
            session, host, compare_files, shipment.wanted_files, shipment.scopes, named
        )
        return list(list_host_files(host, shipment, actions))

    answers = session.each(hosts, ask_host).all()
    return [
        *(f for f in project.files if f.host not in answers),
        *(f for own in answers.values() for f in own),
    ]


def _describe_held(change: Change, project: ProjectPlan, found: HostFiles) -> Finding:
    # The name of their folder would also replace the databases in it.
    paths = found.paths[:MAX_REPLACED_FILES]
    option = "--delete-files" if found.action == SURPLUS else "--replace-files"
    options = shlex.join(("-p", project.name, *(f"{option}={path}" for path in paths)))
    names = join_first_items([*map(describe_path, found.paths)], MAX_NAMED_FILES)
    kept = next((p for p in change.projects if p.name == project.name and isinstance(p, Kept)), None)
    if kept and kept.target:
        seen = f"{project.name} runs without that release's version of {names}"
        release = _select_release(project, kept.target, found.mount)
        fix = f"`overweave rollback {release} {options}` takes it, and sets the host's aside"
        if found.action == SURPLUS:
            seen = f"{project.name} still runs with {names}, which that release lacks"
            fix = f"`overweave rollback {release} {options}` sets it aside"
    else:
        seen = f"{project.name} runs without your version of {names}"
        fix = (
            f"`overweave up {options}` takes yours, and sets the host's aside. To keep the host's, undo your "
            "edit, or move your file out of the project"
        )
    if len(paths) < len(found.paths):
        fix += f". Those are the first {len(paths)} files; the option also takes a whole folder"
    matters = "it would replace, or mix with, what was written on this host"
    if found.action == SURPLUS:
        matters = "it was changed on this host, and so was not taken back"
    return Severity.ERROR.finding("placement.files", seen, matters=matters, fix=fix, host=found.host)


def _select_release(project: ProjectPlan, target: Target, mount: str) -> str:
    """Return the options with which a further rollback stays at the version of a mount's service."""
    service = next(
        name
        for name, found in project.bundle.services.items()
        if mount in (*found.attached, *(own.path for own in found.mounts.values()))
    )
    numbers = (
        release["number"]
        for release in find_history(project.states)["releases"]
        if not describe_change(release["versions"].get(service), target.versions[service])
    )
    return f"--service {service} --to {max(numbers, default=target.number)}"
