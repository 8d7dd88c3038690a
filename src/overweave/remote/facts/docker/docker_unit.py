"""docker.service as systemd sees it: its files, its effective ExecStart and its process."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from posixpath import basename

from overweave.core.command import CommandResult, Query, query, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.base.parsing import parse_properties
from overweave.remote.facts.base.question import define_question

UNIT = "docker.service"
DROP_IN_FOLDER = "/etc/systemd/system/docker.service.d"
DROP_IN = f"{DROP_IN_FOLDER}/zz-overweave.conf"
"""systemd applies drop-ins in the order of their names. This one comes after ``override.conf``, which
`systemctl edit docker` writes."""
FORMER_DROP_IN = f"{DROP_IN_FOLDER}/90-overweave.conf"
"""The drop-in that earlier versions wrote. It stays until it has to change."""

_STATE_PROPERTIES = "LoadState,ActiveState,MainPID,ExecMainStartTimestampMonotonic"
_SHOW_UNIT_SCRIPT = (
    ': "${overweave_unit=$(for _ in 1 2 3 4 5; do '
    f"systemctl show {UNIT} -p {_STATE_PROPERTIES} 2> /dev/null && break; "
    '[ -d /run/systemd/system ] || break; sleep 1; done)}"'
)
"""It waits for a systemd that is executing itself anew. A batch runs it first, and so waits, too."""
_EXTRACT_PID_SCRIPT = "pid=${overweave_unit#*MainPID=}; pid=${pid%%[!0-9]*}"


def query_engine_process(text: str, *arguments: str, private: bool = False) -> Query:
    """Build a read-only shell script from ``text``, as `query_script` does, with two variables predefined.

    ``$pid`` is dockerd's process ID, or 0 while it is down. ``$overweave_unit`` is the output of
    `systemctl show` for docker.service. Scripts that are sent in one batch share a single `systemctl`
    call.
    """
    return replace(
        query_script(f"{_SHOW_UNIT_SCRIPT}; {_EXTRACT_PID_SCRIPT}\n{text}", *arguments, private=private),
        shared=_SHOW_UNIT_SCRIPT,
    )


NAMESPACES_SCRIPT = """\
readlink /proc/1/ns/net /proc/$pid/task/*/ns/net; echo
awk '$4 ~ /^net:/ { print $4 }' /proc/self/mountinfo
"""
"""Prints the network namespaces of the host, of the engine's threads, and those that are mounted, as
Docker's are while it uses them.

The host's is that of process 1, because the engine's first thread may be one that watches an overlay
(measured).
"""

DELAYED_NAMESPACES_QUERY = query_engine_process("sleep 0.5\n" + NAMESPACES_SCRIPT)
STORE_FLAG = "--cluster-store="


@frozen
class DockerUnit:
    """The configuration of docker.service on a host, and the state of its dockerd process.

    - ``exec_start``: the command line that systemd would use without Overweave's drop-in.
    - ``drop_in``: the text of Overweave's drop-in; "" without one.
    - ``drop_ins``: the paths of Overweave's drop-ins, of which the last takes effect; just `DROP_IN` if
      none is installed.
    - ``overridden_by``: the path of a drop-in that sorts after Overweave's and sets ExecStart; "" without
      one.
    - ``arguments``: the running dockerd's arguments; empty while it is down.
    - ``started``: when dockerd started, in microseconds since boot. A change reveals a restart.
    - ``stray_threads``: the number of dockerd threads that are stuck in a deleted network namespace. The
      module `anchor` explains the cause.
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
        """Whether another drop-in that sets ExecStart sorts even after `DROP_IN`, so that Overweave can't
        override it."""
        return basename(self.overridden_by) > basename(DROP_IN)


@define_question(
    query_engine_process('echo "$overweave_unit"'),
    query("systemctl", "cat", UNIT),
    query_file('cat "$1"', FORMER_DROP_IN),
    query_file('cat "$1"', DROP_IN),
    query_engine_process('cat "/proc/$pid/cmdline" 2>/dev/null'),
    query_engine_process(NAMESPACES_SCRIPT),
    # The variables that EnvironmentFile= passes to ExecStart, such as $DOCKER_OPTS in Debian's unit.
    query("grep", "-hsv", "^ *#", "/etc/default/docker", "/etc/sysconfig/docker"),
)
def question(*results: CommandResult) -> DockerUnit | Absent:
    """Read the files and the state of docker.service, and its process; `Absent` if systemd has no such
    unit."""
    unit_state, files, former_drop_in, drop_in, arguments, namespaces, environment = results
    state = parse_properties(unit_state.stdout)
    # `systemctl cat` prints the other files and fails if a drop-in that systemd has read is gone. A run that
    # was interrupted before the reload leaves the host like that.
    if state.get("LoadState") != "loaded" or (not files.ok and "[Service]" not in files.stdout):
        return Absent(f"systemd has no unit {UNIT}")
    settings = parse_exec_starts(files.stdout)
    overweave_drop_ins = {FORMER_DROP_IN: former_drop_in.stdout, DROP_IN: drop_in.stdout}
    drop_ins = tuple(path for path, text in overweave_drop_ins.items() if text) or (DROP_IN,)
    # systemd applies drop-ins in the order of their file names, from all folders.
    overriding = [
        path
        for path, value in settings
        if value
        and path.endswith(".conf")
        and path not in overweave_drop_ins
        and basename(path) > basename(drop_ins[-1])
    ]
    return DockerUnit(
        exec_start=pick_effective_exec_start(
            [value for path, value in settings if path not in overweave_drop_ins]
        ),
        drop_in=overweave_drop_ins[drop_ins[-1]],
        overridden_by=overriding[-1] if overriding else "",
        active=state.get("ActiveState") in ("active", "reloading"),
        main_pid=int(state.get("MainPID") or 0),
        started=int(state.get("ExecMainStartTimestampMonotonic") or 0),
        arguments=tuple(arguments.stdout.rstrip("\0").split("\0")) if arguments.stdout else (),
        environment=environment.stdout,
        stray_threads=count_stray_threads(namespaces.stdout),
        drop_ins=drop_ins,
    )


def confirm_stray_threads(unit: DockerUnit | Absent, reader: Reader) -> DockerUnit | Absent:
    """Recount, after a short delay, the dockerd threads that seem stuck in a deleted network namespace, and
    return ``unit`` with the lower count.

    One count is not enough, because a container that is just starting or stopping looks the same.
    """
    if isinstance(unit, Absent) or not unit.stray_threads:
        return unit
    (second_result,) = reader.ask(DELAYED_NAMESPACES_QUERY)
    return replace(unit, stray_threads=min(unit.stray_threads, count_stray_threads(second_result.stdout)))


def count_stray_threads(namespaces: str) -> int:
    """Count dockerd's threads in a network namespace that is neither the host's nor one that Docker still
    uses, from the output of `NAMESPACES_SCRIPT`."""
    threads, _, used = namespaces.partition("\n\n")
    host_namespace, *thread_namespaces = threads.split("\n")
    return sum(
        namespace not in (host_namespace, *used.split("\n")) for namespace in thread_namespaces if namespace
    )


def parse_exec_starts(cat_output: str) -> list[tuple[str, str]]:
    """Return every ``ExecStart=`` in the output of ``systemctl cat``, in order, with the path of its file.

    `systemctl show` can't be used for this, because it prints the words without their quotes.
    """
    settings: list[tuple[str, str]] = []
    path, section, pending, previous_line = "", "", "", ""
    for raw in cat_output.splitlines():
        # The header of a file follows an empty line. Elsewhere, a comment may look like one.
        if not previous_line.strip() and not pending and re.fullmatch(r"# /\S+\.(service|conf)", raw):
            path, section = raw[2:], ""
        previous_line = raw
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


def pick_effective_exec_start(values: Sequence[str]) -> str:
    """Return the ExecStart that systemd would run. An empty assignment deletes the lines before it."""
    return values[-1] if values else ""
