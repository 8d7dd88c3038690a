"""How a change is taken back: a note with the way back is written to the host before each change. Pure.

The notes are on the host because everything else may be gone when they are needed: the ssh connection, the
operator's machine, or the power. Whoever finds that a run ended before it settled its hosts carries the notes
out: the run itself, the program that held the host's lock for it, the next run, or systemd at the next boot.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, assert_never

from overweave.core.command import Change, change_script
from overweave.core.model import CONTAINER
from overweave.core.render import render, script
from overweave.remote import packages
from overweave.remote.facts.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.before import PATH as RECORD_PATH
from overweave.remote.facts.store.service import UNIT as STORE
from overweave.remote.facts.store.service import UNIT_FILE
from overweave.remote.facts.tunnel import CLOSED, GUARD, PEERS, PRIVATE_KEY, ROUTER
from overweave.remote.facts.tunnel import CONFIG as TUNNEL_CONFIG
from overweave.remote.facts.tunnel import FOLDER as TUNNEL_FOLDER
from overweave.remote.facts.tunnel import UNIT as TUNNEL
from overweave.remote.stores import consul

from .steps import (
    RELOAD,
    AddMember,
    AwaitAgent,
    AwaitLeader,
    ChangeAutolock,
    ChangeRole,
    CheckVersion,
    ClosePorts,
    ConnectContainer,
    ConnectTunnel,
    CreateNetwork,
    DisconnectEndpoint,
    FinishBoot,
    ForgetAgent,
    ForgetQuorum,
    GrantAccess,
    HoldAddresses,
    InitSwarm,
    InstallPackages,
    InstallTunnel,
    InstallUnit,
    JoinGossip,
    JoinSwarm,
    LabelNode,
    LeaveNetwork,
    LeaveSwarm,
    MendRows,
    MoveMember,
    MoveStore,
    PassGate,
    ProvePairs,
    ProvideImage,
    PutKeys,
    ReconnectContainer,
    RecordBefore,
    RecoverQuorum,
    RejoinNetwork,
    RemoveContainer,
    RemoveFile,
    RemoveImage,
    RemoveMember,
    RemoveNetwork,
    RemoveNode,
    RemovePackages,
    RemovePeer,
    RemoveService,
    RemoveTunnel,
    RemoveUnit,
    RemoveVolume,
    RemoveVxlan,
    RenewAuthority,
    RenewJoinTokens,
    RenewUnlockKey,
    ReplaceTunnelKeys,
    ResizeIngress,
    RestartEngine,
    RestoreKeys,
    RestoreStore,
    RetireServer,
    RewireContainer,
    RouteOverlay,
    RunContainer,
    RunService,
    StartContainer,
    StartContainers,
    StartService,
    Step,
    StopContainers,
    TakeOverSwarm,
    TellLeft,
    UnlockSwarm,
    UpgradeEngine,
    WriteFile,
    WriteSecret,
)
from .steps.tunnel import MeshStep

NOTES = f"{STATE_FOLDER}/undo"
UNIT = "/etc/systemd/system/overweave-take-back.service"
ASIDE = ".before"
"""The suffix of a container or file that is set aside while another has its name."""
_SET_ASIDE = """\
docker() { command docker -H unix:///var/run/docker.sock "$@"; }
docker container inspect "$1" > /dev/null 2>&1 || exit 0
docker rm -fv "$2" > /dev/null 2>&1
docker update --restart no "$1" > /dev/null && docker stop -t 5 "$1" > /dev/null && docker rename "$1" "$2"
"""
_COPY_ASIDE = '[ ! -e "$1" ] || [ -e "$2" ] || cp -p "$1" "$2"'
_BRING_BACK = """\
docker container inspect {aside} > /dev/null 2>&1 || exit 0
docker rm -fv {name} > /dev/null 2>&1
docker rename {aside} {name} && docker update --restart always {name} > /dev/null || exit
docker start {name} > /dev/null
"""
_NO_UNIT = """\
systemctl --quiet disable {unit} 2> /dev/null
# One that is stopped at its work has failed, and stays so without its file.
timeout 20 systemctl --quiet stop {units} 2> /dev/null
rm -f {files} /var/lib/systemd/timers/stamp-{unit}
rmdir {folder} 2> /dev/null
systemctl daemon-reload
systemctl --quiet reset-failed {units} 2> /dev/null
true
"""
_RELOAD_TUNNEL = f"! systemctl --quiet is-active {TUNNEL} || systemctl reload {TUNNEL}\n"
_OLD_KEY = (
    f'[ "$(cat {PRIVATE_KEY}{ASIDE} 2> /dev/null | wg pubkey 2> /dev/null)" != {{}} ] || '
    f"mv {PRIVATE_KEY}{ASIDE} {PRIVATE_KEY}\n"
)
_NO_SPARE_KEYS = f"rm -f {PRIVATE_KEY}{ASIDE} {PRIVATE_KEY}.next\n"
_NO_SERVICE = """\
systemctl --quiet disable {unit} 2> /dev/null
timeout 60 systemctl stop {unit} 2> /dev/null
rm -rf {files}
systemctl daemon-reload
systemctl reset-failed {unit} 2> /dev/null
true
"""
_OLD_SERVICE = """\
printf %s {text} > {path}.new && mv {path}.new {path} && systemctl daemon-reload || exit
systemctl --quiet enable {unit}
systemctl reset-failed {unit} 2> /dev/null
# At a boot its engine waits for it, and it for this.
systemctl --no-block {verb} {unit}
"""
_START_SERVICE = "systemctl --quiet enable {0} && systemctl --no-block start {0}\n"
_START = 'sh "${{0%/*}}/take-back" start {}\n'
_REMOVE_IMAGE = """\
# An engine goes on with an upload that was broken off when all of it had arrived.
n=0
until docker image inspect {0} > /dev/null 2>&1; do
  n=$((n + 1))
  [ "$n" -le 10 ] || exit 0
  sleep 0.2
done
docker rmi {0} > /dev/null
"""
LINK = "/etc/systemd/system/multi-user.target.wants/overweave-take-back.service"
TAKE_BACK = (f"{NOTES}/take-back", "now", UNIT, LINK)
"""The script and its arguments that take all noted changes back at once."""


@dataclass(frozen=True)
class Note:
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


def note_of(step: Step, *, swarm_is_new: bool = False) -> Note | None:
    """How to take a step back; None if there is nothing to take back, or no way to do it. ``swarm_is_new``:
    this run has created the swarm, so taking the run back ends it."""
    match step:
        case RecordBefore():
            return Note("file", f"rm -f {RECORD_PATH}\n")
        case WriteFile(replaces=former) if former:
            path, new = shlex.quote(former), shlex.quote(f"{former}.new")
            write = f"printf %s {shlex.quote(step.previous)} > {new} && mv {new} {path}"
            return Note("file", f"{write} && rm -f {shlex.join((step.path, f'{step.path}.new'))}\n")
        case WriteFile(previous=""):
            folder = f"rmdir $(dirname {shlex.quote(step.path)}) 2> /dev/null\n" if step.new_folder else ""
            return Note("file", f"rm -f {shlex.join((step.path, f'{step.path}.new'))}\n{folder}true\n")
        case WriteFile():
            path, new = shlex.quote(step.path), shlex.quote(f"{step.path}.new")
            return Note("file", f"printf %s {shlex.quote(step.previous)} > {new} && mv {new} {path}\n")
        case WriteSecret(there=True):
            path, aside = shlex.quote(step.path), shlex.quote(step.path + ASIDE)
            again = f" || exit\n{RELOAD}" if step.reload else "\n"
            return Note("file", f"[ ! -e {aside} ] || mv {aside} {path}{again}")
        case WriteSecret():
            folder = f"rmdir $(dirname {shlex.quote(step.path)}) 2> /dev/null\n" if step.new_folder else ""
            return Note("file", f"rm -f {shlex.join((step.path, f'{step.path}.new'))}\n{folder}true\n")
        case InstallUnit(previous=previous) if not previous:
            files = shlex.join([name for path in step.files for name in (path, f"{path}.new")])
            units = shlex.join(
                dict.fromkeys(
                    [step.unit, *(path.rpartition("/")[2] for path in step.files if _is_unit(path))]
                )
            )
            return Note("file", _NO_UNIT.format(unit=step.unit, units=units, files=files, folder=step.folder))
        case InstallUnit():
            return Note("file", _write_back(step.previous) + "true\n")
        case InstallPackages():
            removal = change_script(*packages.command("undo", step.manager, step.packages))
            return Note("last", f"{removal.shell()}\n")
        case InstallTunnel(previous=previous) if not previous:
            return Note("last", _run("tunnel-remove.sh", TUNNEL, TUNNEL_FOLDER))
        case ClosePorts(previous=()):
            return Note("last", f"[ ! -e {GUARD} ] || sh {GUARD} down\nrm -f {CLOSED}\n" + _RELOAD_TUNNEL)
        case ClosePorts():
            return Note("last", _write_back({CLOSED: " ".join(step.previous)}) + _RELOAD_TUNNEL)
        case InstallTunnel():
            # An engine that restarts needs the tunnel as it was. Its scripts stay: those of an earlier
            # version would not know the guard that these have written.
            settings = {path: text for path, text in step.previous.items() if path == TUNNEL_CONFIG}
            return Note("service", _write_back(settings) + _RELOAD_TUNNEL)
        case RestartEngine():
            start = _START.format(shlex.join(step.stops)) if step.stops else "true\n"
            return Note("engine" if step.same else "restart", start)
        case ProvideImage():
            return Note("engine", _REMOVE_IMAGE.format(shlex.quote(step.image)))
        case RunContainer(replace=True):
            return Note("engine", _bring_back(step.name))
        case RunContainer():
            volumes = "".join(
                _if_exists("volume", volume, f"docker volume rm {shlex.quote(volume)}")
                for volume in step.new_volumes
            )
            return Note("engine", _call(f"remove container {shlex.quote(step.name)}") + volumes)
        case RunService(previous=""):
            files = shlex.join([step.path, f"{step.path}.new", *([step.new_data] if step.new_data else [])])
            return Note("service", _NO_SERVICE.format(unit=step.unit, files=files))
        case RunService():
            path, text = shlex.quote(step.path), shlex.quote(step.previous)
            verb = "restart" if step.replace else "stop"
            return Note("service", _OLD_SERVICE.format(unit=step.unit, path=path, text=text, verb=verb))
        case StartService():
            return Note("service", f"systemctl --no-block stop {step.unit}\n")
        case MoveStore(to="service"):
            return Note("engine", f"rm -rf {consul.DATA}\n" + _bring_back(consul.CONTAINER))
        case MoveStore():
            volume = _if_exists("volume", consul.VOLUME, f"docker volume rm {consul.VOLUME}")
            return Note("engine", volume + _START_SERVICE.format(STORE))
        case CreateNetwork():
            # A network of the swarm ends with it.
            ends_with_swarm = swarm_is_new and step.spec.get("Attachable") is True
            return (
                None if ends_with_swarm else Note("engine", _call(f"remove network {shlex.quote(step.name)}"))
            )
        case RemoveNetwork(former=former) if former:
            return Note("engine", f'sh "${{0%/*}}/take-back" create {shlex.join(network_words(former))}\n')
        case InitSwarm():
            return Note("engine", _call("leave"))
        case JoinSwarm():
            return Note("engine", _call("leave", "wait"))
        case ConnectContainer():
            words = shlex.join(("docker", "network", "disconnect", "-f", step.network, step.container))
            # The container may not have been connected yet.
            return Note("engine", f"{words} > /dev/null 2>&1\ntrue\n")
        case StartContainer():
            return Note("engine", f"docker stop {shlex.quote(step.name)} > /dev/null\n")
        case (
            MendRows() | DisconnectEndpoint() | RemoveVxlan() | HoldAddresses() | RejoinNetwork() | PutKeys()
        ):
            # They correct a fault that was seen twice, and nobody wants that back. RejoinNetwork itself
            # connects its container again, even if it fails; only a run that is killed in between leaves it
            # disconnected.
            return None
        case (
            RemoveFile()
            | RemoveUnit()
            | RemoveImage()
            | RemoveContainer()
            | RemoveVolume()
            | RemoveNetwork()
            | RemoveService()
            | RemoveTunnel()
            | RemovePackages()
            | LeaveNetwork()
            | LeaveSwarm()
            | RemoveNode()
            | ForgetAgent()
            | TellLeft()
        ):
            # They belong to a removal: the next run goes on with it.
            return None
        case (
            StopContainers()
            | StartContainers()
            | RewireContainer()
            | ReconnectContainer()
            | LabelNode()
            | FinishBoot()
        ):
            # They belong to a move to, from or within a swarm: the same command goes on with it.
            return None
        case ChangeRole() | ChangeAutolock() | UnlockSwarm() | ResizeIngress():
            # They change an existing swarm, or a new one that ends anyway: the next run goes on from there.
            return None
        case RenewAuthority() | RenewJoinTokens() | RenewUnlockKey():
            # The secrets that they replace are no longer trusted.
            return None
        case (
            AwaitAgent()
            | RetireServer()
            | RemovePeer()
            | AddMember()
            | MoveMember()
            | RemoveMember()
            | ForgetQuorum()
            | RecoverQuorum()
            | TakeOverSwarm()
        ):
            # They change a quorum: a host that went back alone would split it.
            return None
        case GrantAccess() | RestoreStore() | RestoreKeys():
            # They change the store of the whole fleet, and no single host can take that back.
            return None
        case UpgradeEngine():
            # Only the operator knows what undoes their own command.
            return None
        case AwaitLeader() | CheckVersion() | JoinGossip() | PassGate() | ProvePairs():
            # They change nothing.
            return None
        case ConnectTunnel() | RouteOverlay() | ReplaceTunnelKeys():
            # They change several hosts: see `notes_on`.
            return None
        case _:
            assert_never(step)


def notes_on(host: str, step: MeshStep) -> tuple[Note, ...]:
    """How one host takes back its part of a step that changes several."""
    match step:
        case ConnectTunnel():
            # A new tunnel goes with all that it knows.
            known = step.previous.get(host)
            return (Note("last", _write_back({PEERS: known}) + _RELOAD_TUNNEL),) if known else ()
        case RouteOverlay():
            text = shlex.quote(step.previous[host].text())
            return (Note("last", f"[ ! -e {ROUTER} ] || printf %s {text} | sh {ROUTER} set\n"),)
        case ReplaceTunnelKeys():
            back = _OLD_KEY.format(shlex.quote(step.keys[host])) + _write_back({PEERS: step.previous[host]})
            return Note("last", back + _NO_SPARE_KEYS + _RELOAD_TUNNEL), Note("settle", _NO_SPARE_KEYS)
        case _:
            assert_never(step)


def note_elsewhere(step: Step) -> tuple[str, Note] | None:
    """The name of another host that has to take something back for this step, and its note.

    It makes the host on which a swarm was created leave last. Engines that leave at the same time may not
    hear each other, and then keep listening on the gossip port ("timeout waiting for leave broadcast", 26.1).
    """
    if isinstance(step, JoinSwarm):
        return step.via, Note("engine", _call(f"forget {shlex.quote(step.address)}"))
    return None


def noted_name(container: str, *, paused: bool) -> str:
    """How the note of a `RestartEngine` names a container that stops with the engine."""
    return f"{container}/paused" if paused else container


def set_aside(step: Step) -> tuple[Change, Note] | None:
    """The command that sets aside what a step replaces, and the note that removes it once the changes are
    settled; None if the step replaces nothing that could be put back."""
    if isinstance(step, WriteSecret) and step.there:
        # The secret is copied on the host: it must not get into a note, nor into this process.
        aside = step.path + ASIDE
        return change_script(_COPY_ASIDE, step.path, aside), Note("settle", f"rm -f {shlex.quote(aside)}\n")
    if isinstance(step, MoveStore) and step.to == CONTAINER:
        remove_service = _NO_SERVICE.format(unit=STORE, files=shlex.join([UNIT_FILE, consul.DATA]))
        return change_script('timeout 60 systemctl stop "$1"', STORE), Note("settle", remove_service)
    if not (isinstance(step, MoveStore) or (isinstance(step, RunContainer) and step.replace)):
        return None
    name = step.name if isinstance(step, RunContainer) else consul.CONTAINER
    aside = name + ASIDE
    remove = _if_exists("container", aside, f"docker rm -fv {shlex.quote(aside)}")
    if isinstance(step, MoveStore):
        remove += _if_exists("volume", consul.VOLUME, f"docker volume rm {consul.VOLUME}")
    if isinstance(step, MoveStore) and step.image:
        remove += _if_exists("image", step.image, f"docker rmi {shlex.quote(step.image)}")
    return change_script(_SET_ASIDE, name, aside), Note("settle", remove)


def write_down(note: Note) -> Change:
    """The command that writes a note to a host. It must run before the change."""
    return change_script(
        script("note-undo.sh"),
        NOTES,
        note.kind,
        script("undo-made.sh") + script("take-back.sh"),
        UNIT,
        LINK,
        render("take-back.service.j2", notes=NOTES, unit=UNIT, link=LINK),
        stdin=note.text.encode(),
    )


def take_back() -> Change:
    """The command that takes all noted changes back. It fails, and prints why, if some of them could not be
    taken back."""
    return change_script('[ ! -e "$1" ] || exec sh "$@"', *TAKE_BACK)


def forget() -> Change:
    """The command that deletes the notes, so that the changes stay."""
    return change_script(script("forget-undo.sh"), NOTES, UNIT, LINK)


def _run(name: str, *words: str) -> str:
    return f"sh -s {shlex.join(words)} <<'END'\n{script(name)}END\n"


def _write_back(previous: Mapping[str, str]) -> str:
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
    flags = {"--attachable": "Attachable", "--internal": "Internal"}
    return [*words, *(flag for flag, key in flags.items() if spec.get(key)), spec["Name"]]


def _is_unit(path: str) -> bool:
    return path.startswith("/etc/systemd/system/")


def _bring_back(name: str) -> str:
    return _BRING_BACK.format(name=shlex.quote(name), aside=shlex.quote(name + ASIDE))


def _call(function: str, more: str = "") -> str:
    """A line that calls a function of undo-made.sh and passes it the note."""
    return f'sh "${{0%/*}}/take-back" {function} "$0"{more and f" {more}"}\n'


def _if_exists(kind: str, name: str, command: str) -> str:
    return f"! docker {kind} inspect {shlex.quote(name)} > /dev/null 2>&1 || {command} > /dev/null || exit\n"
