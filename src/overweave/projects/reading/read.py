"""Reads a project with all that its services use on this machine."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from overweave.agent.model.file_stamps import DigestCache
from overweave.agent.model.placement import ADOPTED_SETTINGS
from overweave.agent.model.secret_values import pick_secrets
from overweave.core.compose import ComposeSource
from overweave.core.frozen import frozen
from overweave.inventory.compose.placement import find_dependencies, list_owners
from overweave.inventory.compose.read import find_project_files, resolve_whole_project, summarize_project
from overweave.inventory.compose.storage import (
    find_device,
)
from overweave.inventory.compose.variables import (
    find_variable_names,
    iter_assignments,
)
from overweave.projects.survey.remote import RemoteProject

from .builds import BuildReader, select_built_services
from .checkouts import read_checkout_defaults
from .foreign_secrets import find_foreign_secrets
from .image_names import ImageNames, read_pull_policy
from .local_files import (
    FileScanner,
    SavedFiles,
    make_unreadable_error,
    open_digest_cache,
    relate_path,
)
from .missing_files import Clone
from .model import ADOPTED_FILE, ENV_FILE, Bundle
from .mounts import MountReader, list_mounts, resolve_inner_links
from .omissions import describe_omissions, refuse_schedules
from .selection import add_dependencies, find_named
from .services import ATTACHMENTS, ServiceReader, list_seccomp_profiles
from .variable_uses import find_common_variables, find_resource_variables
from .variables import ProjectVariables, read_statements


@frozen
class Reading:
    """How a project is read.

    - ``builds``: True with --build, and False with --no-build.
    - ``services``: the words that name the services of the run; none for all.
    - ``saved``: the project is a release that the hosts have kept, so the shell has no say in it.
    - ``entries``: the inventory's projects. It ships none of the others' secrets.
    """

    builds: bool | None = None
    services: Collection[str] = ()
    adds_dependencies: bool = True
    saved: SavedFiles | None = None
    entries: Sequence[ComposeSource] = ()


WHOLE = Reading()


def read_bundle(source: ComposeSource, hosts: Sequence[str], reading: Reading = WHOLE) -> Bundle:
    """Read a project for these hosts. Raises `ComposeError`."""
    try:
        return _BundleReader(source, hosts, reading).read_bundle()
    except OSError as e:
        raise make_unreadable_error(e) from e


class _BundleReader:
    def __init__(self, source: ComposeSource, hosts: Sequence[str], reading: Reading) -> None:
        shell = {} if reading.saved else os.environ
        self._found, self._builds = find_project_files(source, shell), reading.builds
        self._visits = source.visits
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
        if not reading.saved:
            refuse_schedules(self._model)
        resolve_inner_links(self._model, self._folder)
        self._variables.of_resources = find_resource_variables(self._loader.documents.values())
        self._summary = summarize_project(self._model, self._found, self._loader, hosts)
        self._active: dict[str, Any] = self._model["services"]
        self._depth = self._measure_depth()
        self._withheld = find_foreign_secrets(
            (entry for entry in reading.entries if entry != source),
            self._model,
            (*self._found.env_files, *self._loader.env_files),
            self._folder,
        )
        if reading.services:
            selected = add_dependencies(self._model, named) if reading.adds_dependencies else named
            self._model["services"] = {name: body for name, body in self._active.items() if name in selected}
            self._model["inactive"] |= {
                name: body for name, body in self._active.items() if name not in selected
            }
        self._cache = DigestCache("") if reading.saved else open_digest_cache(self._folder)
        defaults = None if reading.saved else read_checkout_defaults(self._found.files[0])
        self._scanner, self._names = (
            FileScanner(reading.saved, self._cache, defaults, Clone(str(self._folder))),
            ImageNames(self._model),
        )

    def read_bundle(self) -> Bundle:
        built = {} if self._builds is False else select_built_services(self._model)
        self._scanner.follow_links(self._list_needed_paths(built), self._folder)
        # In a mount, the host's own file takes the place of `.env`.
        self._scanner.skipped.update(
            Path(os.path.normpath(self._folder / path)) for path in self._withheld - {ENV_FILE}
        )
        mounts = MountReader(self._model, self._folder, self._scanner)
        build_reader = BuildReader(
            built, self._folder, self._scanner, self._variables, self._names, self._withheld
        )
        mounts.hash_files()
        reader = ServiceReader(
            model=self._model,
            folder=self._folder,
            active=self._active,
            network_names=self._summary.network_names,
            builds=self._builds,
            scanner=self._scanner,
            mounts=mounts,
            names=self._names,
            variables=self._variables,
        )
        services = {
            str(name): reader.read_service(name, body) for name, body in self._model["services"].items()
        }
        if self._found.files[0].name == ADOPTED_FILE:
            services = {n: replace(s, settings=ADOPTED_SETTINGS + s.settings) for n, s in services.items()}
        policies = {name: read_pull_policy(name, body, self._builds) for name, body in built.items()}
        builds = build_reader.read_builds(policies, reader.read_attachments, is_asked_for=bool(self._builds))
        self._cache.save()
        self._collect_variables(reader)
        variables = self._variables
        variables.emptied = self._find_emptied_variables()
        used = variables.add_sources(
            variables.mentioned.union(variables.common, *(s.variables for s in services.values()))
        )
        secrets = reader.secrets | pick_secrets(variables.get_values(used))
        return Bundle(
            summary=self._summary,
            remote=RemoteProject(self._summary.name, frozenset(secrets - {self._summary.name, *services})),
            folder=self._folder.parts[1:],
            files=[relate_path(path, self._folder) for path in self._found.files],
            documents=self._scanner.read_files([*self._loader.documents, *variables.included], self._folder),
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
            storage=mounts.find_storage(),
            notes=[
                *self._summary.notes,
                *mounts.notes,
                *build_reader.notes,
                *self._warn_of_unset_variables(),
                *describe_omissions(self._model),
            ],
            has_jobs_section=bool(self._model.get("jobs")),
            visits=self._visits,
            withheld=self._withheld - {ENV_FILE},
            missing_env_files=[relate_path(path, self._folder) for path in self._loader.missing_env_files],
        )

    def _measure_depth(self) -> int:
        paths = (*self._list_needed_paths({}), *(mount["source"] for _, mount in list_mounts(self._model)))
        return max(
            relate_path(path, self._folder).split("/").count("..") for path in paths if isinstance(path, Path)
        )

    def _list_needed_paths(self, built: Mapping[str, Any]) -> Iterator[Path]:
        """Yield the local paths that Compose opens, apart from mounts."""
        paths: list[object] = [*self._loader.documents, *self._loader.env_files]
        paths += (find_device(self._model, mount) for _, mount in list_mounts(self._model))
        for body in self._model["services"].values():
            paths += (
                *(body.get("env_file") or ()),
                *(body.get("label_file") or ()),
                *list_seccomp_profiles(body, self._folder),
            )
            paths += (
                self._model[kind].get(key, {}).get("file")
                for kind in ATTACHMENTS
                for key in body.get(kind) or ()
            )
        for build in (body["build"] for body in built.values()):
            paths += (build.get("context"), *(build.get("additional_contexts") or {}).values())
        return (path for path in paths if isinstance(path, Path) and path.exists())

    def _collect_variables(self, reader: ServiceReader) -> None:
        """Sort the variables of the files into those that all hosts need, and those of single services."""
        variables, documents = self._variables, self._loader.documents.values()
        included = [path for path in self._loader.env_files if path not in self._found.env_files]
        variables.included = {path: read_statements(path) for path in included}
        variables.mentioned = find_variable_names([*documents]) | reader.read_env_files(
            {path: {} for path in self._loader.env_files}, {}
        )
        variables.common = find_common_variables(documents)

    def _find_emptied_variables(self) -> set[str]:
        # Without a default, as in ${NAME:-DEFAULT}.
        plain = set(
            re.findall(r"\$\$|\$(?:\{(?=\w+\}))?([A-Za-z_]\w*)", str(self._loader.documents.values()))
        )
        included = {match["name"] for path in self._loader.env_files for match, _ in iter_assignments(path)}
        return plain - {*self._variables.values, *included, "COMPOSE_PROJECT_NAME"}

    def _warn_of_unset_variables(self) -> Iterator[str]:
        if unset := sorted(self._variables.emptied):
            yield f"these variables are not set, and count as empty: {', '.join(unset)}"
