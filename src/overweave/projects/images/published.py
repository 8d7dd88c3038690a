"""Decides whether a service with `image:`, `build:` and no `pull_policy` is built. Pure.

As in Compose, it takes the image that a host or a registry has, and is built only if there is none. Compose
then ignores every edit of the sources. Here, an image that we have built follows them, and one that we have
not built makes the user choose.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from overweave.agent.model.mount_paths import is_within
from overweave.core.errors import Refused
from overweave.core.wording import join_first_items
from overweave.projects.reading.builds import GIT_DATA
from overweave.projects.reading.local_files import list_signatures, relate_path
from overweave.projects.reading.model import Build, Bundle, Service
from overweave.projects.survey.facts import States, find_placement

from .needs import Need

INVENTORY_FOLDER = "inventory"
"""The first `up` may save the inventory there."""


def was_built(states: States, image: str) -> bool:
    """Return whether a name means our build, or did until a prune, a rollback or another project's build."""
    return any(
        (found := state.get_image(image)).is_composed or found.id in ("", state.record["built"][image][1])
        for state in states.values()
        if image in state.record["built"]
    )


def is_foreign_build(states: States, needs: Sequence[Need]) -> bool:
    """Return whether the image on the hosts was built from some other checkout, as that of production is for
    staging. It does not count if a service runs it already, or if it has come from a registry."""
    image = needs[0].image
    if any(
        image in state.record["pulled"]
        or any(
            c.image_id == state.get_image(image).id for n in needs for c in state.list_containers(n.service)
        )
        for state in states.values()
    ):
        return False
    return any(states[host].get_image(image).is_composed for need in needs for host in need.hosts)


def list_kept_entries(bundle: Bundle, states: States) -> dict[str, list[str]]:
    """Return what remains of `Placement.published`. With --no-build, the user has put up with any edit."""
    return {
        name: entry
        for name, entry in find_placement(states)["published"].items()
        if name in bundle.unselected
        or (name in bundle.services and bundle.services[name].image in bundle.builds)
    }


def digest_code(bundle: Bundle, service: Service, build: Build) -> str:
    """Return a digest of a build's sources, without the files that reach the service in another way. Vendors
    keep the Compose file and its settings in the context."""
    folder = Path(bundle.path)
    env_files = (relate_path(Path(os.path.abspath(path)), folder) for path in bundle.variables.env_files)
    mounted = (mount.path for mount in service.mounts.values())
    settings = {*bundle.documents, *env_files, *service.inputs, *service.attached, *mounted} - {""}
    files = {
        path: signature
        for path, signature in list_signatures(build.files).items()
        if not (GIT_DATA.match(path) or any(is_within(path, top) for top in (*settings, INVENTORY_FOLDER)))
    }
    written = [definition.body.get("build") for definition in service.body["definitions"]]
    return bundle.variables.compute_digest(written, files, bundle.variables.get_values(build.variables))


def refuse_edit(services: Sequence[str], image: str) -> Refused:
    return Refused(
        f"the sources of {', '.join(services)} have changed, and the image {image} is not built from them",
        hint="`--build` builds it from your files, from now on\n  -> "
        "`--no-build` goes on without the change, and `--pull` with the newest published image. With "
        "`pull_policy: missing`, no edit counts",
    )


def describe_published(images: Sequence[str]) -> Iterator[str]:
    """Yield a note on the images that may be taken in place of their sources."""
    if images:
        yield (
            "as with plain Compose, these images are built only if neither the host nor a registry has them: "
            f"{join_first_items(images, 5)}. `--build` builds them from your files"
        )
