"""Reads a project with all that its services use on this machine."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from overweave.agent.model.data_keys import (
    make_volume_key,
    parse_key,
)
from overweave.agent.model.file_stamps import DigestCache
from overweave.agent.model.shipping import (
    ABSENT,
    DATABASE,
    READ_ONLY,
    WRITABLE,
)
from overweave.core.compose import ComposeSource
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.inventory.compose.normalize import index_settings, is_true, require_list, resolve_path
from overweave.inventory.compose.placement import find_dependencies, list_owners
from overweave.inventory.compose.ports import list_fixed_ports
from overweave.inventory.compose.read import find_project_files, resolve_whole_project, summarize_project
from overweave.inventory.compose.storage import (
    find_device,
    find_outermost,
    find_storage,
    get_volume_name,
    is_config_file,
    is_external_volume,
)
from overweave.inventory.compose.text import INSTALL_HINT, ComposeError, get_location, read_project_file
from overweave.inventory.compose.variables import (
    IS_COMPLETE,
    find_variable_names,
    iter_assignments,
    read_raw_variables,
    read_variables,
)
from overweave.projects.images.names import IMAGE_NAME, ImageNames, read_pull_policy
from overweave.projects.planning.strategy import read_update_config
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.docker.engine import DATA_FOLDERS

from .builds import Attachments, BuildReader, select_built_services
from .local_files import (
    FileScanner,
    LocalDatabase,
    SavedFiles,
    Tree,
    list_signatures,
    make_unreadable_error,
    open_digest_cache,
)
from .model import RENAMED, Bundle, Mount, Service, Storage
from .selection import add_dependencies, find_named
from .variables import ProjectVariables, pick_secrets

ATTACHMENTS = ("secrets", "configs")
SERVICE_NAME = re.compile(r"[\w.-]+", re.ASCII)
HOST_NAMES = re.compile(r"host-gateway|\b172\.17\.0\.1\b")
OWN_NUMBERS = ("ports", "expose", "healthcheck", "labels", "image", "user")
"""The keys whose numbers name no other service's port."""


@frozen
class Reading:
    """How a project is read.

    - ``builds``: True with --build, and False with --no-build.
    - ``services``: the words that name the services of the run; none for all.
    - ``saved``: the project is a release that the hosts have kept, so the shell has no say in it.
    """

    builds: bool | None = None
    services: Collection[str] = ()
    adds_dependencies: bool = True
    saved: SavedFiles | None = None


WHOLE = Reading()


def read_bundle(source: ComposeSource, hosts: Sequence[str], reading: Reading = WHOLE) -> Bundle:
    """Read a project for these hosts. Raises `ComposeError`."""
    try:
        return _BundleReader(source, hosts, reading).read_bundle()
    except OSError as e:
        raise make_unreadable_error(e) from e
    except ComposeError as e:
        if e.hint == INSTALL_HINT:
            e.hint = "`up` needs local files, each with one document"
        raise


class _BundleReader:
    def __init__(self, source: ComposeSource, hosts: Sequence[str], reading: Reading) -> None:
        shell = {} if reading.saved else os.environ
        self._found, self._builds = find_project_files(source, shell), reading.builds
        self._folder = Path(os.path.abspath(self._found.files[0].parent))
        self._variables = ProjectVariables(self._found.env_files, self._folder, shell)
        self._model, self._loader = resolve_whole_project(self._found, source.project, self._variables.values)
        named = find_named(self._model, reading.services)
        if dormant := [
            self._model["inactive"][name] for name in sorted(named - self._model["services"].keys())
        ]:
            # As in Compose, the name of a service turns its profile on.
            profiles = [*self._found.profiles, *(str(body["profiles"][0]) for body in dormant)]
            self._found = self._found._replace(profiles=profiles)
            self._model, self._loader = resolve_whole_project(
                self._found, source.project, self._variables.values
            )
        self._resolve_inner_links()
        self._summary = summarize_project(self._model, self._found, self._loader, hosts)
        self._active: dict[str, Any] = self._model["services"]
        self._depth = self._measure_depth()
        if reading.services:
            selected = add_dependencies(self._model, named) if reading.adds_dependencies else named
            self._model["services"] = {name: body for name, body in self._active.items() if name in selected}
            self._model["inactive"] |= {
                name: body for name, body in self._active.items() if name not in selected
            }
        self._notes = list(self._summary.notes)
        self._secrets: set[str] = set()
        self._cache = DigestCache("") if reading.saved else open_digest_cache(self._folder)
        self._scanner, self._names = FileScanner(reading.saved, self._cache), ImageNames(self._model)
        self._trees: dict[Path, tuple[str, Tree]] = {}

    def read_bundle(self) -> Bundle:
        built = {} if self._builds is False else select_built_services(self._model)
        self._scanner.follow_links(self._list_needed_paths(built), self._folder)
        trees = self._scan_mounted_paths()
        reader = BuildReader(built, self._folder, self._scanner, self._variables, self._names)
        self._trees = {path: (scope, self._scanner.hash_tree(tree)) for path, (scope, tree) in trees.items()}
        services = {
            str(name): self._read_service(name, body) for name, body in self._model["services"].items()
        }
        policies = {name: read_pull_policy(name, body, self._builds) for name, body in built.items()}
        builds = reader.read_builds(policies, self._read_attachments)
        self._cache.save()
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
            inactive=list(self._model["inactive"]),
            unselected=[name for name in self._active if name not in services],
            depth=self._depth,
            needs=[
                (str(other), needed)
                for body in self._active.values()
                for other, needed in find_dependencies(body).items()
                if other in self._active
            ],
            owners=frozenset(owner for body in self._active.values() for owner in list_owners(body)),
            resources={section: [*self._model[section]] for section in ("networks", "volumes", *ATTACHMENTS)},
            builds=builds,
            storage=self._find_storage(),
            notes=self._notes,
        )

    def _resolve_inner_links(self) -> None:
        """Let a mount that leads through a link in another mounted folder name the real path, since that
        folder arrives with the link."""
        mounts = [mount for _, mount in self._list_mounts() if isinstance(mount["source"], Path)]
        tops = {mount["source"] for mount in mounts}
        for mount in mounts:
            parts = (mount["source"], *mount["source"].parents)
            if any(part.is_symlink() and not tops.isdisjoint(part.parents) for part in parts):
                real = os.path.relpath(os.path.realpath(mount["source"]), os.path.realpath(self._folder))
                mount.update(source=Path(os.path.normpath(self._folder / real)), is_resolved=True)

    def _measure_depth(self) -> int:
        paths = (*self._list_needed_paths({}), *(mount["source"] for _, mount in self._list_mounts()))
        return max(self._relate(path).split("/").count("..") for path in paths if isinstance(path, Path))

    def _list_needed_paths(self, built: Mapping[str, Any]) -> Iterator[Path]:
        """Yield the local paths that Compose opens, apart from mounts."""
        paths: list[object] = [*self._loader.documents, *self._loader.env_files]
        paths += (find_device(self._model, mount) for _, mount in self._list_mounts())
        for body in self._model["services"].values():
            paths += (
                *(body.get("env_file") or ()),
                *(body.get("label_file") or ()),
                *self._list_profiles(body),
            )
            paths += (
                self._model[kind].get(key, {}).get("file")
                for kind in ATTACHMENTS
                for key in body.get(kind) or ()
            )
        for build in (body["build"] for body in built.values()):
            paths += (build.get("context"), *(build.get("additional_contexts") or {}).values())
        return (path for path in paths if isinstance(path, Path) and path.exists())

    def _relate(self, path: Path | str) -> str:
        return os.path.relpath(path, self._folder) if isinstance(path, Path) else path

    def _make_key(self, kind: str, source: Path | str) -> str:
        return f"{kind}:{RENAMED.get(self._relate(source), self._relate(source))}"

    def _scan_files(self, paths: Iterable[Path | str]) -> Tree:
        local = (path for path in paths if isinstance(path, Path))
        return self._scanner.hash_tree({self._relate(path): self._scanner.scan_file(path) for path in local})

    def _list_mounts(self) -> list[tuple[str, dict[str, Any]]]:
        return [
            (str(name), mount)
            for name, body in self._model["services"].items()
            for mount in (body.get("volumes") or {}).values()
        ]

    def _scan_mounted_paths(self) -> dict[Path, tuple[str, Tree]]:
        """Return the scope and the files of each relative path that is mounted."""
        sources = ((find_device(self._model, m) or m["source"], m) for _, m in self._list_mounts())
        mounts = group_by_key((path, mount) for path, mount in sources if isinstance(path, Path))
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
        image = self._names.get_image(name)
        volume_images = {
            target: self._names.get_volume_image(str(mount["source"]))
            for target, mount in (body.get("volumes") or {}).items()
            if mount.get("type") == "image"
        }
        hooks = map(index_settings, require_list(body.get("pre_start"), f"service {name}: pre_start"))
        hook_images = {self._names.unify(str(hook.get("image") or "")) for hook in hooks} - {"", image}
        images = (*volume_images.values(), *hook_images, *(() if body.get("provider") else [image]))
        replicas = "0" if body.get("provider") else str(body.get("scale") or 1)
        for what, is_valid in (
            ("name", SERVICE_NAME.fullmatch(name)),
            ("image", all(map(IMAGE_NAME.fullmatch, images))),
            ("number of replicas", replicas.isdecimal()),
        ):
            if not is_valid:
                raise ComposeError(
                    f"{get_location(name, '')}: service {name} has no valid {what}",
                    hint="correct it, or set the variables in it",
                )
        env_files = body.get("env_file") or {}
        present = [
            path
            for path, entry in env_files.items()
            if isinstance(path, Path) and (path.exists() or is_true(entry.get("required", True)))
        ]
        inputs = self._scan_files(
            [
                *present,
                *(body.get("label_file") or ()),
                *self._list_profiles(body),
            ]
        )
        attached, content, variables = self._read_attachments(body)
        environment: dict[str, object] = {}
        variables |= self._read_env_files({path: env_files[path] for path in present}, environment)
        for definition in body["definitions"]:
            environment |= index_settings(definition.body.get("environment"))
            variables |= definition.variables
            self._secrets |= pick_secrets(index_settings(definition.body.get("environment")), by_name=True)
        mounts = {target: self._read_mount(mount) for target, mount in (body.get("volumes") or {}).items()}
        endpoints = map(index_settings, (body.get("networks") or {}).values())
        networks = tuple(self._summary.network_names.get(key, key) for key in body.get("networks") or ())
        settings = [{k: v for k, v in d.body.items() if k not in OWN_NUMBERS} for d in body["definitions"]]
        text = str([settings, environment, self._variables.get_values(variables)])
        return Service(
            image=image,
            platform=str(body.get("platform") or ""),
            pull_policy=read_pull_policy(name, body, self._builds),
            volume_images=volume_images,
            hook_images=tuple(sorted(hook_images)),
            replicas=int(replicas),
            dependencies={
                str(other): needed
                for other, needed in find_dependencies(body).items()
                if other in self._active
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
                list_signatures(inputs),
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
            ports=tuple(list_fixed_ports(body)),
            container_name=str(body.get("container_name") or ""),
            host_paths=frozenset(self._list_host_paths(body)),
            host_inputs=tuple(p for p in (*env_files, *(body.get("label_file") or ())) if isinstance(p, str)),
            external_volumes=tuple(
                parse_key(mount.key).volume
                for mount in mounts.values()
                if is_external_volume(self._model, mount.written)
            ),
            calls_host=body.get("network_mode") == "host" or bool(HOST_NAMES.search(text)),
            update=read_update_config(name, body),
            numbers=frozenset(re.findall(r"(?<![\w.])\d{2,5}(?![\w.])", text)),
        )

    def _list_profiles(self, body: Mapping[str, Any]) -> list[Path | str]:
        """Return the paths of a service's seccomp profiles."""
        matches = (
            re.fullmatch(r"seccomp[:=]([^./]*[./].*)", str(word)) for word in body.get("security_opt") or ()
        )
        return [resolve_path(match[1], self._folder) for match in matches if match]

    def _list_host_paths(self, body: Mapping[str, Any]) -> Iterator[str]:
        """Yield the paths that are not shipped, and without which a service can't start."""
        paths = [
            p for p, entry in (body.get("env_file") or {}).items() if is_true(entry.get("required", True))
        ]
        paths += body.get("label_file") or ()
        paths += (
            self._model[kind].get(key, {}).get("file") for kind in ATTACHMENTS for key in body.get(kind) or ()
        )
        for device in require_list(body.get("devices"), "devices"):
            paths.append(device.get("source") if isinstance(device, dict) else str(device).partition(":")[0])
        yield from (path for path in paths if isinstance(path, str) and path.startswith(("/", "~")))
        for mount in (body.get("volumes") or {}).values():
            is_created = is_true(index_settings(mount.get("bind")).get("create_host_path", True))
            path = find_device(self._model, mount) or ("" if is_created else mount["source"])
            if path and not (isinstance(path, Path) and self._trees[path][1]):
                yield self._relate(path)

    def _read_mount(self, mount: dict[str, Any]) -> Mount:
        source, kind = mount["source"], mount.get("type")
        if isinstance(device := find_device(self._model, mount), Path):
            return Mount(mount, self._make_key("path", device), *self._trees[device])
        if kind == "bind":
            written = {key: value for key, value in mount.items() if key != "is_resolved"}
            scope, tree = self._trees.get(source, ("", {}))
            return Mount(written, self._make_key("path", source), scope, tree, "is_resolved" in mount)
        return Mount(
            mount,
            make_volume_key(get_volume_name(self._model, source)) if kind == "volume" and source else "",
            "",
            {},
        )

    def _read_env_files(self, files: Mapping[Path, Mapping[str, Any]], lines: dict[str, object]) -> set[str]:
        """Note the secrets in env files, add each assignment to ``lines``, and return the variables that the
        files take from outside."""
        names: set[str] = set()
        for path, entry in files.items():
            if entry.get("format") == "raw":
                lines |= (raw := read_raw_variables(path))
                names.update(name for name, value in raw.items() if value is None)
                self._secrets |= pick_secrets(raw)
                continue
            for match, _ in iter_assignments(path):
                names |= {match["name"]} if match.lastgroup == "name" else find_variable_names(match[0])
                lines[match["name"]] = match[0].strip()
            self._secrets |= pick_secrets(read_variables([path], {IS_COMPLETE: ""}))
        return names

    def _read_attachments(self, body: Mapping[str, Any]) -> Attachments:
        """Return the files, the inline content and the variables of a service's or build's secrets and
        configs."""
        files, content, variables = {}, [], set()
        for section, key in ((kind, name) for kind in ATTACHMENTS for name in body.get(kind) or ()):
            entry = self._model[section].get(key) or {}
            content.append(entry.get("content"))
            if variable := entry.get("environment"):
                variables.add(str(variable))
                self._secrets |= pick_secrets({section: self._variables.values.get(str(variable))})
            if isinstance(path := entry.get("file"), Path):
                files[self._relate(path)] = self._scanner.hash_tree(self._scanner.scan_tree(path))
                if section == "secrets" and is_config_file(path):
                    self._secrets |= pick_secrets({section: read_project_file(path, any_bytes=True)})
        return files, [*content, self._variables.get_values(variables)], variables

    def _collect_variables(self) -> None:
        """Sort the variables of the files into those that all hosts need, and those of single services."""
        variables = self._variables
        variables.common |= self._read_env_files({path: {} for path in self._loader.env_files}, {})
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
