"""Reads a host's records of projects, and their containers. The monitor uses this, too."""

from __future__ import annotations

import contextlib
import json
import os
from datetime import datetime
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import is_replica, name_label
from overweave.agent.model.docker_insides import CONTAINER_FILE, ENGINE_PID_FILE
from overweave.agent.model.placement import STATE_FOLDER, ProjectRecord
from overweave.agent.model.record_format import complete_record, locate_record
from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.runtime.engine import EngineClient

from .labels import has_selinux

if TYPE_CHECKING:
    from overweave.agent.model.compose_insides import Label

MAX_JOB_SECONDS = 600
STOPPED = ("created", "exited")


def read_record(project: str) -> ProjectRecord | None:
    """Return a project's record, if the host has one. Raises `ValueError` with why it can't be read."""
    try:
        with open(locate_record(project), "rb") as file:
            saved = json.load(file)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as e:
        raise ValueError(e.strerror) from e
    except (ValueError, RecursionError) as e:
        raise ValueError("it is not valid JSON") from e
    return complete_record(saved)


def read_records() -> tuple[dict[str, ProjectRecord], dict[str, str]]:
    """Return the host's records, and why each of the others can't be read, both by project."""
    records, damage = {}, {}
    for name in sorted(os.listdir(STATE_FOLDER)) if os.path.isdir(STATE_FOLDER) else ():
        project, suffix = os.path.splitext(name)
        try:
            if suffix == ".json" and (record := read_record(project)):
                records[project] = record
        except ValueError as e:
            damage[project] = str(e)
    return records, damage


def get_label(entry: Any, label: Label) -> str:
    return str((entry.get("Labels") or {}).get(name_label(label), ""))


def list_entries(engine: EngineClient, project: str = "") -> list[Any]:
    """Return the engine's entries for the containers of one project's services, or of all."""
    entries = engine.get("/containers/json?all=1")
    return [e for e in entries if is_of_service(e) and project in ("", get_label(e, "project"))]


def is_of_service(entry: Any) -> bool:
    """Return whether Compose has created a container for a service, and not for a single command."""
    return is_replica(entry.get("Labels") or {})


def get_name(entry: Any) -> str:
    return str(min(entry["Names"], key=lambda name: name.count("/")).lstrip("/"))


def has_volume(entry: Any) -> bool:
    return any(mount["Type"] == "volume" and mount["RW"] for mount in entry["Mounts"] or ())


def is_confined(engine: EngineClient, entry: Any) -> bool:
    """Return whether a container runs under a label of SELinux."""
    return has_selinux() and bool((engine.get(f"/containers/{entry['Id']}/json") or {}).get("ProcessLabel"))


def describe_container(engine: EngineClient, entry: Any) -> ServiceContainer:
    ports = {
        f"{p['PublicPort']}->{p['PrivatePort']}/{p['Type']}"
        for p in entry["Ports"] or ()
        if p.get("PublicPort")
    }
    return ServiceContainer(
        get_label(entry, "project"),
        get_label(entry, "service"),
        get_name(entry),
        entry["Id"],
        entry["State"],
        entry["Status"],
        entry["Image"],
        entry["ImageID"],
        ", ".join(sorted(ports)),
        has_volume(entry),
        entry["Status"].startswith("Exited (0)")
        and has_finished(engine.get(f"/containers/{entry['Id']}/json")),
        is_confined=is_confined(engine, entry),
    )


def parse_time(text: str) -> float:
    """Return a time of the engine in seconds since the epoch."""
    fraction, zone = (text[19:-1], "+00:00") if text.endswith("Z") else (text[19:-6], text[-6:])
    return datetime.fromisoformat(text[:19] + zone).timestamp() + float(f"0{fraction}")


def _read_saved_state(container: Any) -> Any:
    """Return the engine's own file on an inspected container, which says more than its API. Raises `OSError`
    and `ValueError`."""
    root = container["HostnamePath"].rsplit("/", 3)[0]
    with open(f"{root}/{CONTAINER_FILE.format(container['Id'])}", "rb") as file:
        return json.load(file)


def read_saved_endpoints(container: Any) -> dict[str, Any]:
    """Return a container's endpoints in the engine's own file, by network; none before its first start."""
    with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
        return dict(_read_saved_state(container)["NetworkSettings"]["Networks"])
    return {}


def has_finished(container: Any) -> bool:
    """Tell a job from a server that was stopped, which exits with 0, too."""
    if not container or (container["State"].get("Health") and container["HostConfig"].get("PortBindings")):
        return False
    if container["HostConfig"].get("RestartPolicy", {}).get("Name") in ("always", "unless-stopped"):
        return False
    started, ended = (parse_time(container["State"][key]) for key in ("StartedAt", "FinishedAt"))
    try:
        was_stopped = _read_saved_state(container)["HasBeenManuallyStopped"]
        may_be_shutdown = container["Config"].get("ExposedPorts") and ended < os.path.getmtime(
            ENGINE_PID_FILE
        )
    except (OSError, ValueError, LookupError):
        return False
    return ended - started < MAX_JOB_SECONDS and not was_stopped and not may_be_shutdown
