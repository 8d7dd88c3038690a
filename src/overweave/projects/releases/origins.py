"""Says from which files and which commit a release comes."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from overweave.agent.model.releases import Origin
from overweave.core.compose import ComposeSource
from overweave.projects.reading.git import describe_commit, read_commit_time
from overweave.projects.reading.local_files import relate_path
from overweave.projects.reading.missing_files import Clone, Provenance
from overweave.projects.reading.model import Bundle


class ChosenFiles(NamedTuple):
    """The Compose files or the env files of a run, by their paths from the project. They ``are_named`` by an
    option or the inventory, or else Compose's defaults."""

    paths: tuple[str, ...] = ()
    are_named: bool = False

    def keep_naming(self, former: ChosenFiles) -> ChosenFiles:
        """Return these files as named if they are the ``former`` ones, and those were."""
        return former if self.paths == former.paths and former.are_named else self


class ProjectInputs(NamedTuple):
    compose: ChosenFiles = ChosenFiles()
    env: ChosenFiles = ChosenFiles()


def list_inputs(source: ComposeSource, bundle: Bundle) -> ProjectInputs:
    """Return the files that a run reads for a project."""
    env_files = (relate_path(path, Path(bundle.path)) for path in bundle.variables.env_files)
    return ProjectInputs(
        ChosenFiles(tuple(bundle.files), are_named=not source.file.is_dir() or bool(source.overrides)),
        ChosenFiles(tuple(env_files), are_named=bool(source.env_files)),
    )


def read_inputs(origin: Origin) -> ProjectInputs:
    return ProjectInputs(
        ChosenFiles(tuple(origin["files"]), origin["names_files"]),
        ChosenFiles(tuple(origin["env_files"]), origin["names_env_files"]),
    )


def trace_origin(folder: str, inputs: ProjectInputs) -> Origin:
    """Return the origin of a release that is made now, from the checkout in a folder."""
    clone, commit = Clone(folder), describe_commit(folder)
    paths = (*inputs.compose.paths, *inputs.env.paths) if commit else ()
    return Origin(
        clone=clone.key,
        commit=commit,
        commit_time=read_commit_time(folder) if commit else 0,
        files=[*inputs.compose.paths],
        names_files=inputs.compose.are_named,
        env_files=[*inputs.env.paths],
        names_env_files=inputs.env.are_named,
        tracked=[path for path in paths if clone.trace_file(path).is_tracked],
    )


def get_provenance(origin: Origin, path: str) -> Provenance:
    """Return where one of a release's Compose files or env files has come from."""
    tracked = origin["tracked"]
    return Provenance(origin["clone"], None if tracked is None else path in tracked)
