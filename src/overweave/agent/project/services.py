"""Starts services with Compose, waits for them, and removes them."""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.placement import (
    ARRIVED,
    OWN,
    ROOT,
    STATE_FOLDER,
    CopyDetails,
    Deployment,
    Started,
    is_anonymous,
)

from .files import delete_unused_files
from .frames import BUSY, NOTE, Failure, send_frame
from .places import inspect_data, is_in_place, list_data_keys, locate_data, observe_data
from .project import OUTPUT_LINES, HostProject, create_root, run_program
from .state import get_label, parse_time

if TYPE_CHECKING:
    from collections.abc import Container

SETTLE_SECONDS, SETTLE_AFTER_CRASH_SECONDS = 1, 5
"""How long a container without a health check must have run."""
CRASH_SECONDS = 60
"""How long a container may keep crashing: many wait for their database in this way."""


def start_services(
    project: HostProject,
    services: dict[str, Started],
    data: list[str],
    named: list[str],
    deployed: Deployment,
    no_deps: bool,
) -> None:
    """Run `docker compose up`, and have it recreate the services with a change that it can't see.

    ``data`` has the keys of the data that they start on, and ``named`` those of its anonymous volumes that
    the override mounts by name.
    """
    record = project.record
    for name, wanted in services.items():
        last = record["started"].get(name, wanted)
        if (last["content"], last["follows"]) != (wanted["content"], wanted["follows"]):
            record["outdated"].append(name)
    record["started"].update(services)
    record["deployed"] = deployed
    for key in data:
        details = record["details"].setdefault(key, {})
        if record["data"].get(key) not in (OWN, ARRIVED):
            details = record["details"][key] = CopyDetails(volume=locate_data(project, key).volume)
        record["data"][key], details["is_named"] = OWN, key in named
    project.save_record()
    forced = {get_label(entry, "service") for entry in project.list_entries(services)} & {*record["outdated"]}
    command = ("docker", "compose", "up", "--detach", "--no-build", "--pull=never", *["--no-deps"] * no_deps)
    try:
        for names, options in ((forced, ["--force-recreate"]), (services.keys() - forced, [])):
            if words := sorted(names):
                failure = f"Compose can't start {', '.join(words)}"
                run_program(failure, *command, *options, "--", *words, folder=record["folder"])
        record["outdated"] = sorted({*record["outdated"]} - services.keys())
    finally:
        observe_data(project, _list_used_keys(project, services))
        project.save_record()


def _list_used_keys(project: HostProject, services: Container[str], *, running: bool = False) -> list[str]:
    """Return the keys of the data that the services' containers mount, or only those that are ``running``."""
    entries = [e for e in project.list_entries(services) if e["State"] == "running" or not running]
    mounts = [mount for entry in entries for mount in entry["Mounts"] or ()]
    places = ((key, locate_data(project, key)) for key in (list_data_keys(project) if mounts else ()))
    return [key for key, place in places if any(is_in_place(mount, place) for mount in mounts)]


def await_services(project: HostProject, services: list[str], jobs: list[str], seconds: float) -> None:
    """Wait until the services are healthy and the jobs among them have ended well. Raises `Failure`."""
    started = shown = time.monotonic()
    waiting = {entry["Id"]: get_label(entry, "service") for entry in project.list_entries(services)}
    while waiting:
        for container_id, service in list(waiting.items()):
            waited = time.monotonic() - started
            container = project.engine.get(f"/containers/{container_id}/json")
            problem, is_final = _find_problem(container, waited, is_job=service in jobs)
            if not problem:
                del waiting[container_id]
            elif is_final or waited > seconds:
                log = run_program(
                    "", "docker", "logs", f"--tail={OUTPUT_LINES}", container_id, stderr=subprocess.STDOUT
                )
                checks = (container and container["State"].get("Health", {}).get("Log")) or ()
                log += "".join(f"health check: {check['Output']}" for check in checks[-1:] if check["Output"])
                late = "" if is_final else f" after {seconds:g} s (--timeout)"
                raise Failure(f"service {service} {problem}{late}", log)
            elif time.monotonic() > shown + 5:
                shown = time.monotonic()
                send_frame(BUSY, f"waiting: {service} {problem}")
        time.sleep(0.1 if waiting else 0)
    for service in services:
        project.record["started"][service]["is_ready"] = True
    observe_data(project, keys := _list_used_keys(project, services), has_run=True)
    for key in keys:
        project.record["details"].get(key, {}).pop("seal", None)
    project.save_record()


def _find_problem(container: Any, waited: float, *, is_job: bool) -> tuple[str, bool]:
    """Return why a container is not ready, and whether waiting can't change that."""
    if not container:
        return "was removed", True
    state, restarts = container["State"], container["RestartCount"]
    if state["Status"] == "restarting":
        return f"keeps exiting with code {state['ExitCode']}", waited > CRASH_SECONDS
    if state["Status"] == "exited":
        has_ended_well = not state["ExitCode"] and (is_job or not state.get("Health"))
        return "" if has_ended_well else f"has exited with code {state['ExitCode']}", True
    if state["Status"] != "running":
        return f"is {state['Status']}", True
    if is_job:
        return "has not finished", False
    if health := state.get("Health", {}).get("Status"):
        return "" if health == "healthy" else f"is {health}", health == "unhealthy"
    is_settled = time.time() - parse_time(state["StartedAt"]) >= (
        SETTLE_AFTER_CRASH_SECONDS if restarts else SETTLE_SECONDS
    )
    return "" if is_settled else "is starting", False


def stop_services(project: HostProject, services: list[str]) -> None:
    """Stop the services' containers. Compose does that where it can, and runs `pre_stop`."""
    used, in_use = _list_used_keys(project, services), _list_used_keys(project, services, running=True)
    if os.path.isdir(project.record["folder"]):
        run_program("", "docker", "compose", "stop", "--", *services, folder=project.record["folder"])
    if ids := [entry["Id"] for entry in project.list_entries(services)]:
        run_program("the containers can't be stopped", "docker", "stop", *ids)
    # Also of a project that was started by hand: nothing else leads to the anonymous volumes of a removed
    # container.
    if used:
        observe_data(project, in_use, has_run=True)
        observe_data(project, used)
        create_root()
        project.save_record()


def remove_services(project: HostProject, services: list[str], stop: bool, volumes: bool) -> None:
    """Remove the services' containers.

    Without ``stop``, a container that runs is an error: it may have changed data that was copied.
    """
    if stop:
        stop_services(project, services)
    if ids := [entry["Id"] for entry in project.list_entries(services)]:
        run_program("the containers can't be removed", "docker", "rm", *["--volumes"] * volumes, *ids)
    if os.path.isdir(STATE_FOLDER):
        project.record["started"] = {
            name: last for name, last in project.record["started"].items() if name not in services
        }
        project.save_record()


def remove_volumes(project: HostProject) -> None:
    """Remove the project's volumes and shipped files. Its record goes, too, unless data remains."""
    own = {locate_data(project, key).volume for key in project.record["data"] if is_anonymous(key)}
    volumes = project.engine.get("/volumes")["Volumes"] or ()
    if names := [v["Name"] for v in volumes if get_label(v, "project") == project.name or v["Name"] in own]:
        run_program("the volumes can't be removed", "docker", "volume", "rm", *names)
    delete_unused_files(project, [], in_writable_mounts=True)
    data = project.record["data"]
    project.record["data"] = kept = {key: data[key] for key in data if inspect_data(project, key)["has_data"]}
    project.record["details"] = {key: seen for key, seen in project.record["details"].items() if key in kept}
    project.save_record()
    if kept:
        send_frame(
            NOTE, f"this data stays: {', '.join(locate_data(project, key).path or key for key in kept)}"
        )
        return
    run_program("", "find", f"{ROOT}/{project.name}", "-type", "d", "-empty", "-delete")
    for suffix in ("files", "json"):
        os.unlink(f"{STATE_FOLDER}/{project.name}.{suffix}")
    if os.listdir(ROOT) == [os.path.basename(STATE_FOLDER)]:
        with contextlib.suppress(OSError):
            os.rmdir(STATE_FOLDER)
            os.rmdir(ROOT)
