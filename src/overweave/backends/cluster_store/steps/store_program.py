"""Steps on the store's service, and on its data on a host."""

from __future__ import annotations

import shlex
from dataclasses import field

from overweave.backends.cluster_store.facts.service import UNIT, UNIT_FILE
from overweave.backends.cluster_store.stores.consul import CONFIG, CONTAINER, DATA, SECRETS, VOLUME
from overweave.core.command import Change, change_script, query_script
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import SERVICE
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Writer
from overweave.remote.ask_systemd import ASK_SYSTEMD
from overweave.remote.facts.base.parsing import parse_uint
from overweave.remote.steps.base import HostStep, Removal, make_start_error
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.unit_start import START_UNIT
from overweave.remote.steps.units import INSTALL_UNIT
from overweave.remote.undo import (
    UndoRecord,
    plan_container_backup,
    render_if_exists,
    render_restore_container,
)

CRASH_LOOP_RESTARTS = 3
_DOCKER = 'docker() { command docker -H unix:///var/run/docker.sock "$@"; }\n'
_MOUNTPOINT = """folder=$(docker volume inspect -f '{{.Mountpoint}}' "$2")"""
RELOAD_STORE_SCRIPT = f"""\
{ASK_SYSTEMD}if ask_systemd --quiet is-active {UNIT}; then
  systemctl kill --kill-who=main --signal HUP {UNIT}
else
  timeout 20 docker -H unix:///var/run/docker.sock kill --signal HUP {CONTAINER} > /dev/null 2>&1
fi || true
"""
"""Shell code that makes the store on a host reload its certificate, if it runs."""
WIPE_CONTAINER_SCRIPT = f"""\
{_DOCKER}if docker container inspect "$1" > /dev/null 2>&1; then docker stop -t 0 "$1" > /dev/null || exit; fi
docker volume inspect "$2" > /dev/null 2>&1 || exit 0
{_MOUNTPOINT} && [ "$folder" ] && rm -rf "$folder/raft"
"""
WIPE_SERVICE_SCRIPT = """\
systemctl stop "$1" && rm -rf "$2/raft"
"""
_WRITE_PEERS_JSON = """\
umask 077
cat > "$folder/raft/peers.json.new"
sync "$folder/raft/peers.json.new" 2> /dev/null || true
mv "$folder/raft/peers.json.new" "$folder/raft/peers.json"
"""
RECOVER_CONTAINER = f"""\
set -e
{_DOCKER}{_MOUNTPOINT}
test -d "$folder/raft"
docker stop -t 5 "$1" > /dev/null
{_WRITE_PEERS_JSON}docker start "$1" > /dev/null
"""
RECOVER_SERVICE = f"""\
set -e
folder=$2
test -d "$folder/raft"
systemctl stop "$1"
{_WRITE_PEERS_JSON}{START_UNIT}start_unit start "$1" 300
"""
RUN_SERVICE_SCRIPT = f"""\
# A running store is not stopped for settings that Consul refuses.
said=$(consul validate "$4" "$5" 2>&1) || {{ printf '%s\\n' "$said"; exit 1; }}
{INSTALL_UNIT}install_unit "$1" "$2" "$3" || exit
{START_UNIT}start_unit restart "$1" 60
"""
START_SERVICE_SCRIPT = f'{START_UNIT}start_unit start "$1" 60'
REMOVE_SERVICE_SCRIPT = """\
systemctl --quiet disable "$1" 2> /dev/null
timeout 60 systemctl stop "$1" 2> /dev/null
rm -rf "$2" "$2.new" "$3" || exit
systemctl daemon-reload
systemctl reset-failed "$1" 2> /dev/null
true
"""
COPY_TO_SERVICE_SCRIPT = f"""\
set -e
{_DOCKER}{_MOUNTPOINT}
test -d "$folder"
rm -rf "$3"
umask 077
mkdir -p "$3"
cp -a "$folder/." "$3/"
chown -R 0:0 "$3"
chmod 700 "$3"
"""
COPY_TO_CONTAINER_SCRIPT = f"""\
set -e
{_DOCKER}systemctl --quiet disable "$1"
timeout 60 systemctl stop "$1"
docker volume create "$2" > /dev/null
{_MOUNTPOINT}
test -d "$folder"
rm -rf "$folder"/*
cp -a "$3/." "$folder/"
"""
TAIL_CONTAINER = 'docker -H unix:///var/run/docker.sock logs --tail 5 "$1" 2>&1'
TAIL_SERVICE = 'journalctl "_SYSTEMD_UNIT=$1" -o cat -n 5 --no-pager 2>&1'
COUNT_RESTARTS_SCRIPT = 'systemctl show -p NRestarts --value "$1"'
_REMOVE_SERVICE_TEMPLATE = """\
systemctl --quiet disable {unit} 2> /dev/null
timeout 60 systemctl stop {unit} 2> /dev/null
rm -rf {files}
systemctl daemon-reload
systemctl reset-failed {unit} 2> /dev/null
true
"""
_RESTORE_SERVICE_TEMPLATE = """\
install_unit {unit} {path} {text} || exit
systemctl reset-failed {unit} 2> /dev/null
# One that has run since before this note never got the new settings.
since=$(TZ=UTC systemctl show -p ActiveEnterTimestamp --value {unit})
[ {verb} = restart ] && systemctl --quiet is-active {unit} &&
  [ "$(date -d "$since" +%s)" -lt "$(stat -c %Y "$0")" ] && exit
# At a boot its engine waits for it, and it for this.
systemctl --no-block {verb} {unit}
"""
_START_SERVICE = "systemctl --quiet enable {0} && systemctl --no-block start {0}\n"
_REMOVE_VOLUME = render_if_exists("volume", VOLUME, f"docker volume rm {VOLUME}")


@frozen
class StopsStore(HostStep):
    """The base of the steps that stop Consul on their host."""

    @property
    def restarts(self) -> tuple[str, ...]:
        """The service that this step takes down: Consul."""
        return ("consul",)


@frozen
class RunService(HostStep):
    """Run Consul, the cluster store, as a systemd service, now and after each boot.

    - ``path``, ``content``: the path and the text of the unit file.
    - ``previous``: the unit file's text to restore in a rollback; "" for a new service.
    - ``replace``: whether the service already runs, and is restarted.
    - ``new_data``: the data folder that this step creates; "" if the folder exists.
    """

    unit: str
    path: str
    content: str = field(repr=False)
    previous: str = field(default="", repr=False)
    replace: bool = False
    new_data: str = ""
    is_announced = True

    def __str__(self) -> str:
        return f"{'restart' if self.replace else 'run'} service {self.unit}"

    @property
    def restarts(self) -> tuple[str, ...]:
        """Consul if this step restarts a running service; otherwise empty."""
        return ("consul",) if self.replace else ()

    def run(self, context: StepContext) -> None:
        """Validate Consul's configuration, write its systemd unit, and enable and restart it."""
        writer = context.writers[self.host]
        try:
            writer.do(change_script(RUN_SERVICE_SCRIPT, self.unit, self.path, self.content, CONFIG, SECRETS))
        except CommandFailed as e:
            hint = f"correct `store: options:`; `journalctl -u {self.unit}` on the host shows more"
            raise make_start_error("the store", e, writer.host.name, hint) from e

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores Consul's previous systemd unit, or removes a new service
        with its new data folder."""
        if not self.previous:
            files = shlex.join([self.path, f"{self.path}.new", *([self.new_data] if self.new_data else [])])
            return UndoRecord("service", _REMOVE_SERVICE_TEMPLATE.format(unit=self.unit, files=files))
        path, text = shlex.quote(self.path), shlex.quote(self.previous)
        verb = "restart" if self.replace else "stop"
        restore = _RESTORE_SERVICE_TEMPLATE.format(unit=self.unit, path=path, text=text, verb=verb)
        return UndoRecord("service", INSTALL_UNIT + restore)


@frozen
class StartService(HostStep):
    """Start the store's installed systemd service."""

    unit: str

    def __str__(self) -> str:
        return f"start service {self.unit}"

    def run(self, context: StepContext) -> None:
        context.do(self.host, change_script(START_SERVICE_SCRIPT, self.unit))

    def undo(self) -> UndoRecord:
        """Return the rollback script that stops the service again."""
        return UndoRecord("service", f"systemctl --no-block stop {self.unit}\n")


@frozen
class RemoveService(Removal, StopsStore):
    """Stop the store's service on a host, and remove its unit and its ``data``."""

    unit: str
    path: str
    data: str
    destructive = True

    def __str__(self) -> str:
        return f"remove service {self.unit}, and its data"

    def run(self, context: StepContext) -> None:
        context.do(self.host, change_script(REMOVE_SERVICE_SCRIPT, self.unit, self.path, self.data))


@frozen
class MoveStore(StopsStore):
    """Switch a host's Consul between running as a container and as a systemd service: stop it, and copy its
    data to where the new form needs them.

    The old container or service is removed when the whole plan has succeeded.

    - ``to``: the new form, container or service.
    - ``image``: the image that a deployment had uploaded, which is removed with the old container; "" to
      remove no image.
    """

    to: str
    image: str = ""

    def __str__(self) -> str:
        return f"stop the store, and copy its data for a {self.to}"

    def run(self, context: StepContext) -> None:
        """Copy Consul's data from its Docker volume to the systemd service's folder, or the other way."""
        # By now the old container or service is stopped and set aside: see `set_aside`.
        script = COPY_TO_SERVICE_SCRIPT if self.to == SERVICE else COPY_TO_CONTAINER_SCRIPT
        context.do(self.host, change_script(script, UNIT, VOLUME, DATA))

    def undo(self) -> UndoRecord:
        """Return the rollback script that deletes the copied data, and starts the former Consul container or
        service again."""
        if self.to != SERVICE:
            return UndoRecord("engine", _REMOVE_VOLUME + _START_SERVICE.format(UNIT))
        return UndoRecord("engine", f"rm -rf {DATA}\n" + render_restore_container(CONTAINER))

    def set_aside(self) -> tuple[Change, UndoRecord]:
        """Return the command that stops the old Consul container or service, and the script that deletes it
        with its data on commit."""
        if self.to != SERVICE:
            remove = _REMOVE_SERVICE_TEMPLATE.format(unit=UNIT, files=shlex.join([UNIT_FILE, DATA]))
            return change_script('timeout 60 systemctl stop "$1"', UNIT), UndoRecord("settle", remove)
        image = (
            render_if_exists("image", self.image, f"docker rmi {shlex.quote(self.image)}")
            if self.image
            else ""
        )
        return plan_container_backup(CONTAINER, then=_REMOVE_VOLUME + image)


def build_raft_wipe_command(run_as: str) -> Change:
    """Return the command that stops a Consul server and deletes its raft data. ``run_as`` says whether it is
    a container or a systemd service."""
    if run_as == SERVICE:
        return change_script(WIPE_SERVICE_SCRIPT, UNIT, DATA)
    return change_script(WIPE_CONTAINER_SCRIPT, CONTAINER, VOLUME)


def build_raft_recovery_command(run_as: str, peers: bytes) -> Change:
    """Return the command that restarts a Consul server with ``peers`` as its peers.json, which lists the only
    voters. ``run_as`` says whether it is a container or a systemd service."""
    if run_as == SERVICE:
        return change_script(RECOVER_SERVICE, UNIT, DATA, stdin=peers)
    return change_script(RECOVER_CONTAINER, CONTAINER, VOLUME, stdin=peers)


def check_not_crash_looping(writer: Writer) -> None:
    """Raise `OverweaveError` if Docker or systemd keeps restarting a host's Consul agent, since more restarts
    will not help. The error includes the end of its log, which may be gone later."""
    restarts_result, unit_test = writer.ask(
        query_script(COUNT_RESTARTS_SCRIPT, UNIT), query_script('test -e "$1"', UNIT_FILE)
    )
    if unit_test.ok:
        restart_count = parse_uint(restarts_result.stdout) or 0
        tail = query_script(TAIL_SERVICE, UNIT)
    else:
        restart_count = int(writer.engine.container(CONTAINER).get("RestartCount") or 0)
        tail = query_script(TAIL_CONTAINER, CONTAINER)
    if restart_count < CRASH_LOOP_RESTARTS:
        return
    (log,) = writer.ask(tail)
    lines = [f"\n    {to_safe_line(line, 200)}" for line in log.stdout.splitlines()[-5:]]
    raise OverweaveError(
        "its agent does not stay up" + (":" + "".join(lines) if lines else ""),
        host=writer.host.name,
        hint="fix the cause in `store: options:` or `store: image:` of the inventory, or in its program",
    )
