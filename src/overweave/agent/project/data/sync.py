"""Brings an unfinished copy up to date with rsync, while a service may still write to its source.

The source runs a confined daemon on its standard streams, and the target pulls. The tool relays the two
streams.
"""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import tempfile
import threading
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.placement import RecordFields
from overweave.agent.project.base.frames import CHUNK_BYTES, COPIED, Failure, send_frame
from overweave.agent.project.base.host_project import OUTPUT_LINES, HostProject, run_program, start_program
from overweave.agent.project.files.origins import NOT_DATA, walk_paths

from .daemon import ADDRESS, list_attribute_rules, start_daemon
from .places import locate_data, locate_unfinished
from .streams import relay_streams

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

MIN_VERSION = (3, 1, 3)
"""The first that filters attributes, and compares times to the nanosecond."""
FIRST_TO_NEGOTIATE = (3, 2)
"""It agrees on a compression, usually zstd. Some older builds have only that of -zz."""
BY_TIMES, BY_CONTENTS, WITHOUT_BASE = "times", "contents", "without base"
"""How a pass finds what differs. The last goes by the times, and builds no file on an old one."""
OPTIONS = (
    # Never --sparse: see holes.py. ACLs travel as attributes, which unlike --acls keeps each as it is.
    *("--archive", "--hard-links", "--numeric-ids", "--inplace", "--modify-window=-1"),
    *("--xattrs", "--xattrs"),  # The second is for the attributes of rsync's own --fake-super.
    *("--info=progress2", "--no-human-readable", "--blocking-io"),
)
CLIENT = 'exec rsync "$@" 3<&0 4>&1 < /dev/null >&2'
REMOTE_SHELL = "sh -c 'exec 5<&0; cat <&5 >&4 & exec cat <&3 4>&- 5<&-'"
"""Together, these two lead the client's connection to its standard streams. The client waits for its
shell, so that has to end when the daemon does."""
PROGRESS = re.compile(rb"\s*(\d+) +\d+% ")
IS_PARTIAL, HAS_VANISHED = 23, 24
"""Exit codes that a changing source causes. Only the comparison after the last pass decides."""
MAX_FUZZY_FILES = 10_000
"""To find a renamed file, rsync compares each new name with all others in its folder."""


class PassSettings(TypedDict):
    """The source has this ``size``, and ``is_small`` if it `has_few_files`. Both hosts' rsync
    ``negotiates``, or else one is older. A pass ``keeps_labels`` if both hosts have SELinux."""

    size: int
    is_small: bool
    negotiates: bool
    keeps_labels: bool


def find_rsync() -> list[int]:
    """Return the version of the host's rsync; nothing if it has none that is good enough."""
    text = run_program("", "rsync", "--version") if shutil.which("rsync") else ""
    found = re.search(r"version v?(\d+)\.(\d+)\.(\d+)", text)
    version = tuple(map(int, found.groups())) if found else ()
    lacks_feature = re.search(r"\bno (xattrs|inplace)", text)
    return list(version) if version >= MIN_VERSION and not lacks_feature else []


def has_few_files(top: str) -> bool:
    return not any(itertools.islice(walk_paths(top), MAX_FUZZY_FILES, None))


def serve_changes(project: HostProject, key: str, paths: RecordFields) -> None:
    """Answer the `fetch_changes` of another host. That one reports what goes wrong here."""
    project.set_fields(paths)
    with start_daemon(locate_data(project, key).path) as process:
        relay_streams(process.stdin, process.stdout)


def fetch_changes(
    project: HostProject, key: str, method: str, settings: PassSettings, skipped: Sequence[str]
) -> None:
    """Update the copy that `prepare_copy` has begun, apart from the ``skipped`` files."""
    path = locate_data(project, key).path
    copy = f"{locate_unfinished(path)}/copy"
    options = (*OPTIONS, *_choose_options(copy, method, settings), f"--rsh={REMOTE_SHELL}")
    pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with tempfile.NamedTemporaryFile(dir="/run", prefix="overweave-") as rules:
        rules.writelines(os.fsencode(rule) + b"\0" for rule in _list_rules(settings, skipped))
        rules.flush()
        words = (*options, "--from0", f"--filter=merge {rules.name}", ADDRESS, f"{copy}/")
        with start_program("", "sh", "-c", CLIENT, "sh", *words, **pipes) as process:
            report = _Report(process.stderr)
            relay_streams(process.stdin, process.stdout, report.send_progress)
            report.reader.join()
    _judge_pass(path, process.returncode, "\n".join(report.lines))
    # Later, the service waits for this.
    run_program(f"{path} can't be written", "sync", "-f", copy)


def _choose_options(copy: str, method: str, settings: PassSettings) -> list[str]:
    compression = "-z" if settings["negotiates"] else "-zz"
    if method == WITHOUT_BASE:
        return [compression, "--whole-file", "--delete-during"]
    options = [compression, "--no-whole-file", *["--checksum"] * (method == BY_CONTENTS)]
    # A database renames its old logs. To use them as a base, rsync has to delete last, which takes room.
    if settings["is_small"] and has_few_files(copy) and shutil.disk_usage(copy).free > settings["size"]:
        return [*options, "--fuzzy", "--delete-delay"]
    return [*options, "--delete-during"]


def _list_rules(settings: PassSettings, skipped: Sequence[str]) -> Iterator[str]:
    """Yield rsync's filter rules. It deletes from the copy what is hidden, and leaves what is excluded."""
    yield from (f"hide /{name}" for name in NOT_DATA)
    for name in skipped:
        # A backslash escapes only in a pattern that has a wildcard.
        yield "- /" + (re.sub(r"[*?[\\]", r"\\\g<0>", name) if re.search(r"[*?[]", name) else name)
    # Only for the receiver: 3.1.3 would pass them on as rules for files.
    yield from list_attribute_rules("xr", keeps_labels=settings["keeps_labels"])


def _judge_pass(path: str, status: int, output: str) -> None:
    """Raise `Failure` if further passes would be in vain."""
    if "No space left" in output or "quota exceeded" in output:
        shutil.rmtree(locate_unfinished(path), ignore_errors=True)
        raise Failure(f"{path} can't be written", output)
    if refusals := [line for line in output.splitlines() if "setxattr" in line and "not supported" in line]:
        raise Failure(
            f"the file system of {path} can't keep the data's ACLs or extended attributes",
            refusals[0],
            "turn those on there, or remove them from the data with `setfacl -b` or `setfattr -x`",
        )
    if status not in (0, IS_PARTIAL, HAS_VANISHED):
        raise Failure(f"rsync can't copy to {path}", output)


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
