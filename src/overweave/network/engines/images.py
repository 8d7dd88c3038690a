"""Images that a deployment brings to a host, and removes again. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from overweave.core.errors import Refused, raise_refusals
from overweave.core.image_names import normalise_image_name
from overweave.core.model import ANCHOR_LABEL, BUSYBOX, OWN_IMAGE, OWN_LABELS, Fleet, ImageArchive
from overweave.fleet.interface.lookup import backend_of, serves_other_network
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.system.before import PATH as RECORD_PATH
from overweave.remote.facts.system.before import REJOIN_FILE
from overweave.remote.steps import ProvideImage, RemoveFile, RemoveImage, Step
from overweave.remote.steps.tunnel_decline import ForgetDecline


def choose_probe_image(fleet: Fleet, host: HostFacts) -> str:
    """Return the image for a host's test containers and for the idle anchor container that keeps it on the
    overlay.

    An image named in the inventory wins. Otherwise it is Overweave's own image, or busybox where an
    earlier version installed that: a switch would replace the anchor, which harms Docker up to 20.10.
    """
    if fleet.images.probe != OWN_IMAGE or not isinstance(host.engine, Engine):
        return fleet.images.probe
    images = host.engine.images
    anchor_uses_busybox = any(ANCHOR_LABEL in c.labels and c.image == BUSYBOX for c in host.containers)
    lacks_own_image = host.before is not None and OWN_IMAGE not in images
    return BUSYBOX if BUSYBOX in images and (anchor_uses_busybox or lacks_own_image) else OWN_IMAGE


def make_image_step(
    fleet: Fleet, host: str, image: str, why: str = "the host does not have it"
) -> ProvideImage:
    """Return the step that puts a Docker image on a host, from the inventory's archive if there is one."""
    unset_probe_hint = (
        "remove `images: probe:` from the inventory, so that each host makes an image of its own"
    )
    otherwise = unset_probe_hint if image == fleet.images.probe else ""
    return ProvideImage(host, why, image, fleet.images.find_archive(image), otherwise)


def plan_needed_images(fleet: Fleet, host: HostFacts) -> list[ProvideImage]:
    """Return a step for each image that a host needs, whether it has the image or not."""
    store = [fleet.store.image] if host.name in fleet.agents and fleet.store.runs_as_container else []
    return [make_image_step(fleet, host.name, image) for image in (*store, choose_probe_image(fleet, host))]


def provide_images(fleet: Fleet, host: HostFacts) -> list[ProvideImage]:
    """Return a step for each image that a host needs and lacks; none while its engine is down."""
    return [step for step in plan_needed_images(fleet, host) if _lacks_image(host, step.image)]


def _lacks_image(host: HostFacts, image: str) -> bool:
    return (
        isinstance(host.engine, Engine)
        and host.running
        and normalise_image_name(image) not in host.engine.images
    )


def make_busybox_step(fleet: Fleet, host: str, without_python: Sequence[str]) -> ProvideImage:
    """Return the step that puts the busybox image on a host. Connectivity to a host without Python is tested
    with busybox on both sides, so all hosts then need it."""
    image, hosts = fleet.images.busybox, ", ".join(without_python)
    why = f"the proof needs it without Python on {hosts}"
    otherwise = f"install Python 3.8 or later on {hosts}, so that the proof needs no busybox"
    return ProvideImage(host, why, image, fleet.images.find_archive(image), otherwise)


def plan_missing_busybox(facts: FleetFacts, without_python: Sequence[str]) -> list[ProvideImage]:
    """Return steps that put the busybox image on all hosts that lack it, if any host has no Python.

    There are no steps if the inventory names a probe image: that image serves as busybox, and
    `provide_images` supplies it.
    """
    fleet = facts.fleet
    if not without_python or fleet.images.probe != OWN_IMAGE:
        return []
    return [
        make_busybox_step(fleet, n, without_python)
        for n in fleet.names
        if _lacks_image(facts.hosts[n], BUSYBOX)
    ]


def refuse_missing_archives(fleet: Fleet) -> list[Refused]:
    """Return a refusal for each needed image archive that is not a file."""
    wanted = {normalise_image_name(fleet.images.probe)}
    if fleet.store.runs_as_container:
        wanted.add(normalise_image_name(fleet.store.image))
    return _refuse_non_files(
        {image: a for image, a in fleet.images.archives.items() if normalise_image_name(image) in wanted}
    )


def require_step_archives(steps: Iterable[Step]) -> dict[str, ImageArchive]:
    """Return the archives that the steps upload, by image. Raises a refusal for each that is not a file."""
    archives = {s.image: s.archive for s in steps if isinstance(s, ProvideImage) and s.archive}
    raise_refusals(_refuse_non_files(archives))
    return archives


def _refuse_non_files(archives: Mapping[str, ImageArchive]) -> list[Refused]:
    return [
        _make_missing_archive_error(image, a.path) for image, a in archives.items() if not a.path.is_file()
    ]


def _make_missing_archive_error(image: str, path: Path) -> Refused:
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
    """Plan to remove the images that a deployment brought to a host, and then the record of the host's
    original state."""
    # The images of a stopped engine can't be removed yet, and must not be forgotten.
    if host.before is None or (isinstance(host.engine, Engine) and not host.engine.running):
        return []
    if serves_other_network(host, fleet.network.name):
        return []
    brought = (*backend_of(fleet).images(fleet), choose_probe_image(fleet, host), OWN_IMAGE)
    record = RemoveFile(host.name, "the host is as it was", RECORD_PATH, with_folder=True)
    rejoin = [RemoveFile(host.name, "it does not join again", REJOIN_FILE)] if host.rejoining else []
    decline = [ForgetDecline(host.name, "it leaves the fleet")] if host.declines_tunnel else []
    return [*plan_image_removal(host, brought), *rejoin, *decline, record]


def plan_image_removal(host: HostFacts, images: Iterable[str]) -> list[Step]:
    """Plan to remove those ``images`` that the host did not have before the deployment, and that no user's
    container uses."""
    if host.before is None or not isinstance(host.engine, Engine):
        return []
    used = {normalise_image_name(c.image) for c in host.containers if OWN_LABELS.isdisjoint(c.labels)}
    return [
        RemoveImage(host.name, "the deployment brought it", image)
        for image in dict.fromkeys(map(normalise_image_name, images))
        if image in host.engine.images and image not in host.before.images | used
    ]
