"""Brings an unfinished copy up to date with rsync, while a service may still write to its source.

The source runs a confined daemon on its standard streams, and the target pulls. The tool relays the two
streams.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import select
import shutil
import subprocess
import threading
from typing import TYPE_CHECKING, Any

from overweave.agent.model.placement import RecordFields
from overweave.agent.project.data import NOT_DATA, locate_unfinished
from overweave.agent.project.frames import CHUNK_BYTES, COPIED, DATA, END, Failure, read_chunks, send_frame
from overweave.agent.project.origins import walk_paths
from overweave.agent.project.places import locate_data
from overweave.agent.project.project import OUTPUT_LINES, HostProject, run_program, start_program

from .daemon import ADDRESS, start_daemon

if TYPE_CHECKING:
    from collections.abc import Callable

MIN_VERSION = (3, 1, 3)
"""The first that keeps files sparse in place, and compares times to the nanosecond."""
FIRST_TO_NEGOTIATE = (3, 2)
"""It agrees on a compression, usually zstd. Some older builds have only that of -zz."""
BY_TIMES, BY_CONTENTS, WITHOUT_LINKS = "times", "contents", "links"
"""How a pass finds what differs. The last also copies all hard-linked files anew: writing in place can't part
two names that the source no longer links."""
OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--numeric-ids", "--sparse", "--inplace"),
    *("--modify-window=-1", "--info=progress2", "--no-human-readable", "--delete-excluded"),
    "--no-whole-file",  # Without it, --sparse --inplace writes wrong data before 3.2.4.
    *(f"--exclude=/{name}" for name in NOT_DATA),
)
CLIENT = 'exec rsync "$@" 3<&0 4>&1 < /dev/null >&2'
REMOTE_SHELL = "sh -c 'exec 5<&0; cat <&5 >&4 & exec cat <&3 4>&- 5<&-'"
"""Together, these two lead the client's connection to its standard streams. The client waits for its
shell, so that has to end when the daemon does."""
PROGRESS = re.compile(rb"\s*(\d+) +\d+% ")
IS_PARTIAL, HAS_VANISHED = 23, 24
"""Exit codes that a changing source causes. Only the comparison after the last pass decides."""
BEAT_SECONDS = 2
MAX_FUZZY_FILES = 10_000
"""To find a renamed file, rsync compares each new name with all others in its folder."""


def find_rsync() -> list[int]:
    """Return the version of the host's rsync; nothing if it has none that is good enough."""
    text = run_program("", "rsync", "--version") if shutil.which("rsync") else ""
    found = re.search(r"version v?(\d+)\.(\d+)\.(\d+)", text)
    version = tuple(map(int, found.groups())) if found else ()
    lacks_feature = re.search(r"\bno (ACLs|xattrs|inplace)", text)
    return list(version) if version >= MIN_VERSION and not lacks_feature else []


def has_few_files(top: str) -> bool:
    return not any(itertools.islice(walk_paths(top), MAX_FUZZY_FILES, None))


def serve_changes(project: HostProject, key: str, paths: RecordFields) -> None:
    """Answer the `fetch_changes` of another host. That one reports what goes wrong here."""
    project.set_fields(paths)
    with start_daemon(locate_data(project, key).path) as process:
        _relay_streams(process, lambda: None)


def fetch_changes(
    project: HostProject, key: str, method: str, size: int, is_small: bool, negotiates: bool
) -> str:
    """Update the copy that `prepare_copy` has begun, and return what rsync says of files that it could not
    copy whole. The source has this ``size``, and ``is_small`` if it `has_few_files`. Both hosts' rsync
    ``negotiates``, or else one is older."""
    path = locate_data(project, key).path
    copy = f"{locate_unfinished(path)}/copy"
    if method == WITHOUT_LINKS:
        for file in [file for file in walk_paths(copy) if _is_hard_link(file)]:
            os.unlink(file)
    # A database renames its old logs. To use them as a base, rsync has to delete last, which takes room.
    finds_renamed = is_small and has_few_files(copy) and shutil.disk_usage(copy).free > size
    options = ["--fuzzy", "--delete-delay"] if finds_renamed else ["--delete-during"]
    options += [] if method == BY_TIMES else ["--checksum"]
    options += ["-z" if negotiates else "-zz"]
    words = (*OPTIONS, *options, "--blocking-io", f"--rsh={REMOTE_SHELL}", ADDRESS, f"{copy}/")
    pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with start_program("", "sh", "-c", CLIENT, "sh", *words, **pipes) as process:
        report = _Report(process.stderr)
        _relay_streams(process, report.send_progress)
        report.reader.join()
    output = "\n".join(report.lines)
    if "No space left" in output or "quota exceeded" in output:
        shutil.rmtree(locate_unfinished(path), ignore_errors=True)
        raise Failure(f"{path} can't be written", output)
    if process.returncode not in (0, IS_PARTIAL, HAS_VANISHED):
        raise Failure(f"rsync can't copy to {path}", output)
    # Later, the service waits for this.
    run_program(f"{path} can't be written", "sync", "-f", copy)
    return output if process.returncode == IS_PARTIAL else ""


def _is_hard_link(path: str) -> bool:
    return os.path.isfile(path) and os.lstat(path).st_nlink > 1


class _Report:
    """Follows what the client prints: how many bytes it has been through, and its last other ``lines``."""

    def __init__(self, stream: Any) -> None:
        self.lines: list[str] = []
        self._copied = 0
        self.reader = threading.Thread(target=self._read_lines, args=(stream,), daemon=True)
        self.reader.start()

    def _read_lines(self, stream: Any) -> None:
        rest = b""
        while chunk := stream.read(CHUNK_BYTES):
            *lines, rest = re.split(rb"[\r\n]", rest + chunk)
            for line in filter(None, lines):
                if progress := PROGRESS.match(line):
                    self._copied = int(progress[1])
                else:
                    self.lines = [*self.lines, line.decode(errors="replace")][-OUTPUT_LINES:]
            # A line of progress ends only when the next one begins.
            if progress := PROGRESS.match(rest):
                self._copied = int(progress[1])

    def send_progress(self) -> None:
        send_frame(COPIED, self._copied)


def _relay_streams(process: Any, on_chunk: Callable[[], None]) -> None:
    """Connect a program's input and output to the tool, until both have ended. While the program is silent,
    empty chunks show the other host that this one lives."""
    feeder = threading.Thread(target=_feed_program, args=(process,), daemon=True)
    feeder.start()
    while True:
        chunk = b""
        if select.select([process.stdout], [], [], BEAT_SECONDS)[0] and not (
            chunk := process.stdout.read(CHUNK_BYTES)
        ):
            break
        send_frame(DATA, chunk)
        on_chunk()
    send_frame(END)
    feeder.join()


def _feed_program(process: Any) -> None:
    with contextlib.suppress(EOFError), process.stdin:
        for chunk in read_chunks():
            # After the program's end, the rest is still read: the next request follows it.
            with contextlib.suppress(BrokenPipeError):
                while chunk:
                    chunk = chunk[process.stdin.write(chunk) :]
