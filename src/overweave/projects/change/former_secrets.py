"""Keeps a rollback from bringing back a password or a key unasked. It may have been revoked."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Sequence

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.secret_values import URL_PASSWORD
from overweave.agent.project.adoption.requests import read_given_values
from overweave.agent.project.containers.container_secrets import SECRETS_FOLDER
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.fleet.session import Session
from overweave.inventory.compose.variables import find_variable_names
from overweave.projects.planning.intent import Cause
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.model import Service
from overweave.projects.reading.variables import quote_value
from overweave.projects.releases.history import Target, find_history

SECRET_WORD = re.compile(
    r"(?:PASS(?:WORD|WD|PHRASE)?|SECRET|TOKEN|KEY|CREDENTIAL|SALT|DSN|PWD?)S?(?![A-Z])", re.IGNORECASE
)
"""Narrower than what a log hides: here, a false alarm stops somebody in an emergency."""


class FormerSecrets(Refused):
    """A rollback would bring back secrets. ``has_other_images`` says if it can leave them as they are."""

    has_other_images = False


def is_named_like_secret(variable: str) -> bool:
    return bool(SECRET_WORD.search(variable))


def refuse_former_secrets(
    session: Session, project: ProjectPlan, target: Target, cause: Cause
) -> Iterator[FormerSecrets]:
    """Refuse a rollback to a ``target`` that has other secrets than those that run."""
    adopted = {name for name in project.started if "adopted" in target.versions.get(name, ())}
    names = [*_list_former_variables(project), *_list_former_files(project, {*project.started} - adopted)]
    names += sorted(_ask_for_adopted_secrets(session, project, adopted).difference(names))
    if not names:
        return
    running = find_history(project.states)["running"]
    has_other_images = any(
        version["images"].get("") != running[name]["images"].get("")
        for name, version in target.versions.items()
        if name in running
    )
    command = shlex.join(("overweave", "rollback", *cause.services, *_format_release(cause)))
    ways_on = [f"`{command} --keep-settings` takes back only the images"] * has_other_images
    refusal = FormerSecrets(
        to_safe_line(f"the rollback would bring back the former {join_first_items(names, 5)}", 300),
        hint="\n  -> ".join(
            (*ways_on, f"`{command} --former-secrets` takes back all, if that is still valid")
        ),
    )
    refusal.has_other_images = has_other_images
    yield refusal


def _format_release(cause: Cause) -> Sequence[str]:
    return ("--to", str(cause.release)) if cause.release else ()


def _list_former_variables(project: ProjectPlan) -> list[str]:
    """Return the changing variables to which the target gives a value that looks like a secret."""
    secrets: set[str] = set()
    for part in project.bundle.list_parts(project.started):
        for service in (part.services[name] for name in part.services.keys() & project.started):
            given = part.variables.get_values(service.used_variables)
            for key, value in (*service.environment.items(), *given.items()):
                if _is_secret(key, value):
                    sources = find_variable_names(str(value)) if key not in given else set()
                    secrets |= {key, *sources}
    return [name for name in project.variables if name in secrets]


def _ask_for_adopted_secrets(session: Session, project: ProjectPlan, services: Collection[str]) -> set[str]:
    """Return the secrets that change as some services return to what plain Compose has run. That release has
    its settings in other words than the records, so only the containers can tell."""
    bundle = project.bundle
    files = {name: _list_secret_files(bundle.services[name]) for name in services}
    targets = {
        host: own
        for host, state in project.states.items()
        if (own := {name: files[name] for name in services if state.list_containers(name)})
    }
    answers = session.each(
        targets, lambda host: bundle.remote.call(session, host, read_given_values, targets[host])
    )
    names = set()
    for name, given in (pair for own in answers.all().values() for pair in own.items()):
        present = {f"{key}={quote_value(value)}" for key, value in given["variables"].items()}
        for key, line in bundle.services[name].environment.items():
            if line not in (*present, f'{key}=""') and _is_secret(key, line):
                names.add(key)
        names.update(given["other_files"])
    return names


def _list_secret_files(service: Service) -> dict[str, tuple[str, str]]:
    """Return the secrets of an adopted service, as `read_given_values` takes them."""
    files = {target: (mount.path, mount.tree) for target, mount in service.mounts.items()}
    files |= {at: (path, service.attached.get(path, {})) for at, path in service.attachment_targets.items()}
    return {
        target: (path, tree["."].signature if tree else "")
        for target, (path, tree) in files.items()
        if path and target.startswith(SECRETS_FOLDER)
    }


def _is_secret(variable: str, value: object) -> bool:
    return bool(value and (is_named_like_secret(variable) or URL_PASSWORD.search(str(value))))


def _list_former_files(project: ProjectPlan, services: Collection[str]) -> list[str]:
    """Return the changing files of some services' `secrets:`."""
    secrets = {
        describe_path(path)
        for service in (project.bundle.services[name] for name in services)
        for target, path in service.attachment_targets.items()
        if path and (target.startswith(SECRETS_FOLDER) or not service.body.get("configs"))
    }
    return [path for path in project.attachments if path in secrets]
