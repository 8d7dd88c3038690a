"""Keeps a rollback from bringing back a password or a key unasked. It may have been revoked."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.secret_values import URL_PASSWORD
from overweave.agent.project.adoption.requests import inspect_containers
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.fleet.session import Session
from overweave.inventory.compose.variables import find_variable_names
from overweave.projects.adoption.settings import list_own_variables
from overweave.projects.planning.intent import Cause
from overweave.projects.planning.model import ProjectPlan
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
    variables = {*_list_former_variables(project), *_ask_for_adopted_variables(session, project, target)}
    if not (names := [*sorted(variables), *_list_former_files(project)]):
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


def _ask_for_adopted_variables(session: Session, project: ProjectPlan, target: Target) -> set[str]:
    """Return the secrets that change with the return to what plain Compose has run. That release has its
    values in other words than the records, so only the containers can tell."""
    adopted = {name for name in project.started if "adopted" in target.versions.get(name, ())}
    targets: dict[str, dict[str, list[str]]] = {
        host: {name: [] for name in adopted if state.list_containers(name)}
        for host, state in project.states.items()
    }
    answers = session.each(
        [host for host in targets if targets[host]],
        lambda host: project.bundle.remote.call(session, host, inspect_containers, targets[host]),
    )
    names = set()
    for name, found in (pair for own in answers.all().values() for pair in own.items()):
        present = {f"{key}={quote_value(value)}" for key, value in list_own_variables(found).items()}
        for key, line in project.bundle.services[name].environment.items():
            if line not in (*present, f'{key}=""') and _is_secret(key, line):
                names.add(key)
    return names


def _is_secret(variable: str, value: object) -> bool:
    return bool(value and (is_named_like_secret(variable) or URL_PASSWORD.search(str(value))))


def _list_former_files(project: ProjectPlan) -> list[str]:
    """Return the changing files of `secrets:`."""
    secrets = {
        describe_path(path)
        for service in (project.bundle.services[name] for name in project.started)
        for target, path in service.attachment_targets.items()
        if path and (target.startswith("/run/secrets/") or not service.body.get("configs"))
    }
    return [path for path in project.attachments if path in secrets]
