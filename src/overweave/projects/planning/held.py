"""Chooses the definitions that a host's override has as Compose has resolved them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from overweave.agent.model.releases import make_release_tag
from overweave.core.image_names import normalise_image_name
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import HostState

Definitions = Mapping[str, Any]
"""A project as `docker compose config` prints it."""


def hold_services(
    bundle: Bundle,
    state: HostState,
    local: Collection[str],
    renewed: Collection[str],
    guests: Iterable[Definitions] = (),
) -> Definitions:
    """Return the definitions of a host's unselected services and of its ``guests``, with their resources.

    Compose on the host then describes all that runs. ``local`` are its selected services, and ``renewed`` the
    names that get another image.
    """
    held: dict[str, dict[str, Any]] = {section: {} for section in ("services", *bundle.resources)}
    for definitions, names in ((state.definitions, bundle.unselected), *((found, local) for found in guests)):
        defined = definitions.get("services", {})
        if services := {name: dict(defined[name]) for name in names if name in defined}:
            held["services"] |= services
            for section in bundle.resources:
                held[section] |= definitions.get(section, {})
    present = {*local, *held["services"]}
    for name, body in held["services"].items():
        body.pop("profiles", None)
        body["depends_on"] = {other: v for other, v in body.get("depends_on", {}).items() if other in present}
        body["links"] = [link for link in body.get("links", ()) if link.partition(":")[0] in present]
        contents = [c.image_content for c in state.list_containers(name) if c.image_content]
        loses_image = normalise_image_name(body.get("image", "")) in map(normalise_image_name, renewed)
        if contents and loses_image and name not in local:
            body |= {"image": make_release_tag(bundle.name, contents[0]), "pull_policy": "never"}
    return held
