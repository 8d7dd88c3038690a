"""Reads a project with all that its services use on this machine."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from overweave.agent.model.shipping import (
    ABSENT,
    DATABASE,
    READ_ONLY,
    WRITABLE,
)
from overweave.core.compose import ComposeProject, ComposeSource
from overweave.core.grouping import group_by_key
from overweave.inventory.compose.loader import ProjectLoader
from overweave.inventory.compose.normalize import (
    index_settings,
    is_true,
    require_resolved,
    resolve_path,
)
from overweave.inventory.compose.placement import find_dependencies
from overweave.inventory.compose.read import find_project_files
from overweave.inventory.compose.storage import find_outermost, find_storage, get_volume_name, is_config_file
from overweave.inventory.compose.text import INSTALL_HINT, ComposeError, get_location, read_project_file
from overweave.inventory.compose.variables import (
    IS_COMPLETE,
    find_variable_names,
    iter_assignments,
    read_variables,
)
from overweave.remote.facts.docker.engine import DATA_FOLDERS

from .local_files import FileScanner, LocalDatabase, Tree, make_unreadable_error
from .model import RENAMED, Build, Bundle, Mount, Service, Storage
from .remote import RemoteProject
from .variables import ProjectVariables, pick_secrets

ATTACHMENTS = ("secrets", "configs")
SERVICE_NAME, IMAGE_NAME = re.compile(r"[\w.-]+", re.ASCII), re.compile(r"\w[\w./:@-]*(?<![:/])", re.ASCII)


def read_bundle(source: ComposeSource, summary: ComposeProject) -> Bundle:
    """Read a project whose networks are in ``summary``. Raises `ComposeError`."""
    try:
        return _BundleReader(source, summary).read_bundle()
    except OSError as e:
        raise make_unreadable_error(e) from e
    except ComposeError as e:
        e.hint = e.hint.replace(INSTALL_HINT, "`up` needs local files, each with one document")
        raise


class _BundleReader:
    def __init__(self, source: ComposeSource, summary: ComposeProject) -> None:
        self._summary, self._found = summary, find_project_files(source)
        self._folder = Path(os.path.abspath(self._found.files[0].parent))
        self._variables = ProjectVariables(self._found.env_files, self._folder)
        self._loader, self._scanner = ProjectLoader(("volumes", *ATTACHMENTS)), FileScanner()
        files = [Path(os.path.abspath(path)) for path in self._found.files]
        self._model = self._loader.resolve_project(
            files, summary.name, self._variables.values, self._found.profiles
        )
        self._notes = list(summary.notes)
        self._secrets: set[str] = set()
        self._builds: dict[str, Build] = {}
        self._trees = self._scan_mounted_paths()

    def read_bundle(self) -> Bundle:
        services = {
            str(name): self._read_service(name, body) for name, body in self._model["services"].items()
        }
        self._collect_variables()
        variables = self._variables
        used = variables.add_sources(
            variables.mentioned.union(variables.common, *(s.variables for s in services.values()))
        )
        secrets = self._secrets | pick_secrets(variables.get_values(used))
        return Bundle(
            summary=self._summary,
            remote=RemoteProject(self._summary.name, frozenset(secrets - {self._summary.name, *services})),
            folder=self._folder.parts[1:],
            files=[self._relate(path) for path in self._found.files],
            documents=self._scan_files(
                [
                    *self._loader.documents,
                    *(path for path in self._loader.env_files if path not in self._found.env_files),
                ]
            ),
            profiles=self._found.profiles,
            variables=variables,
            services=services,
            inactive=self._model["inactive"],
            builds=self._builds,
            storage=self._find_storage(),
            notes=self._notes,
        )

    def _relate(self, path: Path | str) -> str:
        return os.path.relpath(path, self._folder) if isinstance(path, Path) else path

    def _make_key(self, kind: str, source: Path | str) -> str:
        return f"{kind}:{RENAMED.get(self._relate(source), self._relate(source))}"

    def _scan_files(self, paths: Iterable[Path | str]) -> Tree:
        return {self._relate(path): self._scanner.scan_file(path) for path in paths if isinstance(path, Path)}

    def _list_mounts(self) -> list[tuple[str, dict[str, Any]]]:
        return [
            (str(name), mount)
            for name, body in self._model["services"].items()
            for mount in (body.get("volumes") or {}).values()
        ]

    def _scan_mounted_paths(self) -> dict[Path, tuple[str, Tree]]:
        """Return the scope and the files of each relative path that is mounted."""
        mounts = group_by_key(
            (mount["source"], mount) for _, mount in self._list_mounts() if isinstance(mount["source"], Path)
        )
        trees: dict[Path, tuple[str, Tree]] = {}
        # Inner paths come first, so that an outer one skips what they skip.
        for path in sorted(mounts, reverse=True):
            targets = [str(mount.get("target")) for mount in mounts[path] if not is_true(mount["read_only"])]
            is_database = path.is_dir() and any(target.startswith(DATA_FOLDERS) for target in targets)
            trees[path] = ABSENT, {}
            try:
                if path.exists():
                    trees[path] = (
                        DATABASE if is_database else WRITABLE if targets else READ_ONLY,
                        self._scanner.scan_tree(path, is_writable=bool(targets)),
                    )
                elif path.suffix or not targets:
                    self._notes.append(
                        f"{path} is mounted and missing: a host that lacks it makes an empty folder"
                    )
            except (LocalDatabase, PermissionError) as e:
                if isinstance(e, PermissionError) and not (
                    is_database or (targets and e.filename == str(path))
                ):
                    raise
                self._scanner.skipped.add(path)
                self._notes.append(f"{path} is not copied: it has the data of a container on this machine")
        return trees

    def _read_service(self, name: str, body: dict[str, Any]) -> Service:
        image = str(
            body.get("image") or (f"{self._summary.name}-{name}".lower() if body.get("build") else "")
        )
        replicas = "0" if body.get("provider") else str(body.get("scale") or 1)
        for what, is_valid in (
            ("name", SERVICE_NAME.fullmatch(name)),
            ("image", body.get("provider") or IMAGE_NAME.fullmatch(image)),
            ("number of replicas", replicas.isdecimal()),
        ):
            if not is_valid:
                raise ComposeError(
                    f"{get_location(name, '')}: service {name} has no valid {what}",
                    hint="correct it, or set the variables in it",
                )
        if body.get("build") and image not in self._builds:
            self._builds[image] = self._read_build(name, body)
        env_files = body.get("env_file") or {}
        present = [
            path
            for path, entry in env_files.items()
            if isinstance(path, Path) and (path.exists() or is_true(entry.get("required", True)))
        ]
        profiles = (
            re.fullmatch(r"seccomp[:=]([^./]*[./].*)", str(option))
            for option in body.get("security_opt") or ()
        )
        inputs = self._scan_files(
            [
                *present,
                *(body.get("label_file") or ()),
                *(resolve_path(match[1], self._folder) for match in profiles if match),
            ]
        )
        attached, content, variables = self._read_attachments(body)
        environment: dict[str, object] = {}
        variables |= self._read_env_files(present, environment)
        for definition in body["definitions"]:
            environment |= index_settings(definition.body.get("environment"))
            variables |= definition.variables
            self._secrets |= pick_secrets(index_settings(definition.body.get("environment")), by_name=True)
        mounts = {target: self._read_mount(mount) for target, mount in (body.get("volumes") or {}).items()}
        endpoints = map(index_settings, (body.get("networks") or {}).values())
        networks = tuple(self._summary.network_names.get(key, key) for key in body.get("networks") or ())
        return Service(
            image=image,
            platform=str(body.get("platform") or ""),
            always_pulls=body.get("pull_policy") == "always",
            replicas=int(replicas),
            dependencies={
                str(other): needed
                for other, needed in find_dependencies(body).items()
                if other in self._model["services"]
            },
            links=list(map(str, body.get("links") or ())),
            mounts=mounts,
            env_files=[entry | {"path": self._relate(path)} for path, entry in env_files.items()],
            inputs=inputs,
            attached=attached,
            variables=frozenset(variables),
            environment=environment,
            has_build=bool(body.get("build")),
            borrows_volumes=bool(body.get("volumes_from")),
            has_fixed_address=any(
                endpoint.get(f"ipv{version}_address") for endpoint in endpoints for version in (4, 6)
            ),
            settings=self._variables.compute_digest(
                [definition.body for definition in body["definitions"]],
                _list_signatures(inputs),
                self._variables.get_values(variables),
                [mount.key for mount in mounts.values()],
                networks,
            ),
            content=self._variables.compute_digest(content, sorted(attached)),
            labels={
                str(key): str(value or "")
                for definition in body["definitions"]
                for key, value in index_settings(definition.body.get("labels")).items()
            },
            networks=networks,
            is_in_host_network=body.get("network_mode") == "host",
        )

    def _read_mount(self, mount: dict[str, Any]) -> Mount:
        source, kind = mount["source"], mount.get("type")
        if kind == "bind":
            return Mount(mount, self._make_key("path", source), *self._trees.get(source, ("", {})))
        return Mount(
            mount,
            f"volume:{get_volume_name(self._model, source)}" if kind == "volume" and source else "",
            "",
            {},
        )

    def _read_env_files(self, paths: Sequence[Path], lines: dict[str, object]) -> set[str]:
        """Note the secrets in env files, add each assignment to ``lines``, and return the variables that the
        files take from outside."""
        names: set[str] = set()
        for path in paths:
            # With `format: raw`, the file has another grammar. Compose judges it on the host.
            with contextlib.suppress(ComposeError):
                for match, _ in iter_assignments(path):
                    names |= {match["name"]} if match.lastgroup == "name" else find_variable_names(match[0])
                    lines[match["name"]] = match[0].strip()
                self._secrets |= pick_secrets(read_variables([path], {IS_COMPLETE: ""}))
        return names

    def _read_attachments(self, body: Mapping[str, Any]) -> tuple[dict[str, Tree], list[object], set[str]]:
        """Return the files, the inline content and the variables of a service's or build's secrets and
        configs."""
        files, content, variables = {}, [], set()
        for section, key in ((kind, name) for kind in ATTACHMENTS for name in body.get(kind) or ()):
            require_resolved(entry := self._model[section].get(key) or {})
            content.append(entry.get("content"))
            if variable := entry.get("environment"):
                variables.add(str(variable))
                self._secrets |= pick_secrets({section: self._variables.values.get(str(variable))})
            if isinstance(path := entry.get("file"), Path):
                files[self._relate(path)] = self._scanner.scan_tree(path)
                if section == "secrets" and is_config_file(path):
                    self._secrets |= pick_secrets({section: read_project_file(path, any_bytes=True)})
        return files, [*content, self._variables.get_values(variables)], variables

    def _read_build(self, name: str, body: dict[str, Any]) -> Build:
        build = body["build"]
        trees, _, variables = self._read_attachments(build)
        for context in (
            build.get("context") or build["folder"],
            *(build.get("additional_contexts") or {}).values(),
        ):
            if isinstance(context, Path):
                trees[self._relate(context)] = self._scanner.scan_context(
                    context, str(build.get("dockerfile") or "Dockerfile")
                )
        files = {
            os.path.normpath(f"{top}/{path}"): file
            for top, tree in trees.items()
            for path, file in tree.items()
        }
        variables |= {key for key, value in (build.get("args") or {}).items() if value is None}
        written = [definition.body.get("build") for definition in body["definitions"]]
        digest = self._variables.compute_digest(
            written, body.get("platform"), _list_signatures(files), self._variables.get_values(variables)
        )
        return Build(str(name), digest, files, frozenset(variables))

    def _collect_variables(self) -> None:
        """Sort the variables of the files into those that all hosts need, and those of single services."""
        variables = self._variables
        variables.common |= self._read_env_files(self._loader.env_files, {})
        for document in self._loader.documents.values():
            variables.mentioned |= find_variable_names(document)
            for part in (document, *map(index_settings, index_settings(document.get("services")).values())):
                variables.common |= find_variable_names(
                    [
                        value
                        for key, value in part.items()
                        if key not in ("services", "environment") and not key.startswith("x-")
                    ]
                )
        # Without a default, as in ${NAME:-DEFAULT}.
        plain = set(
            re.findall(r"\$\$|\$(?:\{(?=\w+\}))?([A-Za-z_]\w*)", str(self._loader.documents.values()))
        )
        included = {match["name"] for path in self._loader.env_files for match, _ in iter_assignments(path)}
        if unset := sorted(plain - {*variables.values, *included, "COMPOSE_PROJECT_NAME"}):
            self._notes.append(f"these variables are not set, and count as empty: {', '.join(unset)}")

    def _find_storage(self) -> dict[str, Storage]:
        """Return the volumes and the outermost folders in which a host may have data."""
        uses = [
            (*found, name, "" if is_true(mount["read_only"]) else str(mount.get("target")))
            for name, mount in self._list_mounts()
            if (found := find_storage(self._model, mount))
            and (found[0] == "volume" or isinstance(found[1], Path) or not is_true(mount["read_only"]))
        ]
        paths = {str(source): source for kind, source, _, _ in uses if kind == "path"}
        users = group_by_key(
            (
                self._make_key(kind, paths[find_outermost(str(source), paths)] if kind == "path" else source),
                (name, "" if is_config_file(source) else target),
            )
            for kind, source, name, target in uses
        )
        return {
            key: Storage(
                tuple(sorted({name for name, _ in found})), tuple(sorted(use for use in found if use[1]))
            )
            for key, found in users.items()
        }


def _list_signatures(files: Tree) -> dict[str, tuple[str, bool]]:
    """Return the content of each file, and whether it is executable. Other modes depend on the umask."""
    return {path: (file.signature, bool(file.mode & 0o100)) for path, file in files.items()}
