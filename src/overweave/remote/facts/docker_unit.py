"""docker.service as systemd sees it: its files, its effective ExecStart and its process."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from posixpath import basename

from overweave.core.command import Query, Result, query, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader

from .absent import Absent
from .parsing import properties
from .question import asks

UNIT = "docker.service"
DROP_IN_FOLDER = "/etc/systemd/system/docker.service.d"
DROP_IN = f"{DROP_IN_FOLDER}/zz-overweave.conf"
"""systemd applies drop-ins in the order of their names. This one comes after ``override.conf``, which
`systemctl edit docker` writes."""
FORMER_DROP_IN = f"{DROP_IN_FOLDER}/90-overweave.conf"
"""What earlier versions wrote. It stays until it has to change."""

_STATE = "LoadState,ActiveState,MainPID,ExecMainStartTimestampMonotonic"
_SHOW = f': "${{overweave_unit=$(systemctl show {UNIT} -p {_STATE} 2> /dev/null)}}"'
_PID = "pid=${overweave_unit#*MainPID=}; pid=${pid%%[!0-9]*}"


def query_engine_process(text: str, *arguments: str, private: bool = False) -> Query:
    """As `query_script`, with the id of the engine's process in ``$pid``, 0 while it is down, and its unit's
    state in ``$overweave_unit``. All such queries of a round trip share one `systemctl`."""
    return replace(query_script(f"{_SHOW}; {_PID}\n{text}", *arguments, private=private), shared=_SHOW)


NAMESPACES = """\
readlink /proc/1/ns/net /proc/$pid/task/*/ns/net; echo
stat -L -c 'net:[%i]' /run/docker/netns/* 2>/dev/null
"""
"""Prints the network namespaces of the host, of the engine's threads, and those that Docker created and still
uses.

The host's is that of process 1, because the engine's first thread may be one that watches an overlay
(measured).
"""

NAMESPACES_AGAIN = query_engine_process("sleep 0.5\n" + NAMESPACES)
STORE_FLAG = "--cluster-store="


@frozen
class Unit:
    """The unit's settings, and the state of the engine.

    - ``exec_start`` is the line that systemd would use without Overweave's drop-in.
    - ``drop_in`` is the text of Overweave's drop-in, "" without one.
    - ``drop_ins`` are the paths of Overweave's drop-ins. The last one counts; without one it is `DROP_IN`.
    - ``overridden_by`` is another drop-in that sorts after it and sets ExecStart, "" without one.
    - ``arguments`` are those of the running engine, empty while it is down.
    - ``started`` is in microseconds since the boot, so it differs between two starts of one boot.
    - ``stray_threads`` counts the engine's threads that are stuck in a namespace that no longer exists: see
      `anchor`.
    """

    exec_start: str
    drop_in: str
    overridden_by: str
    active: bool
    main_pid: int
    started: int
    arguments: tuple[str, ...]
    environment: str
    stray_threads: int = 0
    drop_ins: tuple[str, ...] = (DROP_IN,)

    @property
    def uses_store(self) -> bool:
        """Whether the running engine has a cluster store."""
        return any(flag.startswith(STORE_FLAG) for flag in self.arguments)

    @property
    def will_use_store(self) -> bool:
        """Whether the engine has a cluster store now, or gets one at its next start by Overweave's
        drop-in."""
        return self.uses_store or STORE_FLAG in self.drop_in

    @property
    def always_overridden(self) -> bool:
        """Whether the other drop-in sorts even after `DROP_IN`."""
        return basename(self.overridden_by) > basename(DROP_IN)


@asks(
    query_engine_process('echo "$overweave_unit"'),
    query("systemctl", "cat", UNIT),
    query_file('cat "$1"', FORMER_DROP_IN),
    query_file('cat "$1"', DROP_IN),
    query_engine_process('cat "/proc/$pid/cmdline" 2>/dev/null'),
    query_engine_process(NAMESPACES),
    # The variables that EnvironmentFile= passes to ExecStart, such as $DOCKER_OPTS in Debian's unit.
    query("grep", "-hsv", "^ *#", "/etc/default/docker", "/etc/sysconfig/docker"),
)
def question(*results: Result) -> Unit | Absent:
    shown, files, former_drop_in, drop_in, arguments, namespaces, environment = results
    state = properties(shown.stdout)
    # `systemctl cat` prints the other files and fails if a drop-in that systemd has read is gone. A run that
    # was interrupted before the reload leaves the host like that.
    if state.get("LoadState") != "loaded" or (not files.ok and "[Service]" not in files.stdout):
        return Absent(f"systemd has no unit {UNIT}")
    settings = exec_starts(files.stdout)
    ours = {FORMER_DROP_IN: former_drop_in.stdout, DROP_IN: drop_in.stdout}
    drop_ins = tuple(path for path, text in ours.items() if text) or (DROP_IN,)
    # systemd applies drop-ins in the order of their file names, from all folders.
    later = [
        path
        for path, value in settings
        if value and path.endswith(".conf") and path not in ours and basename(path) > basename(drop_ins[-1])
    ]
    return Unit(
        exec_start=effective([value for path, value in settings if path not in ours]),
        drop_in=ours[drop_ins[-1]],
        overridden_by=later[-1] if later else "",
        active=state.get("ActiveState") in ("active", "reloading"),
        main_pid=int(state.get("MainPID") or 0),
        started=int(state.get("ExecMainStartTimestampMonotonic") or 0),
        arguments=tuple(arguments.stdout.rstrip("\0").split("\0")) if arguments.stdout else (),
        environment=environment.stdout,
        stray_threads=stray_threads(namespaces.stdout),
        drop_ins=drop_ins,
    )


def confirm_stray_threads(unit: Unit | Absent, reader: Reader) -> Unit | Absent:
    """Check a second time if threads seem stray. A container that just starts or stops looks the same."""
    if isinstance(unit, Absent) or not unit.stray_threads:
        return unit
    (again,) = reader.ask(NAMESPACES_AGAIN)
    return replace(unit, stray_threads=min(unit.stray_threads, stray_threads(again.stdout)))


def stray_threads(namespaces: str) -> int:
    """Count the threads in a namespace that is neither the host's nor one that Docker still uses."""
    threads, _, used = namespaces.partition("\n\n")
    hosts, *others = threads.split("\n")
    return sum(namespace not in (hosts, *used.split("\n")) for namespace in others if namespace)


def exec_starts(cat: str) -> list[tuple[str, str]]:
    """Every ``ExecStart=`` in the output of ``systemctl cat``, in order, with the path of its file.

    `systemctl show` can't be used for this, because it prints the words without their quotes.
    """
    settings: list[tuple[str, str]] = []
    path, section, pending, before = "", "", "", ""
    for raw in cat.splitlines():
        # The header of a file follows an empty line. Elsewhere, a comment may look like one.
        if not before.strip() and not pending and re.fullmatch(r"# /\S+\.(service|conf)", raw):
            path, section = raw[2:], ""
        before = raw
        if raw.lstrip().startswith(("#", ";")):
            continue
        line = pending + raw.strip() if pending else raw
        pending = ""
        if line.endswith("\\"):
            pending = line[:-1].rstrip() + " "
        elif line.startswith("["):
            section = line.strip()
        elif section == "[Service]":
            key, separator, value = line.partition("=")
            if separator and key.strip() == "ExecStart":
                settings.append((path, value.strip()))
    return settings


def effective(values: Sequence[str]) -> str:
    """The line that systemd would run. An empty assignment deletes the lines before it."""
    return values[-1] if values else ""
