"""How a change is rolled back: before each change, an undo record is written to the host. Pure.

The records are on the host because everything else may be gone when they are needed: the ssh connection, the
operator's machine, or the power. Whoever finds that a run ended without a commit runs them: the run itself,
the program that held the host's lock for it, the next run, or systemd at the next boot.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script, render_template

from .facts.system.before import FOLDER as STATE_FOLDER

UNDO_FOLDER = f"{STATE_FOLDER}/undo"
UNIT = "/etc/systemd/system/overweave-take-back.service"
ASIDE_SUFFIX = ".before"
"""The suffix of a container or file that is set aside while another has its name."""
_SET_ASIDE = """\
docker() { command docker -H unix:///var/run/docker.sock "$@"; }
docker container inspect "$1" > /dev/null 2>&1 || exit 0
docker rm -fv "$2" > /dev/null 2>&1
docker update --restart no "$1" > /dev/null || exit
move() { docker stop -t 5 "$1" > /dev/null && docker rename "$1" "$2"; }
move "$@" 2> /dev/null || move "$@"
"""
"""Stops a container and renames it.

The boot unit may start the container just after the stop, and Docker 20.10 can't rename one that runs on a
swarm's overlay. So there is a second try.
"""
_RESTORE_CONTAINER = """\
docker container inspect {aside} > /dev/null 2>&1 || exit 0
docker rm -fv {name} > /dev/null 2>&1
docker rename {aside} {name} && docker update --restart always {name} > /dev/null || exit
sh "${{0%/*}}/take-back" start {name}
[ "$(docker container inspect --format '{{{{.State.Running}}}}' {name})" = true ]
"""
UNIT_LINK = "/etc/systemd/system/multi-user.target.wants/overweave-take-back.service"
ROLLBACK_ARGV = (f"{UNDO_FOLDER}/take-back", "now", UNIT, UNIT_LINK)
"""The script and its arguments that roll back all recorded changes at once."""


@frozen
class UndoRecord:
    """A script that a host keeps to roll back one change, or to clean up once the change is committed.

    ``text`` is a POSIX shell script, which must be safe to run twice. ``kind`` says when it runs:

    - ``file``: first in a rollback, when Docker may be down.
    - ``service``: after the ``file`` scripts, when Docker may still be down.
    - ``restart``: after a restart of Docker, which this kind triggers.
    - ``engine``: while Docker is running.
    - ``last``: at the end of a rollback.
    - ``settle``: on commit, and never in a rollback.
    """

    kind: str
    text: str


def join_records(records: Sequence[UndoRecord]) -> UndoRecord:
    """Return a record that runs all of these, which have one kind, and fails if any of them fails."""
    scripts = "".join(f"(\n{record.text}\n) || failed=1\n" for record in reversed(records))
    return UndoRecord(records[0].kind, f'failed=0\n{scripts}exit "$failed"\n')


def format_recorded_container(container: str, *, paused: bool) -> str:
    """Return a container's entry in the rollback script that starts containers after an engine restart: its
    name, with /paused appended if it was paused."""
    return f"{container}/paused" if paused else container


def build_write_record_command(record: UndoRecord) -> Change:
    """Return the command that saves a rollback script on a host. It must run before the change that the
    script undoes."""
    return change_script(
        read_bundled_script("remote/note-undo.sh"),
        UNDO_FOLDER,
        record.kind,
        "".join(
            read_bundled_script(f"remote/{name}.sh")
            for name in ("swarm-address", "overlay-namespaces", "restore-names", "undo-made", "take-back")
        ),
        UNIT,
        UNIT_LINK,
        render_template("remote/take-back.service.j2", notes=UNDO_FOLDER, unit=UNIT, link=UNIT_LINK),
        stdin=record.text.encode(),
    )


def build_rollback_command() -> Change:
    """The command that rolls back all recorded changes. It fails, and prints why, if some of them remain."""
    return change_script('[ ! -e "$1" ] || exec sh "$@"', *ROLLBACK_ARGV)


def build_commit_command() -> Change:
    """Return the command that makes a host's changes permanent by deleting its saved rollback scripts."""
    return change_script(read_bundled_script("remote/forget-undo.sh"), UNDO_FOLDER, UNIT, UNIT_LINK)


def render_rewrite_files(previous: Mapping[str, str]) -> str:
    """Return shell code that writes the previous text of each file, given by path."""
    return "".join(
        f"printf %s {shlex.quote(text)} > {shlex.quote(path)}\n" for path, text in previous.items()
    )


def build_network_create_args(spec: Mapping[str, Any]) -> list[str]:
    """Translate the body of ``POST /networks/create`` into arguments of ``docker network create``."""
    arguments = ["--driver", spec["Driver"]]
    for pool in spec["IPAM"]["Config"]:
        arguments += ["--subnet", pool["Subnet"]]
        arguments += ["--ip-range", pool["IPRange"]] if pool.get("IPRange") else []
        arguments += ["--gateway", pool["Gateway"]] if pool.get("Gateway") else []
        for name, address in (pool.get("AuxiliaryAddresses") or {}).items():
            arguments += ["--aux-address", f"{name}={address}"]
    for flag, values in (("--opt", spec["Options"]), ("--label", spec.get("Labels") or {})):
        for key, value in values.items():
            arguments += [flag, f"{key}={value}"]
    arguments += ["--ipv6"] if any(":" in pool["Subnet"] for pool in spec["IPAM"]["Config"]) else []
    flags = {"--attachable": "Attachable", "--internal": "Internal"}
    return [*arguments, *(flag for flag, key in flags.items() if spec.get(key)), spec["Name"]]


def plan_container_backup(name: str, then: str = "") -> tuple[Change, UndoRecord]:
    """Return the command that stops and renames a container as a backup, and the cleanup script that deletes
    it on commit and runs the shell code ``then``."""
    aside = name + ASIDE_SUFFIX
    remove = render_if_exists("container", aside, f"docker rm -fv {shlex.quote(aside)}")
    return change_script(_SET_ASIDE, name, aside), UndoRecord("settle", remove + then)


def plan_file_backups(paths: Sequence[str]) -> tuple[Change, UndoRecord]:
    """Return the command that makes backup copies of files, and the cleanup script that deletes the copies
    once the changes are committed."""
    copy = f'for file; do [ ! -e "$file" ] || cp -p "$file" "$file{ASIDE_SUFFIX}" || exit; done\n'
    remove = UndoRecord("settle", f"rm -f {shlex.join(path + ASIDE_SUFFIX for path in paths)}\n")
    return change_script(copy, *paths), remove


def render_restore_files(paths: Sequence[str]) -> str:
    """Return shell code that restores the copies that `plan_file_backups` made, and reloads systemd."""
    return f"""\
for file in {shlex.join(paths)}; do
  rm -f "$file.new"
  [ ! -e "$file{ASIDE_SUFFIX}" ] || mv "$file{ASIDE_SUFFIX}" "$file" || exit
done
systemctl daemon-reload
"""


def render_restore_container(name: str) -> str:
    """Return shell code that restores and starts a container that `plan_container_backup` set aside."""
    return _RESTORE_CONTAINER.format(name=shlex.quote(name), aside=shlex.quote(name + ASIDE_SUFFIX))


def render_start_containers(ids: Sequence[str]) -> str:
    """Return a line for a rollback script that starts those of some containers that still exist."""
    return f'sh "${{0%/*}}/take-back" start {shlex.join(ids)}\n'


def render_undo_call(function: str, more: str = "") -> str:
    """Return a line for a rollback script that calls a shell function of undo-made.sh.

    ``function`` is the function's name and any leading arguments. The path of the calling rollback script
    is passed next, followed by the arguments in ``more``. The caller must shell-quote all arguments.
    """
    return f'sh "${{0%/*}}/take-back" {function} "$0"{more and f" {more}"}\n'


def render_if_exists(kind: str, name: str, command: str) -> str:
    """Return a shell line that runs ``command`` if the Docker object of this kind and name exists."""
    return f"! docker {kind} inspect {shlex.quote(name)} > /dev/null 2>&1 || {command} > /dev/null || exit\n"
