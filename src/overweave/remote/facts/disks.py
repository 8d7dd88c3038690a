"""The free space where an engine and Overweave write, and whether these places are writable."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen

from .parsing import number
from .question import Question

CONFIGURATION = "/etc"
RECORDS = "/var/lib/overweave"
LOGS = "/var/log/overweave"
RUN = "/run"
MAKE_ROOM_IN_RUN = "make room: `du -ax /run | sort -n | tail` shows what fills it"

# A folder that is missing would be created in the nearest one that exists.
_ROOM = """\
if [ "$1" = containerd ]; then
    shift
    # An engine that starts its own containerd gives it this file.
    own=/run/docker/containerd/containerd.toml
    root=$(containerd $([ ! -e $own ] || echo --config $own) config dump 2> /dev/null |
        sed -n 's/^root *= *.\\(.*\\).$/\\1/p')
    set -- "${root:-/var/lib/containerd}" "$@"
fi
for path; do
    folder=$path
    while [ ! -e "$folder" ]; do folder=${folder%/*}; folder=${folder:-/}; done
    echo "$path"
    stat -f -c '%S %a %c %d' "$folder" || echo
    if [ -w "$folder" ]; then echo yes; else echo no; fi
done
"""


@frozen
class Disk:
    """``free`` is in bytes. ``inodes`` is the number of free ones, None if the file system doesn't count
    them. ``for_images``: images are kept at ``path``."""

    path: str
    free: int
    inodes: int | None
    writable: bool
    for_images: bool = False


def question(root: str, *, in_containerd: bool = False) -> Question[tuple[Disk, ...]]:
    """``root`` is the engine's folder. It has the images, unless they are ``in_containerd``."""
    containerd = ("containerd",) if in_containerd else ()
    return Question((query_script(_ROOM, *containerd, root, CONFIGURATION, RECORDS, LOGS, RUN),), parse_disks)


def parse_disks(results: Sequence[Result]) -> tuple[Disk, ...]:
    """The disks of all paths that the host could read. The first path is that of the images."""
    lines = results[0].stdout.split("\n")
    disks = []
    paths = zip(lines[::3], lines[1::3], lines[2::3], strict=False)
    for index, (path, figures, writable) in enumerate(paths):
        numbers = [number(word) for word in figures.split()]
        if len(numbers) == 4:
            size, free, inodes, left = numbers
            if size is not None and free is not None:
                disks.append(Disk(path, size * free, left if inodes else None, writable == "yes", index == 0))
    return tuple(disks)
