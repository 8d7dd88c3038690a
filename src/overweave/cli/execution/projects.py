"""Decides which Compose projects a command means, for every task."""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from overweave.core.compose import ComposeSource, WantedVisits
from overweave.core.errors import UsageError
from overweave.core.model import Fleet
from overweave.core.printable import to_safe_line
from overweave.core.wording import split_comma_list
from overweave.inventory.compose.naming import NAME_VARIABLE, Naming, read_naming
from overweave.inventory.compose.read import (
    DEFAULT_FILES,
    DEFAULT_OVERRIDES,
    find_project_files,
    read_project_name,
)
from overweave.inventory.compose.text import ComposeError

from . import printed_commands
from .progress import MAX_LINE_LENGTH, Progress

PROJECT_HELP = {
    "compose": "the project's Compose file or folder, or FILE:OVERRIDE; also -f. A further file is an "
    "override if it is no project of its own, and else another project",
    "project": "the project's name, as with Compose's -p",
    "env-file": "read the project's variables from this file, in place of .env; repeat the option for more",
}
COMMAND_HELP = {
    "on": "the host, if the service runs on several (default: the first)",
    "user": "run as this user; also -u",
    "workdir": "run in this folder; also -w",
    "env": "set a variable, as in NAME=VALUE; also -e",
    "no-tty": "give the command no terminal; also -T",
}
SERVICE_HELP = {"service": "only this service; names may also follow the task without the option"}
UPDATE_HELP = {
    "timeout": "how many seconds a health check, a job or a release's site may take (default: 600), and a "
    "site after any other change (default: 120)",
    "drain": "how many seconds an old container has for its requests once the new one serves (default: 5)",
    "watch-for": "how long each new container must stay well, as in 30 or 2m, in place of the `monitor` in "
    "its `update_config`; 0 takes no second look",
}


class Selection(NamedTuple):
    """The options that choose a command's projects: --compose, --project, --env-file and --profile."""

    files: list[str] | None
    name: str
    env_files: list[str] | None
    profiles: list[str] | None = None

    def has_files(self, fleet: Fleet) -> bool:
        """Return whether --compose, the inventory or the current folder has a project's files."""
        return bool(self.files or fleet.compose or _has_project(Path.cwd()))

    def list_names(self, fleet: Fleet) -> list[str]:
        """Return the names of the projects that are meant, or none if nothing names one. With --project,
        it reads no files. Raises `UsageError` if the command could mean two things."""
        if self.name:
            return [self.name]
        if not self.has_files(fleet):
            given = read_naming(ComposeSource(Path.cwd()), _list_env_files(self)).given
            return [given] if given else []
        choices = _choose(fleet, self.merge_files(fleet, reads_files=False))
        return [read_project_name(_apply_options(*choice, self)) for choice in choices]

    def require_names(self, fleet: Fleet, option: str) -> None:
        """Raise `UsageError` if an ``option`` that deletes data would reach several projects that the command
        does not name one by one."""
        names = self.list_names(fleet)
        if len(names) > max(1, len(self.merge_files(fleet, reads_files=False).files or ())):
            raise UsageError(
                f"{option} would delete data of several projects: {', '.join(names)}",
                hint=f"name one in each command: {' or '.join(f'`-p {name}`' for name in names)}",
            )

    def merge_files(self, fleet: Fleet, *, reads_files: bool = True) -> Selection:
        """Return the selection with one value of --compose for each project."""

        def name_project(source: ComposeSource) -> str:
            naming = read_naming(source, _list_env_files(self))
            return self.name or naming.given or naming.usual

        return self._replace(
            files=_merge_files(fleet.compose, self.files, name_project, reads_files=reads_files)
        )


class _Choice(NamedTuple):
    """A project's files, and the name that the command gives them, if any."""

    naming: Naming
    name: str


def choose_sources(fleet: Fleet, selection: Selection, *, warns: bool = True) -> list[ComposeSource]:
    """Return the projects that a command means, each once, with its name, env files and profiles.

    They are those of --compose, else those of a folder below the inventory's in which the user stands, else
    the inventory's, else that of the current folder. A file that the inventory lists has the settings from
    there. Raises `UsageError` if the command could mean two things.
    """
    choices = _choose(fleet, selection.merge_files(fleet))
    for naming, name in choices:
        if name and naming.usual not in ("", name) and naming.source.env_files and not naming.env_files:
            options = shlex.join(
                word for path in naming.source.env_files for word in ("--env-file", os.path.relpath(path))
            )
            raise UsageError(
                f"the inventory has no project {name}, and its `env_files:` are meant for {naming.usual}",
                hint=f"give {name} its own with `--env-file FILE`, or share them with `{options}`",
            )
        if warns and selection.name and naming.usual != name and naming.source in fleet.compose:
            # It may be a typo.
            Progress()("", f"warning: the inventory has no project {name}; taking {_format_files(naming)}")
        if naming.source not in fleet.compose:
            _compare_with_entry(fleet, name or naming.usual, naming, files_are_given=bool(selection.files))
    sources = (_apply_options(*choice, selection) for choice in choices)
    return list(dict.fromkeys(_take_named_file(source, selection) for source in sources))


def _take_named_file(source: ComposeSource, selection: Selection) -> ComposeSource:
    """Return an entry of the inventory with the file that --compose names in place of the entry's folder,
    which would add the override."""
    files = [selection.files] if isinstance(selection.files, str) else selection.files or ()
    named = (given.file for given in map(ComposeSource.parse, files) if given.file.is_file())
    file = next((file for file in named if file.resolve() == _find_file(source)), None)
    return replace(source, file=file) if file and source.file.is_dir() else source


def list_all_sources(fleet: Fleet | None, files: Sequence[str] | None) -> list[ComposeSource]:
    """Return all projects of the inventory and those of --compose, for the tasks of the whole fleet.

    A name from the shell can't choose among them, so it only gets a warning where it is not taken.
    """
    listed = fleet.compose if fleet else ()
    files = _merge_files(listed, files, lambda source: read_naming(source).usual, reads_files=True)
    added = [source for group in _match_files(listed, files) for source in group]
    namings = [read_naming(source) for source in dict.fromkeys((*listed, *added))]
    given = [naming.given for naming in namings]
    kept = [n for n in namings if n.is_contradicted and (n.source.project or given.count(n.given) > 1)]
    if kept:
        usual = ", ".join(naming.usual for naming in namings if naming in kept or naming.usual in given)
        Progress()("", f"warning: the shell names the project {kept[0].given}, but this task takes {usual}")
    return [replace(n.source, project=n.usual) if n in kept else n.source for n in namings]


def describe_separate_projects(fleet: Fleet, selection: Selection, *, reads_files: bool = True) -> str:
    """Return the line for values of --compose that Compose would merge, and that are several projects here;
    "" if there are none. The inventory's projects are meant to be several."""
    files = selection.merge_files(fleet, reads_files=reads_files).files or []
    groups = _match_files(fleet.compose, files)
    if selection.name or all(group[0] in fleet.compose for group in groups[1:]):
        return ""
    namings = [read_naming(group[0], _list_env_files(selection)) for group in groups]
    names = [naming.given or naming.usual or file for naming, file in zip(namings, files, strict=True)]
    merged = shlex.quote(":".join(map(_format_files, namings)))
    return to_safe_line(
        f"these are {'two' if len(names) == 2 else len(names)} projects, {', '.join(names[:-1])} and "
        f"{names[-1]}; to merge their files as Compose does, write `--compose {merged}`",
        MAX_LINE_LENGTH,
    )


def _merge_files(
    listed: Sequence[ComposeSource],
    files: Sequence[str] | None,
    name_project: Callable[[ComposeSource], str],
    *,
    reads_files: bool,
) -> list[str]:
    """Return the values of --compose with each override joined to its base, also in the printed commands."""
    given = [files] if isinstance(files, str) else list(files or ())
    if not given[1:]:
        return given
    # Imported late: few commands have several files.
    from .merging import merge_overrides

    merged = merge_overrides(
        given,
        lambda file: _match_files(listed, [file])[0][0] in listed,
        lambda file: list(map(name_project, _match_files(listed, [file])[0])),
        reads_files=reads_files,
    )
    printed_commands.replace_files(given, merged)
    return merged


def _choose(fleet: Fleet, selection: Selection) -> list[_Choice]:
    groups = _match_files(fleet.compose, selection.files) or [_list_default_sources(fleet, selection)]
    env_files = _list_env_files(selection)
    namings = [[read_naming(source, env_files) for source in group] for group in dict.fromkeys(groups)]
    if not selection.name:
        return [choice for group in namings for choice in _choose_by_environment(group, selection)]
    candidates = [naming for group in namings for naming in group]
    if all(naming.source in fleet.compose for naming in candidates) and (
        named := [naming for naming in candidates if naming.usual == selection.name]
    ):
        return [_Choice(naming, selection.name) for naming in named]
    return [_Choice(_choose_files(candidates, selection.name, selection), selection.name)]


def _list_default_sources(fleet: Fleet, selection: Selection) -> tuple[ComposeSource, ...]:
    """Return the projects among which a command without --compose chooses."""
    cwd, env_files = Path.cwd(), _list_env_files(selection)
    if selection.name and any(read_naming(s, env_files).usual == selection.name for s in fleet.compose):
        return fleet.compose
    # Like Compose, take the nearest folder that has a project.
    for folder in (folder for folder in (cwd, *cwd.parents) if fleet.inventory_folder in folder.parents):
        if entries := tuple(source for source in fleet.compose if source.folder.resolve() == folder):
            return entries
        if _has_project(folder):
            return (ComposeSource(folder),)
    return fleet.compose or (ComposeSource(cwd),)


def _choose_by_environment(candidates: Sequence[Naming], selection: Selection) -> list[_Choice]:
    """Choose among projects by the run's shell and env files."""
    if len(owners := [naming for naming in candidates if naming.owns_env_files]) == 1:
        candidates = owners
    named = [naming for naming in candidates if naming.given]
    if contradicted := [naming for naming in named if naming.is_contradicted]:
        names = {naming.given for naming in named}
        if listed := [naming for naming in candidates if naming.usual in names]:
            return [_Choice(naming, naming.usual) for naming in listed]
        if conflicts := [naming for naming in contradicted if naming.source.project]:
            raise _make_conflict_error(conflicts)
        is_one_project = len(names) < len(named)
        candidates = [_choose_files(named, named[0].given, selection)] if is_one_project else named
    elif named and named[0].env_files:
        candidates = named
    elif candidates[0].env_files and len({naming.env_files for naming in candidates}) < len(candidates):
        env_file = os.path.relpath(candidates[0].env_files[-1])
        raise UsageError(
            f"the inventory has several projects, and {env_file} names none of them",
            hint=f"say which it is meant for: {_format_name_options(candidates)}",
        )
    return [_Choice(naming, naming.given) for naming in candidates]


def _choose_files(candidates: Sequence[Naming], name: str, selection: Selection) -> Naming:
    """Return the candidate whose files make a project that the inventory does not list."""
    if selection.files:
        if len({*selection.files}) > 1:
            raise UsageError(
                f"several projects can't all be {name}",
                hint="name one, or an override together with its base: --compose BASE:OVERRIDE",
            )
        candidates = [naming for naming in candidates if not naming.source.overrides] or candidates
    elif _has_project(Path.cwd()):
        here = ComposeSource(Path.cwd())
        candidates = [
            naming for naming in candidates if naming.source.folder.resolve() == here.file.resolve()
        ] or [*candidates, read_naming(here)]
    if len({(_find_file(naming.source), naming.source.overrides) for naming in candidates}) > 1:
        options = dict.fromkeys(f"`--compose {shlex.quote(_format_files(naming))}`" for naming in candidates)
        raise UsageError(
            f"the inventory has no project {name}, and several files could make it",
            hint=f"add {' or '.join(options)}",
        )
    # Entries with the same files, as for production and staging: the first is the original.
    return candidates[0]


def _apply_options(naming: Naming, name: str, selection: Selection) -> ComposeSource:
    """Return a project with the command's name, env files and profiles, which replace the inventory's."""
    source, is_renamed = naming.source, name not in ("", naming.usual)
    # $COMPOSE_ENV_FILES is only a default, as in Compose.
    keeps_env_files = not selection.env_files and not is_renamed and source.env_files
    # The listed URLs are those of the entry's own project.
    visits = WantedVisits(is_off=source.visits.is_off) if is_renamed and source.visits else source.visits
    return replace(
        source,
        visits=visits,
        project=name or source.project,
        env_files=source.env_files if keeps_env_files else naming.env_files or source.env_files,
        profiles=tuple(split_comma_list(*selection.profiles or ())) or source.profiles,
        is_named_by_user=is_renamed,
    )


def _compare_with_entry(fleet: Fleet, name: str, naming: Naming, *, files_are_given: bool) -> None:
    """Warn if the inventory has settings for a project that the command makes from other files. Raises
    `UsageError` unless the ``files_are_given``: a second checkout must not replace production unasked."""
    for source in fleet.compose:
        if (entry := read_naming(source)).usual != name:
            continue
        if not files_are_given:
            files = [shlex.quote(_format_files(candidate)) for candidate in (naming, entry)]
            raise UsageError(
                f"{files[0]} makes the project {name}, which the inventory has with other files",
                hint=f"say which you mean: `--compose {files[0]}` or `--compose {files[1]}`",
            )
        if source != ComposeSource(source.file, source.overrides, source.project):
            Progress()(
                "",
                f"warning: the inventory has {name} with other files than {_format_files(naming)}, so its "
                "settings, such as `env_files:` and `place:`, are not used",
            )


def _make_conflict_error(conflicts: Sequence[Naming]) -> UsageError:
    given, env_files = conflicts[0].given, conflicts[0].env_files
    if os.environ.get(NAME_VARIABLE):
        origin = f"the shell's {NAME_VARIABLE}"
    else:
        origin = " with ".join(map(os.path.relpath, env_files)) or "a variable of the shell"
    return UsageError(
        f"{origin} names the project {given}, but the inventory has {', '.join(n.usual for n in conflicts)}",
        hint=f"say which you mean: `-p {shlex.quote(given)}` for a project of that name, or "
        f"{_format_name_options(conflicts)} for the inventory's, with this run's variables",
    )


def _match_files(
    listed: Sequence[ComposeSource], files: Sequence[str] | None
) -> list[tuple[ComposeSource, ...]]:
    """Return, for each value of --compose, the inventory's entries with that file, or else the file."""
    return [
        tuple(
            source
            for source in listed
            if _find_file(source) == _find_file(given)
            and _resolve(given.overrides) in ([], _resolve(source.overrides))
        )
        or (given,)
        for given in map(ComposeSource.parse, [files] if isinstance(files, str) else files or ())
    ]


def _has_project(folder: Path) -> bool:
    here = ComposeSource(folder)
    with contextlib.suppress(ComposeError):
        # Its .env may have $COMPOSE_FILE.
        return bool(find_project_files(here).files)
    return _find_file(here).is_file() or "COMPOSE_FILE" in os.environ


def _find_file(source: ComposeSource) -> Path:
    return next(filter(Path.is_file, (source.file / name for name in DEFAULT_FILES)), source.file).resolve()


def _resolve(paths: Iterable[Path]) -> list[Path]:
    return [path.resolve() for path in paths]


def _list_env_files(selection: Selection) -> list[Path]:
    return [Path(os.path.abspath(path)) for path in selection.env_files or ()]


def _format_files(naming: Naming) -> str:
    """Return a project's files as a value of --compose."""
    source = naming.source
    # A folder also stands for its override.
    has_override = source.file.is_dir() and any((source.file / name).is_file() for name in DEFAULT_OVERRIDES)
    first = source.file if has_override and not source.overrides else _find_file(source)
    return ":".join(map(os.path.relpath, (first, *source.overrides)))


def _format_name_options(namings: Iterable[Naming]) -> str:
    return " or ".join(f"`-p {naming.usual or 'NAME'}`" for naming in namings)
