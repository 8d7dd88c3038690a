"""Images that a deployment brings to a host, and removes again. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path

from overweave.core.errors import Refused
from overweave.core.image_names import listed_name
from overweave.core.model import ANCHOR_LABEL, BUSYBOX, OWN_IMAGE, OWN_LABELS, Fleet
from overweave.remote.facts.before import PATH as RECORD_PATH
from overweave.remote.facts.before import REJOIN
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import ProvideImage, RemoveFile, RemoveImage, Step

from .interface.lookup import (
    backend_of,
    serves_other_network,
)


def probe_image(fleet: Fleet, host: HostFacts) -> str:
    """The image of a host's anchor and probes. Unless the user names one, a host keeps the busybox that an
    earlier version has brought: to replace an anchor harms engines up to 20.10."""
    if fleet.images.probe != OWN_IMAGE or not isinstance(host.engine, Engine):
        return fleet.images.probe
    images = host.engine.images
    runs_it = any(ANCHOR_LABEL in c.labels and c.image == BUSYBOX for c in host.containers)
    has_no_other = host.before is not None and OWN_IMAGE not in images
    return BUSYBOX if BUSYBOX in images and (runs_it or has_no_other) else OWN_IMAGE


def provide(fleet: Fleet, host: str, image: str, why: str = "the host does not have it") -> ProvideImage:
    unname = "remove `images: probe:` from the inventory, so that each host makes an image of its own"
    otherwise = unname if image == fleet.images.probe else ""
    return ProvideImage(host, why, image, fleet.images.archive_of(image), otherwise)


def needed_images(fleet: Fleet, host: HostFacts) -> list[ProvideImage]:
    store = [fleet.store.image] if host.name in fleet.agents and fleet.store.in_engine else []
    return [provide(fleet, host.name, image) for image in (*store, probe_image(fleet, host))]


def provide_images(fleet: Fleet, host: HostFacts) -> list[ProvideImage]:
    """The images that a host needs and lacks; none while its engine is down."""
    return [step for step in needed_images(fleet, host) if _lacks(host, step.image)]


def _lacks(host: HostFacts, image: str) -> bool:
    return isinstance(host.engine, Engine) and host.running and listed_name(image) not in host.engine.images


def busybox_for(fleet: Fleet, host: str, without_python: Sequence[str]) -> ProvideImage:
    """If a host has no Python, both ends of its pairs are checked with busybox, so all hosts need that."""
    image, hosts = fleet.images.busybox, ", ".join(without_python)
    why = f"the proof needs it without Python on {hosts}"
    otherwise = f"install Python 3.8 or later on {hosts}, so that the proof needs no busybox"
    return ProvideImage(host, why, image, fleet.images.archive_of(image), otherwise)


def provide_busybox(facts: FleetFacts, without_python: Sequence[str]) -> list[ProvideImage]:
    """`busybox_for` the hosts that lack it. A named image is a busybox, and `provide_images` brings it."""
    fleet = facts.fleet
    if not without_python or fleet.images.probe != OWN_IMAGE:
        return []
    return [busybox_for(fleet, n, without_python) for n in fleet.names if _lacks(facts.hosts[n], BUSYBOX)]


def missing_archives(fleet: Fleet) -> list[Refused]:
    wanted = {listed_name(fleet.images.probe)}
    if fleet.store.in_engine:
        wanted.add(listed_name(fleet.store.image))
    return [
        missing_archive(image, archive.path)
        for image, archive in fleet.images.archives.items()
        if listed_name(image) in wanted and not archive.path.is_file()
    ]


def missing_archive(image: str, path: Path) -> Refused:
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
    if serves_other_network(host, fleet.network.name):
        return []
    brought = (*backend_of(fleet).images(fleet), probe_image(fleet, host), OWN_IMAGE)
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
