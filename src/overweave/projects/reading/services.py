"""Reads a service's definition, with the files and variables that go into its containers."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.agent.model.secret_values import pick_secrets
from overweave.inventory.compose.normalize import index_settings, is_true, require_list, resolve_path
from overweave.inventory.compose.placement import Dependency, find_dependencies
from overweave.inventory.compose.ports import list_fixed_ports, read_protocols
from overweave.inventory.compose.storage import (
    find_device,
    is_config_file,
    is_external_volume,
)
from overweave.inventory.compose.text import ComposeError, Replacement, get_location, read_project_file
from overweave.inventory.compose.variables import (
    IS_COMPLETE,
    find_variable_names,
    iter_assignments,
    read_raw_variables,
    read_variables,
)

from .builds import Attachments
from .image_names import IMAGE_NAME, ImageNames, read_pull_policy
from .local_files import (
    FileScanner,
    list_signatures,
    relate_path,
)
from .model import Mount, Service
from .mounts import MountReader
from .updates import read_update_config
from .variable_uses import list_resources
from .variables import ProjectVariables, Use

ATTACHMENTS = ("secrets", "configs")
SERVICE_NAME = re.compile(r"[\w.-]+", re.ASCII)
HOST_NAMES = re.compile(r"host-gateway|\b172\.17\.0\.1\b")
PORT_NUMBER = re.compile(r"(?<![\w.])\d{2,5}(?![\w.])")
OWN_NUMBERS = ("ports", "expose", "healthcheck", "labels", "image", "user")
"""The keys whose numbers name no other service's port."""


class _Images(NamedTuple):
    """A service's own image, those that it mounts by target, and the further ones of its hooks."""

    own: str
    mounted: dict[str, str]
    of_hooks: set[str]


class _Environment(NamedTuple):
    """The ``values`` that a service's files write into its environment, and the ``variables`` that they take
    from outside."""

    values: dict[str, object]
    variables: set[str]


@dataclass(repr=False)
class ServiceReader:
    """Reads the services of a model, and collects the ``secrets`` that it meets.

    - ``active``: the services whose profiles are on, also those that the run leaves out.
    - ``network_names``: the engine's name for each network of the files.
    - ``builds``: as in `Reading`.
    """

    model: Mapping[str, Any]
    folder: Path
    active: Container[str]
    network_names: Mapping[str, str]
    builds: bool | None
    scanner: FileScanner
    mounts: MountReader
    names: ImageNames
    variables: ProjectVariables
    secrets: set[str] = field(default_factory=set)

    def read_service(self, name: str, body: dict[str, Any]) -> Service:
        """Return a service. Raises `ComposeError`."""
        images = self._read_images(name, body)
        _require_valid(name, body, images)
        env_files, label_files = body.get("env_file") or {}, body.get("label_file") or ()
        local_env_files = _select_local_env_files(env_files)
        inputs = self.scanner.read_files(
            [*local_env_files, *label_files, *list_seccomp_profiles(body, self.folder)], self.folder
        )
        attached, inline_content, attached_variables = self.read_attachments(body)
        environment = self._read_environment(body, local_env_files)
        variables = attached_variables | environment.variables
        values = self.variables.get_values(variables)
        of_resources = (self.variables.of_resources.get(key, ()) for key in list_resources(body))
        resource_variables = frozenset(name for names in of_resources for name in names)
        uses = (
            Use(frozenset(variables | find_variable_names(definition.written)), definition.env_files)
            for definition in body["definitions"]
        )
        mounts = {
            target: self.mounts.read_mount(mount) for target, mount in (body.get("volumes") or {}).items()
        }
        networks = tuple(self.network_names.get(key, key) for key in body.get("networks") or ())
        is_in_host_network = body.get("network_mode") == "host"
        # The addresses and ports of others can stand anywhere in these.
        text = str([_list_outward_settings(body), environment.values, values])
        return Service(
            body=body,
            image=images.own,
            platform=str(body.get("platform") or ""),
            pull_policy=read_pull_policy(name, body, self.builds),
            volume_images=images.mounted,
            hook_images=tuple(sorted(images.of_hooks)),
            replicas=int(_read_replicas(body)),
            dependencies=self._read_dependencies(body),
            links=list(map(str, body.get("links") or ())),
            mounts=mounts,
            tmpfs_targets=_list_tmpfs_targets(body),
            env_files=[entry | {"path": relate_path(path, self.folder)} for path, entry in env_files.items()],
            inputs=inputs,
            attached=attached,
            attachment_targets=dict(self._list_attachment_targets(body)),
            variables=frozenset(variables),
            uses=(*uses, Use(resource_variables | attached_variables)),
            resource_variables=resource_variables,
            environment=environment.values,
            has_build=bool(body.get("build")),
            borrows_volumes=bool(body.get("volumes_from")),
            has_fixed_address=_has_fixed_address(body),
            settings=self.variables.compute_digest(
                [definition.body for definition in body["definitions"]],
                list_signatures(inputs),
                values,
                [mount.source_key for mount in mounts.values()],
                networks,
            ),
            content=self.variables.compute_digest(inline_content, sorted(attached)),
            labels=_read_labels(body),
            networks=networks,
            is_in_host_network=is_in_host_network,
            ports=tuple(list_fixed_ports(body)),
            protocols=read_protocols(body),
            container_name=str(body.get("container_name") or ""),
            host_paths=frozenset(self._list_host_paths(body)),
            host_inputs=tuple(path for path in (*env_files, *label_files) if isinstance(path, str)),
            external_volumes=self._list_external_volumes(mounts.values()),
            calls_host=is_in_host_network or bool(HOST_NAMES.search(text)),
            update=read_update_config(name, body),
            numbers=frozenset(PORT_NUMBER.findall(text)),
        )

    def _read_images(self, name: str, body: Mapping[str, Any]) -> _Images:
        own = self.names.get_image(name)
        mounted = {
            target: self.names.get_volume_image(str(mount["source"]))
            for target, mount in (body.get("volumes") or {}).items()
            if mount.get("type") == "image"
        }
        hooks = map(index_settings, require_list(body.get("pre_start"), f"service {name}: pre_start"))
        of_hooks = {self.names.unify(str(hook.get("image") or "")) for hook in hooks} - {"", own}
        return _Images(own, mounted, of_hooks)

    def _read_environment(
        self, body: Mapping[str, Any], env_files: Mapping[Path, Mapping[str, Any]]
    ) -> _Environment:
        values: dict[str, object] = {}
        variables = self.read_env_files(env_files, values)
        for definition in body["definitions"]:
            written = index_settings(definition.body.get("environment"))
            values |= written
            variables |= definition.variables
            self.secrets |= pick_secrets(written, by_name=True)
        return _Environment(values, variables)

    def _read_dependencies(self, body: Mapping[str, Any]) -> dict[str, Dependency]:
        return {
            str(other): needed for other, needed in find_dependencies(body).items() if other in self.active
        }

    def _list_attachment_targets(self, body: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
        for section, folder in zip(ATTACHMENTS, ("/run/secrets", "/"), strict=True):
            for definition in body["definitions"]:
                listed = definition.body.get(section)
                listed = listed.value if isinstance(listed, Replacement) else listed
                for entry in require_list(listed, section):
                    settings = entry if isinstance(entry, dict) else {"source": entry}
                    if (key := str(settings.get("source"))) in (body.get(section) or ()):
                        target = posixpath.join(folder, str(settings.get("target") or key))
                        file = (self.model[section].get(key) or {}).get("file") or ""
                        yield posixpath.normpath(target), relate_path(file, self.folder)

    def _list_external_volumes(self, mounts: Iterable[Mount]) -> tuple[str, ...]:
        return tuple(
            parse_key(mount.key).volume for mount in mounts if is_external_volume(self.model, mount.written)
        )

    def _list_host_paths(self, body: Mapping[str, Any]) -> Iterator[str]:
        """Yield the paths that are not shipped, and without which a service can't start."""
        paths = [
            p for p, entry in (body.get("env_file") or {}).items() if is_true(entry.get("required", True))
        ]
        paths += body.get("label_file") or ()
        paths += (
            self.model[kind].get(key, {}).get("file") for kind in ATTACHMENTS for key in body.get(kind) or ()
        )
        for device in require_list(body.get("devices"), "devices"):
            paths.append(device.get("source") if isinstance(device, dict) else str(device).partition(":")[0])
        yield from (path for path in paths if isinstance(path, str) and path.startswith(("/", "~")))
        for mount in (body.get("volumes") or {}).values():
            is_created = is_true(index_settings(mount.get("bind")).get("create_host_path", True))
            path = find_device(self.model, mount) or ("" if is_created else mount["source"])
            if path and not self.mounts.is_shipped(path):
                yield relate_path(path, self.folder)

    def read_env_files(self, files: Mapping[Path, Mapping[str, Any]], lines: dict[str, object]) -> set[str]:
        """Note the secrets in env files, add each assignment to ``lines``, and return the variables that the
        files take from outside."""
        names: set[str] = set()
        for path, entry in files.items():
            if entry.get("format") == "raw":
                lines |= (raw := read_raw_variables(path))
                names.update(name for name, value in raw.items() if value is None)
                self.secrets |= pick_secrets(raw)
                continue
            for match, _ in iter_assignments(path):
                names |= {match["name"]} if match.lastgroup == "name" else find_variable_names(match[0])
                lines[match["name"]] = match[0].strip()
            self.secrets |= pick_secrets(read_variables([path], {IS_COMPLETE: ""}))
        return names

    def read_attachments(self, body: Mapping[str, Any]) -> Attachments:
        """Return the files, the inline content and the variables of a service's or build's secrets and
        configs."""
        files, content, variables = {}, [], set()
        for section, key in ((kind, name) for kind in ATTACHMENTS for name in body.get(kind) or ()):
            entry = self.model[section].get(key) or {}
            content.append(entry.get("content"))
            if variable := entry.get("environment"):
                variables.add(str(variable))
                self.secrets |= pick_secrets({section: self.variables.values.get(str(variable))})
            if isinstance(path := entry.get("file"), Path):
                files[relate_path(path, self.folder)] = self.scanner.hash_tree(self.scanner.scan_tree(path))
                if section == "secrets" and is_config_file(path):
                    self.secrets |= pick_secrets({section: read_project_file(path, any_bytes=True)})
        return files, [*content, self.variables.get_values(variables)], variables


def _require_valid(name: str, body: Mapping[str, Any], images: _Images) -> None:
    """Raise `ComposeError` for what can't go into a command on a host."""
    used = (*images.mounted.values(), *images.of_hooks, *(() if body.get("provider") else [images.own]))
    validity = {
        "name": SERVICE_NAME.fullmatch(name),
        "image": all(map(IMAGE_NAME.fullmatch, used)),
        "number of replicas": _read_replicas(body).isdecimal(),
    }
    if invalid := [what for what, is_valid in validity.items() if not is_valid]:
        raise ComposeError(
            f"{get_location(name, '')}: service {name} has no valid {invalid[0]}",
            hint="correct it, or set the variables in it",
        )


def _read_replicas(body: Mapping[str, Any]) -> str:
    """Return the number of a service's containers as it is written. A provider has none."""
    return "0" if body.get("provider") else str(body.get("scale") or 1)


def _select_local_env_files(env_files: Mapping[Path | str, Any]) -> dict[Path, Any]:
    """Return the env files of this machine, except for optional ones that are missing."""
    return {
        path: entry
        for path, entry in env_files.items()
        if isinstance(path, Path) and (path.exists() or is_true(entry.get("required", True)))
    }


def list_seccomp_profiles(body: Mapping[str, Any], folder: Path) -> list[Path | str]:
    matches = (
        re.fullmatch(r"seccomp[:=]([^./]*[./].*)", str(word)) for word in body.get("security_opt") or ()
    )
    return [resolve_path(match[1], folder) for match in matches if match]


def _list_outward_settings(body: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a service's definitions without the keys that describe only itself."""
    return [
        {key: value for key, value in definition.body.items() if key not in OWN_NUMBERS}
        for definition in body["definitions"]
    ]


def _list_tmpfs_targets(body: Mapping[str, Any]) -> tuple[str, ...]:
    listed = body.get("tmpfs") or ()
    return tuple(str(entry).partition(":")[0] for entry in ([listed] if isinstance(listed, str) else listed))


def _has_fixed_address(body: Mapping[str, Any]) -> bool:
    endpoints = map(index_settings, (body.get("networks") or {}).values())
    return any(endpoint.get("ipv4_address") or endpoint.get("ipv6_address") for endpoint in endpoints)


def _read_labels(body: Mapping[str, Any]) -> dict[str, str]:
    return {
        str(key): str(value or "")
        for definition in body["definitions"]
        for key, value in index_settings(definition.body.get("labels")).items()
    }
