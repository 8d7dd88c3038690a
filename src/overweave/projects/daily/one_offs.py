"""Chooses the host and the image for `run`."""

from __future__ import annotations

from collections.abc import Mapping
from shlex import quote
from typing import NamedTuple

from overweave.agent.project.files.staged_files import Staging
from overweave.agent.project.one_offs.requests import find_release_image
from overweave.core.errors import Refused
from overweave.fleet.session import Session
from overweave.projects.reading.local_files import LocalFile
from overweave.projects.releases.advice import advise_on_catching_up, advise_on_unfinished
from overweave.projects.releases.history import find_history
from overweave.projects.releases.moves import list_present_hosts
from overweave.projects.releases.running import require_taken_over
from overweave.projects.survey.facts import States, find_placement, is_deployed
from overweave.projects.survey.remote import RemoteProject

from .data_guard import require_valid_data


class OneOff(NamedTuple):
    """A new container of a service. ``image`` is an ID, or "" for the image that the host's files name.

    One from the user's files has a ``staging``, and the ``files`` for that.
    """

    project: str
    service: str
    host: str
    image: str
    staging: Staging | None = None
    files: Mapping[str, LocalFile] = {}


def prepare_one_off(session: Session, project: str, states: States, service: str, on: str) -> OneOff:
    """Return the container for `run`, on the host ``on``, or else the first that has the service. Raises
    `Refused` unless it would be of the running release, and on valid data."""
    if not is_deployed(states):
        require_taken_over(project, states, [service])
    placed = list_present_hosts(states, service)
    placed = placed or [host for host, state in states.items() if state.list_containers(service)]
    hosts = [host for host in states if host in placed and on in ("", host)]
    if not hosts:
        raise Refused(f"service {service} is placed on no such host that answers", hint="see `overweave ps`")
    # A job has no container on the host to which it has moved, and may lack its image there.
    host = next((host for host in hosts if states[host].list_containers(service)), hosts[0])
    require_valid_data(session, project, states, {service: [host]})
    return OneOff(project, service, host, _find_image(session, project, states, service, host))


def _find_image(session: Session, project: str, states: States, service: str, host: str) -> str:
    history, deploy = find_history(states), f"`overweave up -p {project} {quote(service)}`"
    if not history["running"]:
        return ""
    if service in history["unfinished"]:
        raise Refused(
            f"the update of {service} is half done, so its files may not be those of a release",
            hint=advise_on_unfinished(project, history, [service], states),
        )
    if host in find_placement(states)["behind"].get(service, ()):
        hint = f"`{advise_on_catching_up(project, history)}` catches up"
        raise Refused(f"{service} has missed an update here", host=host, hint=hint)
    version = history["running"].get(service)
    contents = version["images"].get("", []) if version else []
    image = RemoteProject(project).call(session, host, find_release_image, service, contents)
    if image is None:
        raise Refused(
            f"the image of {service} in the running release is not on this host",
            host=host,
            hint=f"{deploy} deploys it from your files, with its image",
        )
    return image
