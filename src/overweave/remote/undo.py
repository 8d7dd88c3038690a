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
from overweave.core.render import render, script
from overweave.remote.facts.before import FOLDER as STATE_FOLDER

UNDO_FOLDER = f"{STATE_FOLDER}/undo"
UNIT = "/etc/systemd/system/overweave-take-back.service"
ASIDE = ".before"
"""The suffix of a container or file that is set aside while another has its name."""
_SET_ASIDE = """\
docker() { command docker -H unix:///var/run/docker.sock "$@"; }
docker container inspect "$1" > /dev/null 2>&1 || exit 0
docker rm -fv "$2" > /dev/null 2>&1
docker update --restart no "$1" > /dev/null || exit
move() { docker stop -t 5 "$1" > /dev/null && docker rename "$1" "$2"; }
move "$@" 2> /dev/null || move "$@"
"""
"""The boot unit may start the container just after the stop, and Docker 20.10 can't rename one that runs on a
swarm's overlay. So there is a second try."""
_BRING_BACK = """\
docker container inspect {aside} > /dev/null 2>&1 || exit 0
docker rm -fv {name} > /dev/null 2>&1
docker rename {aside} {name} && docker update --restart always {name} > /dev/null || exit
docker start {name} > /dev/null
"""
LINK = "/etc/systemd/system/multi-user.target.wants/overweave-take-back.service"
ROLL_BACK = (f"{UNDO_FOLDER}/take-back", "now", UNIT, LINK)
"""The script and its arguments that roll back all recorded changes at once."""


@frozen
class UndoRecord:
    """``text`` is a POSIX shell script that may run twice. ``kind`` says when it runs:

    - ``file``: first, without an engine
    - ``service``: after those, also without an engine
    - ``restart``: the engine is restarted, then this runs
    - ``engine``: while the engine runs
    - ``last``: after all of these
    - ``settle``: only if the changes stay
    """

    kind: str
    text: str


def recorded_name(container: str, *, paused: bool) -> str:
    """How the undo record of a `RestartEngine` names a container that stops with the engine."""
    return f"{container}/paused" if paused else container


def write_record(record: UndoRecord) -> Change:
    """The command that writes an undo record to a host. It must run before the change."""
    return change_script(
        script("note-undo.sh"),
        UNDO_FOLDER,
        record.kind,
        script("undo-made.sh") + script("take-back.sh"),
        UNIT,
        LINK,
        render("take-back.service.j2", notes=UNDO_FOLDER, unit=UNIT, link=LINK),
        stdin=record.text.encode(),
    )


def roll_back() -> Change:
    """The command that rolls back all recorded changes. It fails, and prints why, if some of them remain."""
    return change_script('[ ! -e "$1" ] || exec sh "$@"', *ROLL_BACK)


def forget() -> Change:
    """The command that deletes the undo records, so that the changes stay."""
    return change_script(script("forget-undo.sh"), UNDO_FOLDER, UNIT, LINK)


def write_back(previous: Mapping[str, str]) -> str:
    return "".join(
        f"printf %s {shlex.quote(text)} > {shlex.quote(path)}\n" for path, text in previous.items()
    )


def network_words(spec: Mapping[str, Any]) -> list[str]:
    """What to write after ``docker network create`` for the body of ``POST /networks/create``."""
    words = ["--driver", spec["Driver"]]
    for pool in spec["IPAM"]["Config"]:
        words += ["--subnet", pool["Subnet"]]
        words += ["--ip-range", pool["IPRange"]] if pool.get("IPRange") else []
        words += ["--gateway", pool["Gateway"]] if pool.get("Gateway") else []
        for name, address in (pool.get("AuxiliaryAddresses") or {}).items():
            words += ["--aux-address", f"{name}={address}"]
    for flag, values in (("--opt", spec["Options"]), ("--label", spec.get("Labels") or {})):
        for key, value in values.items():
            words += [flag, f"{key}={value}"]
    words += ["--ipv6"] if any(":" in pool["Subnet"] for pool in spec["IPAM"]["Config"]) else []
    flags = {"--attachable": "Attachable", "--internal": "Internal"}
    return [*words, *(flag for flag, key in flags.items() if spec.get(key)), spec["Name"]]


def container_aside(name: str, then: str = "") -> tuple[Change, UndoRecord]:
    """The command that sets a container aside, and the undo record that removes it and runs ``then``."""
    aside = name + ASIDE
    remove = if_exists("container", aside, f"docker rm -fv {shlex.quote(aside)}")
    return change_script(_SET_ASIDE, name, aside), UndoRecord("settle", remove + then)


def files_aside(paths: Sequence[str]) -> tuple[Change, UndoRecord]:
    """The command that keeps a copy of a unit's files, and the undo record that removes the copies."""
    copy = f'for file; do [ ! -e "$file" ] || cp -p "$file" "$file{ASIDE}" || exit; done\n'
    remove = UndoRecord("settle", f"rm -f {shlex.join(path + ASIDE for path in paths)}\n")
    return change_script(copy, *paths), remove


def files_back(paths: Sequence[str]) -> str:
    return f"""\
for file in {shlex.join(paths)}; do
  rm -f "$file.new"
  [ ! -e "$file{ASIDE}" ] || mv "$file{ASIDE}" "$file" || exit
done
systemctl daemon-reload
"""


def bring_back(name: str) -> str:
    return _BRING_BACK.format(name=shlex.quote(name), aside=shlex.quote(name + ASIDE))


def call(function: str, more: str = "") -> str:
    """A line that calls a function of undo-made.sh and passes it the undo record."""
    return f'sh "${{0%/*}}/take-back" {function} "$0"{more and f" {more}"}\n'


def if_exists(kind: str, name: str, command: str) -> str:
    return f"! docker {kind} inspect {shlex.quote(name)} > /dev/null 2>&1 || {command} > /dev/null || exit\n"
