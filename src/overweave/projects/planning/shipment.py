"""Chooses the files for one host, and adds those that limit Compose to the host's services. Pure."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.agent.model.placement import (
    ROOT,
    SCRATCH_FOLDER,
    ProjectRecord,
    is_within,
    locate_mount,
)
from overweave.agent.model.shared_containers import API_SOCKET
from overweave.agent.model.shipping import (
    CONTROL,
    LINK,
    READ_ONLY,
    NamedPaths,
    WantedFile,
    list_scopes,
    list_writable,
)
from overweave.core.errors import Refused
from overweave.networks.declared.substitutes import is_substitute
from overweave.projects.reading.local_files import LocalFile, Tree
from overweave.projects.reading.model import (
    ENV_FILE,
    GUARD_FILE,
    OVERRIDE_FILE,
    RENAMED,
    Build,
    Bundle,
    Mount,
)

HEADER = "# Written by `overweave up`, so that Compose runs only this host's services.\n"
GUARD = "x-overweave: ${OVERWEAVE_GUARD:?run Compose in the project folder itself, and without --env-file}\n"
"""Compose reads this file only if it has missed COMPOSE_FILE in .env, and would then start all services."""
MAX_LINKS = 40
UNUSED_IN_BUILDS = (
    *("env_file", "label_file", "volumes_from", "network_mode", "pid", "ipc"),
    *("depends_on", "links", "profiles"),
)


@dataclass(repr=False)
class Shipment:
    """Files by their path on a host. ``users`` has the services that mount each of the ``scopes``, and
    ``sources`` its path in the project. ``named`` has the paths that the user wants replaced and deleted,
    and ``services`` those that Compose finds in the files."""

    folder: str
    files: Tree = field(default_factory=dict)
    scopes: dict[str, str] = field(default_factory=dict)
    users: dict[str, list[str]] = field(default_factory=dict)
    sources: dict[str, str] = field(default_factory=dict)
    named: NamedPaths = field(default_factory=NamedPaths)
    services: list[str] = field(default_factory=list)

    @property
    def wanted_files(self) -> dict[str, WantedFile]:
        """The description of the files in a request."""
        return {
            path: WantedFile(f.signature, f.mode, f.owner, f.group, f.chosen, f.checkout)
            for path, f in self.files.items()
        }

    @property
    def control_paths(self) -> list[str]:
        return [path for path, kind in self.scopes.items() if kind == CONTROL]

    def locate(self, path: str) -> str:
        return os.path.normpath(os.path.join(self.folder, path))

    def follow_links(self, path: str) -> str:
        """Return where a path of the host leads, through the links among the files."""
        followed = ""
        for part in path.split("/")[1:]:
            followed = f"{followed}/{part}"
            for _ in range(MAX_LINKS):
                if not (file := self.files.get(followed)) or not file.signature.startswith(LINK):
                    break
                followed = os.path.normpath(
                    os.path.join(os.path.dirname(followed), file.signature[len(LINK) :])
                )
        return followed

    def add_tree(self, top: str, source: str, tree: Tree, scope: str, service: str) -> None:
        if scope == READ_ONLY and not list_scopes(top, list_writable(self.scopes)):
            tree = {name: file.drop_umask() for name, file in tree.items()}
        self.files |= {top if name == "." else f"{top}/{name}": file for name, file in tree.items()}
        self.scopes[top], self.sources[top] = scope, source
        self.users.setdefault(top, []).append(service)

    def locate_named(self, paths: Iterable[str]) -> list[str]:
        """Return the host's paths of all that is mounted at or below these paths of the project."""
        found = []
        for path in paths:
            for top, source in self.sources.items():
                if contains_path(path, source):
                    found.append(top)
                elif contains_path(source, path):
                    found.append(f"{top}/{os.path.relpath(path, source)}")
        return found

    def add_control_file(self, name: str, file: LocalFile) -> None:
        """Add a file for Compose. Only Docker's users can read it, unless a container mounts it, too."""
        path = self.locate(name) if name in RENAMED else self.follow_links(self.locate(name))
        self.files[path] = replace(
            self.files.get(path, LocalFile(b"", "")), source=file.source, signature=file.signature
        )
        self.scopes[path] = CONTROL

    def move_to_scratch(self, top: str = SCRATCH_FOLDER) -> Shipment:
        """Return Compose's files at a temporary place."""
        links = (path for path, file in self.files.items() if file.signature.startswith(LINK))
        paths = [*self.control_paths, *links]
        files = {top + path: self.files[path] for path in paths}
        return Shipment(top + self.folder, files, dict.fromkeys(files, CONTROL))


def contains_path(outer: str, inner: str) -> bool:
    """Return whether a path in a project is another one, or lies above it."""
    return is_within(inner, outer) or (outer == "." and not is_within(inner, ".."))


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
) -> Shipment:
    """Return the files of a host that runs these services. ``anonymous`` has the names of the anonymous
    volumes that they are to get, by key. The Compose files are those of ``part``, if the project has several,
    and ``held`` has the definitions that are not theirs, as `hold_services` returns them."""
    held, part = held or {"services": {}}, part or bundle
    own = [name for name in names if name in part.services]
    present = [*own, *held["services"]]
    shipment = Shipment(record["folder"], services=present)
    _add_mounted_files(shipment, bundle, names, record)
    variables = {variable for name in names for variable in bundle.services[name].variables}
    if shipment.locate(ENV_FILE) in shipment.files:
        variables.update(name for name, _ in part.variables.assignments)
    inputs = {path: file for name in own for path, file in part.services[name].inputs.items()}
    for path, file in (part.documents | inputs).items():
        shipment.add_control_file(RENAMED.get(path, path), file)
    changes = {
        name: [
            *_override_service(part, name, record, anonymous),
            *_override_dependencies(bundle, name, present),
            *_keep_qualified_names(part, name),
        ]
        for name in own
    }
    override = _render_override(part, changes, held["services"])
    resources = {
        "volumes": _override_volumes(part, own, record, anonymous),
        "networks": _override_networks(part, held.get("networks", {})),
    }
    override += _render_resources(part, resources, held)
    files = [*(RENAMED.get(path, path) for path in part.files), OVERRIDE_FILE]
    for path, text in {
        OVERRIDE_FILE: override,
        GUARD_FILE: GUARD,
        ENV_FILE: _render_env_file(part, variables, files),
    }.items():
        shipment.add_control_file(path, LocalFile.from_text(HEADER + text))
    for path in shipment.scopes:
        if not any(is_within(path, top) for top in (f"{ROOT}/{bundle.name}", *record["pins"].values())):
            raise Refused(
                f"{os.path.relpath(path, shipment.folder)} is further above the project's folder than any "
                "path at its first start",
                hint="make a symbolic link to it in the project's folder, and use that",
            )
    return shipment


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


def _override_volumes(
    bundle: Bundle, names: Collection[str], record: ProjectRecord, anonymous: Mapping[str, str]
) -> dict[str, object]:
    """Return the entries of `volumes:` that differ on the host."""
    volumes: dict[str, object] = {
        name: {"name": name, "external": True} for name in sorted(anonymous.values())
    }
    for mount in (mount for name in names for mount in bundle.services[name].mounts.values()):
        if mount.scope and mount.written["type"] == "volume":
            volumes[mount.written["source"]] = {"driver_opts": {"device": locate_mount(record, mount.path)}}
    return volumes


def _override_networks(bundle: Bundle, held: Mapping[str, Any]) -> dict[str, object]:
    """Return the entries of `networks:` that have another name on the hosts, also among the ``held``."""
    names = {key: network.get("name") for key, network in held.items()} | dict(bundle.summary.network_names)
    return {
        key: {"name": name}
        for key, name in names.items()
        if key in bundle.resources["networks"] and is_substitute(name, bundle.name, key)
    }


def _keep_qualified_names(bundle: Bundle, name: str) -> Iterator[str]:
    """Yield the aliases by which SERVICE.NETWORK still resolves on the networks that have another name."""
    aliases = {
        key: {"aliases": [f"{name}.{bundle.name}_{key}"]}
        for key, network in bundle.summary.network_names.items()
        if network in bundle.services[name].networks and is_substitute(network, bundle.name, key)
    }
    if aliases:
        yield f"networks: {_to_yaml(aliases)}"


def _render_resources(
    bundle: Bundle, ours: Mapping[str, Mapping[str, object]], held: Mapping[str, Any]
) -> str:
    """Return the sections with our entries, and with the held resources that the user's files lack."""
    text = ""
    for section, keys in bundle.resources.items():
        own = ours.get(section, {})
        entries = [f"  {json.dumps(key)}: {_to_yaml(value)}\n" for key, value in own.items()]
        entries += (
            _render_resolved(key, value) + "\n"
            for key, value in held.get(section, {}).items()
            if key not in own and key not in keys
        )
        text += "".join((f"{section}:\n", *entries)) if entries else ""
    return text


def pack_builds(bundle: Bundle, builds: Iterable[Build]) -> Shipment:
    """Return the files for building. Ours are outside the project, so that no image gets them."""
    shipment = Shipment(
        "/".join((SCRATCH_FOLDER, "sources", *bundle.folder)), scopes={SCRATCH_FOLDER: READ_ONLY}
    )
    files, variables = list(bundle.documents.items()), set[str]()
    changes: dict[str, list[str]] = {}
    for build in builds:
        files += build.files.items()
        variables |= build.variables
        changes[build.service] = [f"{key}: !reset null" for key in UNUSED_IN_BUILDS]
        if build.platforms[1:]:
            # `docker compose build` would build them all, and `up` builds only the one that runs.
            changes[build.service].append("build: {platforms: !reset null}")
    # A context or a Compose file may lie behind a link in another context.
    shipment.files = {shipment.locate(path): file for path, file in files if file.signature.startswith(LINK)}
    for path, file in (entry for entry in files if not entry[1].signature.startswith(LINK)):
        shipment.files[shipment.follow_links(shipment.locate(path))] = file
    override = f"{SCRATCH_FOLDER}/{OVERRIDE_FILE}"
    shipment.files[override] = LocalFile.from_text(_render_override(bundle, changes, {}))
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


def _render_override(bundle: Bundle, changes: dict[str, list[str]], held: Mapping[str, Any]) -> str:
    """Return a Compose file that keeps only the services in ``changes``, and gives them these lines, and the
    ``held`` ones with these definitions."""
    lines = []
    for name in dict.fromkeys((*bundle.services, *bundle.inactive, *held)):
        if name in held:
            lines.append(_render_resolved(name, held[name]))
        elif (own := changes.get(name)) is None:
            lines.append(f"  {json.dumps(name)}: !reset null")
        else:
            lines += (f"  {json.dumps(name)}:{'' if own else ' {}'}", *(f"    {line}" for line in own))
    return "services:\n" + "".join(f"{line}\n" for line in lines)


def _render_resolved(key: str, value: object) -> str:
    """Return the line for an entry that Compose has resolved, and in which it has doubled each dollar."""
    return f"  {json.dumps(key)}: !override {json.dumps(value, ensure_ascii=False, sort_keys=True)}"


def _override_dependencies(bundle: Bundle, name: str, present: Collection[str]) -> Iterator[str]:
    """Yield the settings that keep only a service's dependencies on the same host."""
    service = bundle.services[name]
    if service.dependencies.keys() - {*present} or bundle.inactive or bundle.parts[1:]:
        local = {
            other: needed._asdict() for other, needed in service.dependencies.items() if other in present
        }
        links = [link for link in service.links if link.partition(":")[0] in present]
        for key, value in (("depends_on", local), ("links", links)):
            yield f"{key}: !override {_to_yaml(value)}" if value else f"{key}: !reset null"


def _override_service(
    bundle: Bundle, name: str, record: ProjectRecord, anonymous: Mapping[str, str]
) -> Iterator[str]:
    """Yield the settings of a service that differ on the host."""
    service = bundle.services[name]
    if service.has_build:
        yield "build: !reset null"
    if service.has_build or name in record["kept_images"]:
        image = record["kept_images"].get(name, [service.image])[-1]
        yield from (f"image: {_to_yaml(image)}", "pull_policy: never")
    if any(entry["path"] in RENAMED for entry in service.env_files):
        entries = [entry | {"path": RENAMED.get(entry["path"], entry["path"])} for entry in service.env_files]
        yield f"env_file: !override {_to_yaml(entries)}"
    mounts = [
        _redirect_mount(mount, record)
        for mount in service.mounts.values()
        if mount.written.get("type") == "bind"
    ]
    for target, image in service.volume_images.items():
        # The source may name a service that is on another host.
        if (written := service.mounts[target].written)["source"] != image:
            mounts.append({**written, "source": image})
    mounts += (
        f"{anonymous[key]}:{parts.target}"
        for key in sorted(anonymous)
        if (parts := parse_key(key)).service == name
    )
    if name in (bundle.fleet_socket or ()):
        socket = {
            "type": "bind",
            "source": API_SOCKET,
            "read_only": True,
            "bind": {"create_host_path": False},
        }
        mounts += (
            socket | {"target": target} for target in service.socket_targets or ["/var/run/docker.sock"]
        )
    if any(mounts):
        yield f"volumes: {_to_yaml(list(filter(None, mounts)))}"


def _redirect_mount(mount: Mount, record: ProjectRecord) -> object:
    """Return a mount with its path on the host, or None if the user's file has that already."""
    source = mount.path
    path = locate_mount(record, source)
    is_as_written = not mount.is_resolved and source not in RENAMED.values()
    if is_as_written and path == os.path.normpath(os.path.join(record["folder"], source)):
        return None
    if "options" in mount.written:
        return ":".join((path, mount.written["target"], *mount.written["options"]))
    return {**mount.written, "source": path}


def _to_yaml(value: object) -> str:
    """Return a value on one line. Our reader keeps flags as texts, and Compose would interpolate a dollar."""
    text = json.dumps(value, ensure_ascii=False).replace("$", "$$")
    return text.replace(': "true"', ": true").replace(': "false"', ": false")
