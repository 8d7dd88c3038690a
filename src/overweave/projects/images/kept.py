"""Finds the image of a kept release: on a host, or else in its registry. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.releases import make_release_tag
from overweave.core.errors import Refused
from overweave.core.image_names import parse_image_name
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States

from .needs import Need
from .running import Source


class ImagesMissing(Refused):
    """Some ``services`` are to start with the image of a kept release, and no host has it."""

    def __init__(self, services: Collection[str]) -> None:
        super().__init__(
            f"no host has the image that {', '.join(sorted(services))} had then, and no registry is known to",
            hint="check out that release, and run `overweave up`",
        )
        self.services = services


class Published(NamedTuple):
    """A registry may have the image with this ``content`` under these ``names``."""

    content: str
    names: Sequence[str]


def find_on_hosts(project: str, states: States, need: Need, contents: Sequence[str]) -> Source | None:
    """Return a host that has an image with one of these contents, if possible one that needs it."""
    alike = [host for host, state in states.items() if state.machine == need.machine]
    tags = [make_release_tag(project, content) for content in contents]
    for host in (*need.hosts, *alike):
        in_use = (container.image_id for container in states[host].list_containers(need.service))
        for name in (need.image, *tags, *in_use):
            if (image := need.find_image(states, host, name)).content in contents:
                return Source(host, image)
    return None


def find_in_registry(
    bundle: Bundle,
    states: States,
    need: Need,
    contents: Sequence[str],
    references: Mapping[str, Sequence[str]],
) -> Published | None:
    """Return how to pull an image with one of these contents; None if it must not, or can't be pulled."""
    if not need.policy.may_pull:
        return None
    fitting = [content for content in contents if content.partition(":")[0] == need.architecture]
    fitting = fitting or [*contents[:1]] * (len(contents) == 1)
    for content in fitting:
        if names := select_references(need.image, references.get(content, ())):
            return Published(content, names)
    # Earlier builds recorded no digests. A tag of a commit still means that image, which the host verifies.
    is_free = not states[need.hosts[0]].get_image(need.image).id
    if fitting and is_free and not (need.runs and bundle.services[need.service].has_build):
        return Published(fitting[0], [need.image])
    return None


def select_references(image: str, references: Sequence[str]) -> list[str]:
    """Return the references in the image's own repository. No other registry is ever asked."""
    repository = parse_image_name(image).repository
    return [name for name in references if parse_image_name(name).repository == repository]
