"""Tells the tool what a host has of its projects."""

from __future__ import annotations

import contextlib
import copy
import hashlib
import json
import os
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.addresses import AddressSurvey
from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.host_health import HostHealth
from overweave.agent.model.mount_paths import locate_mount
from overweave.agent.model.needs import EMPTY, FILE, FOLDER, MISSING, Inputs, Needs, Ports
from overweave.agent.model.network_names import NameSurvey
from overweave.agent.model.placement import ProjectRecord
from overweave.agent.model.reliance import Reliance
from overweave.agent.model.visits import VisitOrder
from overweave.agent.model.volumes import VolumeReport
from overweave.agent.project.addresses.requests import survey_addresses
from overweave.agent.project.base.host_project import ENVIRONMENT, HostProject
from overweave.agent.project.base.records import read_drain
from overweave.agent.project.base.state import (
    get_label,
    get_name,
    list_entries,
)
from overweave.agent.project.comparison.recording import compare_project, complete_shapes
from overweave.agent.project.containers.evidence import read_last_words
from overweave.agent.project.containers.network_names import survey_names
from overweave.agent.project.containers.port_settings import survey_named_ports
from overweave.agent.project.containers.ports import (
    describe_holder,
    find_port_holders,
    list_missing_addresses,
)
from overweave.agent.project.containers.proxies import find_checkable_proxies
from overweave.agent.project.containers.reliance import inspect_reliance
from overweave.agent.project.data.adopted_mounts import WantedMounts, adopt_mounts
from overweave.agent.project.data.contents import DataReport
from overweave.agent.project.data.reports import WantedData, inspect_all_data, observe_own_data
from overweave.agent.project.data.volumes import survey_volumes
from overweave.agent.project.files.provenance import list_shipped_files
from overweave.agent.project.health.fillers import name_filling_volume
from overweave.agent.project.health.observer import HealthObserver
from overweave.agent.project.images.identity import inspect_image
from overweave.agent.project.visits.requests import visit_sites
from overweave.agent.runtime.client_settings import read_proxy_exemptions

from .survey import Survey, describe_containers, describe_projects, inspect_used_images

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

DISK_SECONDS = 10
MAX_LOGS, LOG_LINES = 20, 5


class NeedsReport(TypedDict):
    """What is in the way of the `Needs`. Each of ``port_holders`` has `Ports` and their `Holder`."""

    port_holders: Sequence[tuple[tuple[str, int, int, str], tuple[str, str, str]]]
    name_holders: Mapping[str, tuple[str, str, str]]
    missing_addresses: list[str]
    missing_paths: list[str]
    missing_volumes: list[str]
    path_kinds: dict[str, str]
    utf16_files: list[str]
    network_names: NameSurvey


class ProjectReport(NeedsReport):
    """The fields of the tool's `HostState`, which explains them."""

    record: ProjectRecord
    containers: Sequence[Sequence[Any]]
    data: dict[str, DataReport]
    images: Mapping[str, tuple[str, str, str, float, bool, Sequence[str]]]
    inputs: dict[str, str]
    named_images: dict[str, str]
    conflicts: list[tuple[str, str, str]]
    volumes: dict[str, VolumeReport]
    differences: Mapping[str, Sequence[Sequence[Any]]]
    machine: str
    proxy_exemptions: list[str] | None
    has_new_facts: bool
    listening: Mapping[str, Mapping[str, Sequence[str]]]
    proxies: dict[str, str]
    definitions: dict[str, Any]
    drain: Drain | None
    has_files: bool
    shipped: Mapping[str, Sequence[Any]]
    addresses: AddressSurvey
    reliance: Reliance


def survey_health(project: HostProject, with_health: bool, order: VisitOrder | None) -> Survey:
    """Return what `survey_projects` does, with how the projects are doing, and the visits of an ``order``."""
    entries = project.engine.get("/containers/json?all=1")
    survey = describe_projects(project, entries)
    health = _observe_health(project, survey["records"], entries) if with_health else HostHealth()
    survey["health"] = health if order is None else health._replace(visits=visit_sites(project, order))
    return survey


def _observe_health(
    project: HostProject, records: Mapping[str, ProjectRecord], entries: Sequence[Any]
) -> HostHealth:
    """Return how the projects are doing, with the last words of the containers that ail, and the volume that
    fills a disk."""
    health = HealthObserver(project.engine, DISK_SECONDS, may_wait=True).observe(records, entries)
    ailing = [c for c in health.containers if c.project in records and (c.has_crashed or not c.is_well)]
    ailing.sort(key=lambda container: container.is_well)
    inspected = filter(None, (project.engine.get(f"/containers/{c.id}/json") for c in ailing[:MAX_LOGS]))
    logs = {container["Id"]: read_last_words(container, LOG_LINES) for container in inspected}
    return health._replace(
        containers=[c._replace(log=logs.get(c.id, "")) for c in health.containers],
        disks=[disk._replace(filler=name_filling_volume(disk)) for disk in health.disks],
    )


def inspect_project(
    project: HostProject,
    mounts: WantedMounts,
    data: WantedData,
    images: Sequence[str],
    inputs: Mapping[str, Inputs],
    needs: Needs,
    networks: Sequence[str],
    renders: bool,
    listings: Mapping[str, str],
) -> ProjectReport:
    """Return all that `up` needs to know of a project on this host. Saves nothing: the report's record is
    completed with what the host shows, and the tool decides whether that is written.

    - ``inputs``: by service.
    - ``networks``: the names of those in the user's files.
    - ``renders``: the run leaves some services as they are, and needs their present definitions.
    - ``listings``: see `list_shipped_files`.
    """
    record = project.record
    record["folder"] = record["folder"] or mounts["folder"]
    before = copy.deepcopy(record)
    entries = list_entries(project.engine, project.name)
    complete_shapes(project, mounts["keys"])
    conflicts = adopt_mounts(project, entries, mounts)
    volumes = survey_volumes(project, data["volumes"])
    states = inspect_all_data(project, data)
    observe_own_data(project, states)
    images = [*images, *(tag for _, tag in record["kept_images"].values())]
    return {
        "record": record,
        "containers": describe_containers(project, entries),
        "data": states,
        "images": {
            **{image: inspect_image(project, image) for image in {*images}},
            **inspect_used_images(project, entries),
        },
        "inputs": {name: digest_inputs(project, **arguments) for name, arguments in inputs.items()},
        "named_images": {get_label(entry, "service"): _read_image_name(project, entry) for entry in entries},
        "conflicts": conflicts,
        "volumes": volumes,
        "differences": compare_project(project),
        "machine": os.uname().machine,
        "proxy_exemptions": read_proxy_exemptions(ENVIRONMENT["HOME"]),
        "has_new_facts": record != before,
        "listening": {
            get_label(e, "service"): ports
            for e in entries
            if e["State"] == "running" and (ports := survey_named_ports(project, e["Id"]))
        },
        "proxies": find_checkable_proxies(project, entries),
        "definitions": json.loads(project.render_files()) if renders else {},
        "drain": read_drain(project),
        "has_files": bool(project.manifest),
        "shipped": list_shipped_files(project, listings),
        "addresses": survey_addresses(project, networks),
        "reliance": inspect_reliance(project, entries),
        **_inspect_needs(project, **needs),
    }


def _inspect_needs(
    project: HostProject,
    ports: Sequence[tuple[str, int, int, str]],
    paths: Sequence[str],
    names: Sequence[str],
    volumes: Sequence[str],
    mounted: Sequence[str],
    networks: Sequence[str],
    line_files: Sequence[str],
) -> NeedsReport:
    """Return which of the ports and names are taken, and which paths and volumes are missing."""
    entries = project.engine.get("/containers/json?all=1") if ports or names or networks else []
    wanted = [Ports(*row) for row in ports]
    return {
        "port_holders": find_port_holders(project, entries, wanted),
        "name_holders": {get_name(e): describe_holder(e) for e in entries if get_name(e) in names},
        "missing_addresses": list_missing_addresses(wanted),
        "missing_paths": [path for path in paths if not _has_path(project, path)],
        "missing_volumes": [name for name in volumes if not project.engine.get(f"/volumes/{name}")],
        "path_kinds": {path: _classify_path(locate_mount(project.record, path)) for path in mounted},
        "utf16_files": [path for path in line_files if _is_utf16(_expand_home(path))],
        "network_names": survey_names(project, entries, networks),
    }


def _classify_path(path: str) -> str:
    if not os.path.isdir(path):
        return FILE if os.path.exists(path) else MISSING
    with contextlib.suppress(OSError), os.scandir(path) as entries:
        return FOLDER if any(entries) else EMPTY
    return FOLDER


def _is_utf16(path: str) -> bool:
    if os.path.isfile(path):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            return json.detect_encoding(file.read(4)).startswith("utf-16")
    return False


def _has_path(project: HostProject, path: str) -> bool:
    located = locate_mount(project.record, path)
    return os.path.exists(located) or (path.startswith("~") and os.path.exists(_expand_home(path)))


def _expand_home(path: str) -> str:
    """Return a path as Compose reads it."""
    return ENVIRONMENT["HOME"] + path[1:] if path.startswith("~") else path


def digest_inputs(project: HostProject, paths: Sequence[str], images: Sequence[str]) -> str:
    """Return a digest of the host's own files and the images that go into a container; "" for none."""
    digest = hashlib.sha256(" ".join(inspect_image(project, image).content for image in images).encode())
    for path in filter(os.path.isfile, map(_expand_home, paths)):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            digest.update(file.read())
    return digest.hexdigest() if paths or images else ""


def _read_image_name(project: HostProject, entry: Any) -> str:
    """Return the name by which a container got its image. The list has an ID once that tag has moved."""
    if not entry["Image"].startswith("sha256:"):
        return str(entry["Image"])
    container = project.engine.get(f"/containers/{entry['Id']}/json")
    return str(container["Config"]["Image"]) if container else ""
