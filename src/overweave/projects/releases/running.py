"""Says whether a host's containers are those of the running release. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.agent.model.releases import digest_settings
from overweave.core.errors import Refused
from overweave.projects.survey.facts import States, find_placement

from .history import find_history


def is_service_deployed(states: States, service: str) -> bool:
    """Return whether `up` has given the hosts a service. `down --volumes` may leave only its place."""
    placement = find_placement(states)
    is_forgotten = placement["is_down"] and service not in find_history(states)["running"]
    return service in placement["services"] and not is_forgotten


def require_taken_over(project: str, states: States, services: Iterable[str]) -> None:
    """Raise `Refused` if plain Compose runs a project, or one of these services. Only `up` adopts that."""
    placed = find_placement(states)["services"]
    foreign = [name for name in services if name not in placed]
    for host, state in states.items():
        if found := state.list_containers(*foreign) if placed else state.containers:
            raise Refused(
                f"plain Compose has started {found[0].service} of {project}, and `run` takes nothing over",
                host=host,
                hint=f"`overweave up -p {project} --dry-run` shows how `up` would; until then, use "
                "`docker compose run` on that host",
            )


def is_job(states: States, service: str) -> bool:
    """Return whether a service ends by itself, so that each start does its work again."""
    version = find_history(states)["running"].get(service)
    containers = (container for state in states.values() for container in state.list_containers(service))
    has_finished = any(container.has_finished for container in containers)
    return service in find_placement(states)["jobs"] or has_finished or bool(version and version["has_ended"])


def describe_mismatch(states: States, host: str, service: str) -> str:
    """Return why a host's stopped containers of a service must not start; "" if they may."""
    history, state = find_history(states), states[host]
    stopped = [container for container in state.list_containers(service) if not container.is_running]
    # A server whose update was cut off may have changed its data, and is better than none.
    is_half_updated = service in history["unfinished"] and not is_job(states, service)
    if not stopped or not history["running"] or is_half_updated:
        return ""
    if not (version := history["running"].get(service)):
        # A project's first `up` may have started it, and failed before any release.
        is_unrecorded = service in find_placement(states)["services"] and service not in history["unfinished"]
        return "" if is_unrecorded else "is no part of the running release"
    images, last = version["images"].get(""), state.record["started"].get(service)
    if images and any(container.image_content not in ("", *images) for container in stopped):
        return "has another image than the running release"
    if last and digest_settings(last["settings"], last["content"]) != version["settings"]:
        return "has other settings than the running release"
    return ""
