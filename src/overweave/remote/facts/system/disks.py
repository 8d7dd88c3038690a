"""The free space where an engine and Overweave write, and whether these places are writable."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.agent.model.docker_insides import CONTAINERD_ROOT, OWN_CONTAINERD_FOLDER, OWN_CONTAINERD_ROOT
from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import parse_uint
from overweave.remote.facts.base.question import Question

CONFIG_FOLDER = "/etc"
RECORDS_FOLDER = "/var/lib/overweave"
LOGS_FOLDER = "/var/log/overweave"
RUNTIME_FOLDER = "/run"
RUN_FULL_HINT = "make room: `du -ax /run | sort -n | tail` shows what fills it"

# A folder that is missing would be created in the nearest one that exists.
_FREE_SPACE_SCRIPT = f"""\
if [ "$1" = containerd ]; then
    shift
    if grep -qs '{OWN_CONTAINERD_FOLDER}/containerd.sock$' /proc/net/unix; then
        root=$1/{OWN_CONTAINERD_ROOT}
    else
        root=$(containerd config dump 2> /dev/null | sed -n 's/^root *= *.\\(.*\\).$/\\1/p')
    fi
    set -- "${{root:-{CONTAINERD_ROOT}}}" "$@"
fi
for path; do
    folder=$path
    while [ ! -e "$folder" ]; do folder=${{folder%/*}}; folder=${{folder:-/}}; done
    echo "$path"
    stat -f -c '%S %a %c %d' "$folder" || echo
    if [ -w "$folder" ]; then echo yes; else echo no; fi
done
"""


@frozen
class Disk:
    """The free space of the file system that holds ``path``.

    - ``free``: the free space in bytes.
    - ``inodes``: the number of free inodes; None if the file system doesn't count them.
    - ``for_images``: whether container images are kept at ``path``.
    """

    path: str
    free: int
    inodes: int | None
    writable: bool
    for_images: bool = False


def question(root: str, *, in_containerd: bool = False) -> Question[tuple[Disk, ...]]:
    """Build the query and the parser for the free space in the folders that Docker and Overweave write to.

    ``root`` is Docker's data root. Set ``in_containerd`` if images are kept in containerd's folder instead
    of there.
    """
    containerd = ("containerd",) if in_containerd else ()
    return Question(
        (
            query_script(
                _FREE_SPACE_SCRIPT,
                *containerd,
                root,
                CONFIG_FOLDER,
                RECORDS_FOLDER,
                LOGS_FOLDER,
                RUNTIME_FOLDER,
            ),
        ),
        parse_disks,
    )


def parse_disks(results: Sequence[CommandResult]) -> tuple[Disk, ...]:
    """Parse the free-space query's output into one `Disk` per path, skipping paths that the host could not
    read. The output's first path is marked as the one that holds container images."""
    lines = results[0].stdout.split("\n")
    disks = []
    paths = zip(lines[::3], lines[1::3], lines[2::3], strict=False)
    for index, (path, figures, writable) in enumerate(paths):
        numbers = [parse_uint(word) for word in figures.split()]
        if len(numbers) == 4:
            block_size, free_blocks, inodes, free_inodes = numbers
            if block_size is not None and free_blocks is not None:
                disks.append(
                    Disk(
                        path,
                        block_size * free_blocks,
                        free_inodes if inodes else None,
                        writable == "yes",
                        index == 0,
                    )
                )
    return tuple(disks)
