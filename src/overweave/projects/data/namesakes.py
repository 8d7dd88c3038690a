"""Finds the project that a new one may be under another name, as after a clone into another folder. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.agent.model.data_keys import (
    PATH,
    parse_key,
)
from overweave.agent.model.mount_paths import is_host_path
from overweave.projects.reading.kept_data import find_kept_data, list_own
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States, find_placement

from .cases import Namesake


def find_namesake(
    bundle: Bundle, others: Mapping[str, States], beside: Collection[str] = ()
) -> Namesake | None:
    """Return the first project that has most services in common with this one, and data in some of those. One
    that it is meant to run ``beside`` counts only if both have the same volume or path of the host."""
    for project, states in others.items():
        placement = find_placement(states)
        containers = [container for state in states.values() for container in state.containers]
        services = {*placement["services"], *(container.service for container in containers)}
        if 2 * len(services & bundle.services.keys()) <= len(services | bundle.services.keys()):
            continue
        kept = find_kept_data(states)
        images = {
            c.service: c.image for c in containers if any(d.kind != PATH for d in list_own(kept, c.service))
        }
        if not placement["written"]:
            images = dict.fromkeys(placement["stateful"], "") | images
        for key, place in placement["data"].items():
            # A mounted folder often has only code.
            is_seen = any(state.record["details"].get(key, {}).get("had_data") for state in states.values())
            if place["hosts"] and (is_seen or parse_key(key).kind != PATH or is_host_path(key)):
                images |= {name: place["image"] for name, _ in place["mounts"][:1]}
        same = sorted(name for name in images if _has_image(bundle, name, images[name], project))
        shared = [
            k for k in bundle.storage.keys() & placement["data"] if parse_key(k).volume or is_host_path(k)
        ]
        if same and project not in beside:
            return Namesake(project, same)
        if same and shared:
            return Namesake(project, same, shared)
    return None


def _has_image(bundle: Bundle, name: str, image: str, project: str) -> bool:
    """Return whether a service has any version of another project's image, or that one is unknown."""
    if name not in bundle.services:
        return False
    if not image or image.startswith("sha256:") or image == f"{project}-{name}".lower():
        return True
    return _get_repository(image) == _get_repository(bundle.services[name].image)


def _get_repository(image: str) -> str:
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]
