"""Turns a program of this machine into an image on a lab host, which has no registry."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from overweave.core.errors import CommandFailed

from .host import LabHost

_BUILD = """\
id=$(docker create --entrypoint /program "$1")
docker cp /root/image/. "$id:/" && rm -r /root/image
docker commit "$id" "$2" && docker rm "$id"
"""


def create_program_image(host: LabHost, program: Path, base: str, image: str) -> None:
    """Add the program and its libraries to the image ``base``, as its entry point."""
    root = Path(f"/proc/{host.pid}/root/root/image")
    # A program without libraries may still name the loader, which sh has, too.
    linked = subprocess.run(("ldd", program, "/bin/sh"), capture_output=True, text=True, check=False).stdout
    for target, source in {
        "/program": program,
        **{name: name for name in re.findall(r"(?<!\S)(/\S+) \(0x", linked)},
    }.items():
        (root / target[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, root / target[1:])
    if not (result := host.run(("sh", "-ec", _BUILD, "sh", base, image), timeout=300)).ok:
        raise CommandFailed("docker commit", result.status, result.output, host=host.name)
