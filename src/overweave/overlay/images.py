"""Images that a deployment brings to a host, and removes again. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path

from overweave.core.errors import Refused
from overweave.core.image_names import listed_name
from overweave.core.model import OWN_LABELS, Fleet
from overweave.remote.facts.before import PATH as RECORD_PATH
from overweave.remote.facts.before import REJOIN
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import ProvideImage, RemoveFile, RemoveImage, Step

from .backend import backend_of


def provide_images(fleet: Fleet, host: HostFacts) -> list[ProvideImage]:
    """The images that a host needs and lacks; none while its engine is down."""
    if not isinstance(host.engine, Engine) or not host.engine.running:
        return []
    wanted = [fleet.store.image] if host.name in fleet.agents and fleet.store.in_engine else []
    return [
        ProvideImage(host.name, "the host does not have it", image, fleet.images.archive_of(image))
        for image in (*wanted, fleet.images.probe)
        if listed_name(image) not in host.engine.images
    ]


def missing_archives(fleet: Fleet) -> list[Refused]:
    wanted = {listed_name(fleet.images.probe)}
    if fleet.store.in_engine:
        wanted.add(listed_name(fleet.store.image))
    return [
        _missing(image, archive.path)
        for image, archive in fleet.images.archives.items()
        if listed_name(image) in wanted and not archive.path.is_file()
    ]


def _missing(image: str, path: Path) -> Refused:
    if path.is_dir():
        pack = shlex.join(["tar", "-cf", f"{path}.tar", "-C", str(path), "."])
        return Refused(
            f"image archive {path} for {image}: it is a folder",
            hint=f"if it has the layout of the OCI, run `{pack}`, and name that file in the inventory",
        )
    return Refused(
        f"image archive {path} for {image}: no such file",
        hint=f"create it with `docker save -o {path.name} {image}`",
    )


def forget_deployment(fleet: Fleet, host: HostFacts) -> list[Step]:
    """Remove the images that a deployment brought to a host, and then the record of how the host was."""
    # The images of a stopped engine can't be removed yet, and must not be forgotten.
    if host.before is None or (isinstance(host.engine, Engine) and not host.engine.running):
        return []
    brought = (*backend_of(fleet).images(fleet), fleet.images.probe)
    record = RemoveFile(host.name, "the host is as it was", RECORD_PATH, with_folder=True)
    rejoin = [RemoveFile(host.name, "it does not join again", REJOIN)] if host.rejoining else []
    return [*remove_images(host, brought), *rejoin, record]


def remove_images(host: HostFacts, images: Iterable[str]) -> list[Step]:
    """Remove those images that a host did not have before, and that no container of a user needs."""
    if host.before is None or not isinstance(host.engine, Engine):
        return []
    used = {listed_name(c.image) for c in host.containers if OWN_LABELS.isdisjoint(c.labels)}
    return [
        RemoveImage(host.name, "the deployment brought it", image)
        for image in dict.fromkeys(map(listed_name, images))
        if image in host.engine.images and image not in host.before.images | used
    ]
