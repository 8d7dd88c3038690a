"""Chooses the files that one host needs to run or to build services. Pure."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from overweave.agent.model.mount_paths import get_relocated_paths, is_within, locate_mount
from overweave.agent.model.placement import ROOT, SCRATCH_FOLDER, ProjectRecord
from overweave.agent.model.shipping import (
    LINK,
    READ_ONLY,
    list_scopes,
    list_writable,
)
from overweave.core.errors import Refused
from overweave.projects.reading.local_files import LocalFile, Tree, relate_path
from overweave.projects.reading.model import (
    ENV_FILE,
    GUARD_FILE,
    OVERRIDE_FILE,
    RENAMED,
    Build,
    Bundle,
)
from overweave.projects.reading.variables import Use

from .override import (
    override_dependencies,
    override_names,
    override_networks,
    override_replicas,
    override_service,
    override_volumes,
    render_override,
    render_resources,
)
from .shipment import Shipment, contains_path

HEADER = "# Written by `overweave up`, so that Compose runs only this host's services.\n"
GUARD = "x-overweave: ${OVERWEAVE_GUARD:?run Compose in the project folder itself, and without --env-file}\n"
"""Compose reads this file only if it has missed COMPOSE_FILE in .env, and would then start all services."""
UNUSED_IN_BUILDS = (
    *("env_file", "label_file", "volumes_from", "network_mode", "pid", "ipc"),
    *("depends_on", "links", "profiles"),
)


def choose_folder(bundle: Bundle) -> str:
    """Return the project's folder for a new host: deep enough for the paths that begin with ``..``."""
    return "/".join((ROOT, bundle.name, *bundle.folder[len(bundle.folder) - bundle.depth :]))


def pack_services(
    bundle: Bundle,
    names: Collection[str],
    record: ProjectRecord,
    anonymous: Mapping[str, str],
    held: Mapping[str, Any] | None = None,
    part: Bundle | None = None,
    member_names: Mapping[str, str] | None = None,
) -> Shipment:
    """Return the files of a host that runs these services. ``anonymous`` has the names of the anonymous
    volumes that they are to get, by key. The Compose files are those of ``part``, if the project has several,
    and ``held`` has the definitions that are not theirs, as `hold_services` returns them.
    ``member_names`` is by service."""
    held, part = held or {"services": {}}, part or bundle
    own = [name for name in names if name in part.services]
    present = [*own, *held["services"]]
    shipment = Shipment(record["folder"], services=present)
    _add_mounted_files(shipment, bundle, names, record)
    inputs = {path: file for name in own for path, file in part.services[name].inputs.items()}
    uses = [use for name in names for use in bundle.services[name].uses]
    mounted = (path for path in part.documents if shipment.locate(path) in shipment.files)
    variables, documents = _limit_documents(part, uses, [*shipment.sources.values(), *mounted, *inputs])
    if shipment.locate(ENV_FILE) in shipment.files:
        variables.update(name for name, _ in part.variables.assignments)
    for path, file in (documents | inputs).items():
        shipment.add_control_file(RENAMED.get(path, path), file)
    changes = {
        name: [
            *override_service(part, name, record, anonymous),
            *override_replicas(bundle, name),
            *override_dependencies(bundle, name, present),
            *override_names(part, name, (member_names or {}).get(name, "")),
        ]
        for name in own
    }
    override = render_override(part, changes, held["services"])
    resources = {
        "volumes": override_volumes(part, own, record, anonymous),
        "networks": override_networks(part, held.get("networks", {})),
    }
    override += render_resources(part, own, resources, held)
    files = [*(RENAMED.get(path, path) for path in part.files), OVERRIDE_FILE]
    for path, text in {
        OVERRIDE_FILE: override,
        GUARD_FILE: GUARD,
        ENV_FILE: _render_env_file(part, variables, files),
    }.items():
        shipment.add_control_file(path, LocalFile.from_text(HEADER + text))
    _reserve_missing_env_files(shipment, part, own, record)
    _withhold_files(shipment, bundle.withheld)
    shipment.add_missing_files(bundle.missing)
    for path in shipment.scopes:
        if not any(
            is_within(path, top) for top in (f"{ROOT}/{bundle.name}", *get_relocated_paths(record).values())
        ):
            raise Refused(
                f"{os.path.relpath(path, shipment.folder)} is further above the project's folder than any "
                "path at its first start",
                hint="make a symbolic link to it in the project's folder, and use that",
            )
    return shipment


def _reserve_missing_env_files(
    shipment: Shipment, bundle: Bundle, names: Collection[str], record: ProjectRecord
) -> None:
    """Reserve the optional env files that the user lacks, where a container could make them."""
    services = [bundle.services[name] for name in names]
    named = (
        e["path"] for service in services for e in service.env_files if e["path"] not in service.host_inputs
    )
    writable = {*record["writable"], *list_writable(shipment.scopes)}
    for name in (*(RENAMED.get(path, path) for path in named), *bundle.missing_env_files):
        path = shipment.follow_links(shipment.locate(name))
        if is_within(path, f"{ROOT}/{bundle.name}") and list_scopes(path, writable):
            shipment.reserve_path(path)


def _withhold_files(shipment: Shipment, paths: Collection[str]) -> None:
    """Have the host delete what earlier runs have shipped of some paths. As with Compose's files, that
    restarts no service."""
    mounted = (path for path in map(shipment.locate, paths) if list_scopes(path, shipment.users))
    if withheld := sorted({*shipment.locate_named(paths), *mounted} - shipment.files.keys()):
        shipment.named["withheld"] = withheld
        for path in withheld:
            shipment.reserve_path(path)


def _limit_documents(bundle: Bundle, uses: Sequence[Use], read: Collection[str]) -> tuple[set[str], Tree]:
    """Return the variables that some uses need, and the project's documents with no other values in the env
    files of included projects. Those in a path that is ``read`` anyway stay whole."""
    names = {path: relate_path(path, Path(bundle.path)) for path in bundle.variables.included}
    whole = [path for path, name in names.items() if any(contains_path(top, name) for top in read)]
    variables, texts = bundle.variables.trace_uses(uses, whole)
    limited = {names[path]: LocalFile.from_text(text) for path, text in texts.items()}
    return variables, bundle.documents | limited


def _add_mounted_files(
    shipment: Shipment, bundle: Bundle, names: Collection[str], record: ProjectRecord
) -> None:
    attached = ((path, tree, name) for name in names for path, tree in bundle.services[name].attached.items())
    trees = [(shipment.locate(path), path, tree, READ_ONLY, name) for path, tree, name in attached]
    for name in names:
        mounts = (mount for mount in bundle.services[name].mounts.values() if mount.scope)
        trees += ((locate_mount(record, m.path), m.path, m.tree, m.scope, name) for m in mounts)
    # An outer folder may have a link on the way to an inner one.
    for top, source, tree, scope, name in sorted(trees, key=lambda entry: entry[0]):
        shipment.add_tree(shipment.follow_links(top), source, tree, scope, name)
    for old in (locate_mount(record, path) for path in (*bundle.documents, ENV_FILE)):
        if old not in shipment.users and not is_within(old, ROOT):
            # An adopted folder keeps the user's own Compose files.
            shipment.files.pop(old, None)


def pack_builds(bundle: Bundle, builds: Collection[Build]) -> Shipment:
    """Return the files for building. Ours are outside the project, so that no image gets them."""
    shipment = Shipment(
        "/".join((SCRATCH_FOLDER, "sources", *bundle.folder)), scopes={SCRATCH_FOLDER: READ_ONLY}
    )
    uses, sources = [use for build in builds for use in build.uses], {p for b in builds for p in b.files}
    variables, documents = _limit_documents(bundle, uses, sources & bundle.documents.keys())
    files = list(documents.items())
    changes: dict[str, list[str]] = {}
    for build in builds:
        files += build.files.items()
        changes[build.service] = [f"{key}: !reset null" for key in UNUSED_IN_BUILDS]
        if build.platforms[1:]:
            # `docker compose build` would build them all, and `up` builds only the one that runs.
            changes[build.service].append("build: {platforms: !reset null}")
    # A context or a Compose file may lie behind a link in another context.
    shipment.files = {shipment.locate(path): file for path, file in files if file.signature.startswith(LINK)}
    for path, file in (entry for entry in files if not entry[1].signature.startswith(LINK)):
        shipment.files[shipment.follow_links(shipment.locate(path))] = file
    override = f"{SCRATCH_FOLDER}/{OVERRIDE_FILE}"
    shipment.files[override] = LocalFile.from_text(render_override(bundle, changes, {}))
    shipment.files[f"{SCRATCH_FOLDER}/{ENV_FILE}"] = LocalFile.from_text(
        _render_env_file(bundle, variables, [*bundle.files, override])
    )
    return shipment


def _render_env_file(bundle: Bundle, variables: Iterable[str], files: list[str]) -> str:
    ours = {
        "COMPOSE_PROJECT_NAME": bundle.name,
        "COMPOSE_FILE": ":".join(files),
        "COMPOSE_PROFILES": ",".join(bundle.profiles),
    }
    return bundle.variables.render_env_file(variables, ours)
