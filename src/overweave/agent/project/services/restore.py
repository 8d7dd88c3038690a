"""Restores a backup into a service that nobody can reach."""

from __future__ import annotations

import re
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import UP_WORDS
from overweave.agent.model.mount_paths import is_host_path
from overweave.agent.model.needs import SERVER
from overweave.agent.model.placement import PARTIAL
from overweave.agent.project.base.frames import BUSY, NEED, NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import OUTPUT_LINES, HostProject, receive_input, run_program
from overweave.agent.project.base.labels import has_selinux
from overweave.agent.project.base.overrides import override_services
from overweave.agent.project.containers.evidence import hide_secrets
from overweave.agent.project.containers.ports import exposes_tcp_port, is_listening
from overweave.agent.project.data.places import locate_data
from overweave.agent.project.data.seals import compute_fingerprint
from overweave.agent.project.files.mount_labels import label_mounts
from overweave.agent.project.files.origins import has_files
from overweave.agent.project.readiness.problems import Expectation
from overweave.agent.project.readiness.waiting import await_container

if TYPE_CHECKING:
    from collections.abc import Sequence

ISOLATION = (
    "network_mode: none",
    'restart: "no"',
    *(f"{key}: !reset null" for key in ("networks", "ports", "links", "depends_on", "mac_address", "labels")),
)
"""Without its labels, no proxy knows the container. It stays stopped after a power loss."""
IDLENESS = ('entrypoint: [sh, -c, "while sleep 60; do :; done"]', "stop_signal: SIGKILL")
"""Keeps a container open for the restore, in place of its program."""
RESTORE_SCRIPT = """\
sh -c "$1" 2>&1 > /dev/null
status=$? unread=
[ "$status" != 0 ] || unread=$(wc -c 2> /dev/null)
printf '\\n%s %s' "$status" "$unread"
"""
"""Prints the command's errors, its exit code, and how many bytes it has left unread."""
MAX_OUTPUT_BYTES = 1 << 16
TAIL_SCRIPT = f'"$@" 2>&1 | tail -c {MAX_OUTPUT_BYTES}'
"""Keeps the end of what a program prints. A restore may complain of each row."""
STOP_SECONDS = 60
"""The least time for a database to write what it has restored."""
RETRY_HINT = "no client has reached it. Correct the cause, and run the same command again"


def restore_backup(
    project: HostProject, service: str, command: str, size: int, keys: Sequence[str], seconds: float
) -> None:
    """Start a service without any network, give the tool's stream of ``size`` bytes to a shell command in it,
    and stop it. The data of these ``keys`` counts as unfinished until that has succeeded."""
    for key in keys:
        # A path of the host that had files before is not ours to set aside for the next restore.
        if not (is_host_path(key) and has_files(locate_data(project, key).path)):
            project.record["details"].setdefault(key, {})["restored_at"] = time.time()
    project.record["data"].update(dict.fromkeys(keys, PARTIAL))
    project.save_record()
    _remove_containers(project, service)
    try:
        container, failed_start = _open_container(project, service, seconds)
        before = _fingerprint_data(project, container)
        try:
            _feed_command(container, command, size)
        except Failure as e:
            raise (_add_failed_start(e, failed_start) if failed_start else e) from None
        grace = max(STOP_SECONDS, container["Config"].get("StopTimeout") or 0)
        run_program(f"{service} can't be stopped", "docker", "stop", f"-t={grace}", container["Id"])
        if before and before == _fingerprint_data(project, container):
            raise Failure(f"the restore has changed nothing in the data of {service}", "", RETRY_HINT)
    except BaseException:
        # Its anonymous volumes are new, and would be handed on to the next container.
        _remove_containers(project, service, "--volumes")
        raise
    for key in keys:
        del project.record["data"][key]
    project.save_record()


def _remove_containers(project: HostProject, service: str, *options: str) -> None:
    if ids := [entry["Id"] for entry in project.list_entries([service])]:
        run_program("the containers can't be removed", "docker", "rm", "--force", *options, *ids)


def _open_container(project: HostProject, service: str, seconds: float) -> tuple[Any, Failure | None]:
    """Return a running container of a service, and why the service's program does not run in it, if so.

    A database must run to take its dump. An application can't without its database, and needn't for its
    uploads.
    """
    container_id = _start_isolated(project, service)
    try:
        return _await_server(project, container_id, service, seconds), None
    except Failure as e:
        send_frame(NOTE, f"without a network, {e.args[0]}: the restore runs while its program does not")
        container_id = _start_isolated(project, service, *IDLENESS)
        return project.engine.get(f"/containers/{container_id}/json"), e


def _add_failed_start(failure: Failure, start: Failure) -> Failure:
    """Return the failure of a restore, with that of the service's start, which may be its cause."""
    message, output, *_ = (*failure.args, "")
    lines = (output, f"before that, {start.args[0]}", *start.args[1:2])
    return Failure(message, "\n".join(filter(None, lines)), RETRY_HINT)


def _start_isolated(project: HostProject, service: str, *settings: str) -> str:
    """Start one container of a service, with these further lines of YAML, and return its ID."""
    command = (*UP_WORDS, "--no-deps")
    with override_services(project, {service: (*ISOLATION, *settings)}) as variables:

        def run_compose(option: str) -> None:
            words = (*command, option, f"--scale={service}=1", "--", service)
            project.run_compose(f"Compose can't start {service}", *words, variables=variables)

        if has_selinux():
            run_compose("--no-start")
            label_mounts(project, [service])
        run_compose("--detach")
    (container_id,) = (str(entry["Id"]) for entry in project.list_entries([service]))
    return container_id


def _await_server(project: HostProject, container_id: str, service: str, seconds: float) -> Any:
    """Return a container's description once it serves."""
    deadline, shown = time.monotonic() + seconds, time.monotonic()
    while True:
        await_container(project, container_id, service, Expectation(SERVER), deadline - time.monotonic())
        container = project.engine.get(f"/containers/{container_id}/json")
        if container["State"]["Status"] != "running":
            raise Failure(f"service {service} has ended before its restore")
        # The stock images of databases first run a server of their own for the set-up, which passes a health
        # check, and does not listen.
        if not exposes_tcp_port(container) or is_listening(project, container_id):
            return container
        if time.monotonic() > deadline:
            raise Failure(f"service {service} listens on no port after {seconds:g} s (--timeout)")
        if time.monotonic() > shown + 5:
            shown = time.monotonic()
            send_frame(BUSY, f"waiting: {service} does not listen yet")
        time.sleep(0.5)


def _fingerprint_data(project: HostProject, container: Any) -> list[str]:
    """Return a fingerprint of each writable mount."""
    # A bound volume's own folder shows the data only while a container runs.
    writable = (mount for mount in container["Mounts"] or () if mount["RW"])
    paths = (project.bound_volumes.get(mount.get("Name", ""), mount["Source"]) for mount in writable)
    return [compute_fingerprint(path) for path in paths if path]


def _feed_command(container: Any, command: str, size: int) -> None:
    send_frame(NEED, size)
    words = ("docker", "exec", "-i", container["Id"], "sh", "-c", RESTORE_SCRIPT, "sh", command)
    output = receive_input("the restore can't run", "sh", "-c", TAIL_SCRIPT, "sh", *words)
    summary = re.search(r"\n(\d+) +(\d*)\Z", output)
    errors = output[: summary.start()] if summary else output
    lines = hide_secrets(errors, container).splitlines()[-OUTPUT_LINES:]
    if not summary:
        raise Failure("the restore can't run", "\n".join(lines), RETRY_HINT)
    status, unread = summary.groups()
    if status != "0":
        raise Failure(f"the restore has exited with {status}", "\n".join(lines), RETRY_HINT)
    if unread == str(size):
        raise Failure("the restore has not read the backup from its standard input", "", RETRY_HINT)
    for line in lines:
        send_frame(NOTE, f"warning: the restore says: {line}")
