"""Gives a host the very image that another one has, with as few bytes as possible."""

from __future__ import annotations

import contextlib
import io
import json
import os
import re
from itertools import takewhile

from overweave.agent.model.needs import ImageDescription
from overweave.agent.model.placement import STATE_FOLDER

from .frames import CHUNK_BYTES, DATA, END, Failure, send_frame
from .images import digest_content, inspect_image, list_layers, record_build
from .logins import run_with_logins
from .project import HostProject, receive_input, run_program, send_output, start_program


def describe_image(project: HostProject, image: str) -> ImageDescription:
    if not (found := project.engine.get(f"/images/{image}/json")):
        raise Failure(f"the image {image} is gone")
    return {
        "id": found["Id"],
        "content": digest_content(found),
        "layers": list_layers(found),
        "platform": "/".join(filter(None, map(found.get, ("Os", "Architecture", "Variant")))),
        "references": found.get("RepoDigests") or [],
    }


def find_image(
    project: HostProject, tag: str, wanted: ImageDescription, digest: str, may_pull: bool
) -> int | None:
    """Tag the wanted image and return None, if the host has it or can pull it. Otherwise, return how many of
    its first layers are here."""
    if _tag_if_wanted(project, tag, tag, wanted, digest):
        return None
    known = 0
    for entry in project.engine.get("/images/json"):
        if image := project.engine.get(f"/images/{entry['Id']}/json"):
            if digest_content(image) == wanted["content"]:
                _tag_if_wanted(project, image["Id"], tag, wanted, digest)
                return None
            known = max(known, _count_common_layers(list_layers(image), wanted["layers"]))
    for reference in wanted["references"][:2] if may_pull else ():
        # The containerd store also lists digests that no registry has.
        with contextlib.suppress(Failure):
            command = ("docker", "pull", f"--platform={wanted['platform']}", "--", reference)
            run_with_logins("the image can't be pulled", *command, user_first=True)
            if _tag_if_wanted(project, reference, tag, wanted, digest):
                return None
    return known


def _count_common_layers(one: list[str], other: list[str]) -> int:
    """A store knows a layer only on top of the same earlier ones."""
    return len(list(takewhile(lambda pair: pair[0] == pair[1], zip(one, other))))


def _tag_if_wanted(project: HostProject, image: str, tag: str, wanted: ImageDescription, digest: str) -> bool:
    if inspect_image(project, image).content != wanted["content"]:
        return False
    if image != tag:
        run_program(f"the image {tag} can't be tagged", "docker", "tag", image, tag)
    if digest:
        record_build(project, tag, digest)
    return True


def send_image(project: HostProject, image: str, skipped: int) -> None:
    """Stream an image's archive, without its first ``skipped`` layers. One that is saved by its ID moves no
    tag when it is loaded."""
    command = (f"the image {image} can't be read", "docker", "save", "--", image)
    if not skipped:
        send_output(*command)
        return
    # Imported late: few requests need them.
    import tarfile
    import tempfile

    # The list of the layers comes after them.
    with tempfile.TemporaryFile(dir=STATE_FOLDER if os.path.isdir(STATE_FOLDER) else "/var/tmp") as spool:  # noqa: S108
        with start_program(*command, stdout=spool):
            pass
        spool.seek(0)
        with tarfile.open(fileobj=spool) as whole:
            layers = json.load(whole.extractfile("manifest.json") or io.BytesIO())[0]["Layers"]
            omitted = {*layers[:skipped]} - {*layers[skipped:]}
            with tarfile.open(fileobj=_FrameWriter(), mode="w|", bufsize=CHUNK_BYTES) as part:  # type: ignore[call-overload]
                for member in (member for member in whole if member.name not in omitted):
                    part.addfile(member, whole.extractfile(member) if member.isfile() else None)
    send_frame(END)


class _FrameWriter:
    def write(self, data: bytes) -> None:
        send_frame(DATA, data)


def receive_image(
    project: HostProject, tag: str, wanted: ImageDescription, digest: str, is_whole: bool
) -> bool:
    """Load an archive, and move the tag only if the result is the wanted image. Return False if the archive
    lacked layers that are needed after all."""
    failure = f"the image {tag} can't be loaded"
    output = receive_input(failure if is_whole else "", "docker", "load", "--quiet")
    # The containerd store reports that it can't unpack an image, and exits with 0.
    loaded = "Error unpacking" not in output and re.search(r"Loaded image(?: ID)?: (\S+)", output)
    if loaded and _tag_if_wanted(project, loaded[1], tag, wanted, digest):
        record_build(project, tag, digest)
        return True
    if is_whole:
        raise Failure(f"{failure}: the copy differs from its source", output)
    return False
