"""Refuses a run that would take a project back, or into another environment, by accident.

Plain Compose has one folder and one habit. Here, a project is deployed from several checkouts, so each run is
compared with the origin of the release that runs.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from overweave.agent.model.releases import Origin
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.projects.planning.outcomes import find_changed_variables, find_last_deployment
from overweave.projects.reading import git
from overweave.projects.reading.missing_files import Clone
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.origins import ChosenFiles, ProjectInputs, get_provenance, read_inputs
from overweave.projects.survey.facts import States

from .former_secrets import is_named_like_secret

MAX_LINE_LENGTH = 1000
DROP_SETTINGS = "`overweave up --drop-settings` goes on with the files that are here"


def _refuse(message: str, *ways_on: str) -> Refused:
    hint = "\n  -> ".join(to_safe_line(way, MAX_LINE_LENGTH) for way in ways_on)
    return Refused(to_safe_line(message, MAX_LINE_LENGTH), hint=hint)


def _name_env_files(bundle: Bundle, paths: Sequence[str]) -> str:
    """Return the options for these env files of a project, from the current folder."""
    located = (os.path.relpath(os.path.join(bundle.path, path)) for path in paths)
    return shlex.join(word for path in located for word in ("--env-file", path))


@dataclass(frozen=True)
class OriginComparison:
    """Compares a run's ``inputs`` with the ``origin`` of the running release. ``task`` is `up` or `run`."""

    source: ComposeSource
    bundle: Bundle
    inputs: ProjectInputs
    origin: Origin
    states: States
    task: str = "up"

    def refuse_older_commit(self) -> Iterator[Refused]:
        """Refuse a checkout that lacks the deployed commit. What git can't tell goes through."""
        folder, deployed = self.bundle.path, self.origin["commit"].removesuffix(git.DIRTY_SUFFIX)
        # The folder may merely lie in a repository, such as that of a home folder.
        if not deployed or self.origin["tracked"] == []:
            return
        is_contained = git.contains_commit(folder, deployed)
        if is_contained or not self._clone.trace_file(self.bundle.files[0]).is_tracked:
            return
        if is_contained is None:
            # A shallow clone, as when a pipeline repeats an old job.
            if git.read_commit_time(folder) >= self.origin["commit_time"]:
                return
        elif self._clone.key == self.origin["clone"] and git.is_rewritten(folder, deployed):
            return
        here = git.describe_commit(folder).removesuffix(git.DIRTY_SUFFIX)
        yield _refuse(
            f"{self.bundle.name} runs commit {deployed}, and this checkout, at {here}, does not have that",
            f"`git pull` gets it; {self._describe_deployer()}",
            "`overweave rollback` returns to an earlier release",
            "`overweave up --any-commit` deploys this commit all the same, and `any_commit: true` in the "
            "project's entry of the inventory always does",
        )

    def refuse_other_compose_files(self) -> Iterator[Refused]:
        """Refuse a run without a Compose file of the release, or with one that its options had left out."""
        name, former, now = self.bundle.name, self._former.compose, self.inputs.compose
        dropped = [path for path in former.paths if path not in (*now.paths, *self.bundle.documents)]
        unread = [path for path in dropped if self._exists(path)]
        added = [path for path in now.paths if path not in former.paths]
        if added and now.are_named:
            return  # The user has chosen others.
        if lacking := self._select_lacking(dropped):
            yield _refuse(
                f"{name} runs with {', '.join(lacking)}, which this checkout lacks",
                f"copy it here; {self._describe_deployer()}",
                DROP_SETTINGS,
            )
        elif unread:
            yield _refuse(
                f"{name} runs with {', '.join(unread)}, which this command would leave out",
                self._advise_on_compose_files([path for path in former.paths if self._exists(path)]),
                DROP_SETTINGS,
            )
        elif added and former.are_named and not dropped:
            yield _refuse(
                f"{name} runs without {', '.join(added)}, which this command would add",
                self._advise_on_compose_files(former.paths),
                DROP_SETTINGS,
            )

    def refuse_other_env_files(self) -> Iterator[Refused]:
        """Refuse a run that has forgotten an env file which the release's command has named."""
        former, now = self._former.env, self.inputs.env
        dropped = [path for path in former.paths if path not in now.paths]
        if not (former.are_named and dropped) or (now.are_named and {*now.paths} - {*former.paths}):
            return
        is_renamed = not any(map(self._exists, dropped)) and not self._select_lacking(dropped)
        if is_renamed and not find_changed_variables(self.bundle, self.states, lambda *_: False):
            return
        ways_on = [f"{self._format_command(_name_env_files(self.bundle, former.paths))} takes the same again"]
        if missing := [path for path in dropped if not self._exists(path)]:
            ways_on[0] += f", once {', '.join(missing)} is here; {self._describe_deployer()}"
        yield _refuse(
            f"{self.bundle.name} runs with the variables of {', '.join(former.paths)}, and this command "
            f"would take {'those of ' + ', '.join(now.paths) if now.paths else 'no env file'}",
            *ways_on,
            DROP_SETTINGS,
        )

    def lacks_env_file(self) -> bool:
        """Return whether the checkout merely lacks an env file of the release."""
        return bool(self._select_lacking({*self._former.env.paths} - {*self.inputs.env.paths}))

    @cached_property
    def _clone(self) -> Clone:
        return Clone(self.bundle.path)

    @property
    def _former(self) -> ProjectInputs:
        return read_inputs(self.origin)

    def _exists(self, path: str) -> bool:
        return os.path.lexists(os.path.join(self.bundle.path, path))

    def _select_lacking(self, paths: Collection[str]) -> list[str]:
        missing = {path: get_provenance(self.origin, path) for path in paths if not self._exists(path)}
        deleted = self._clone.select_deleted(missing, self.origin["commit"]) if missing else ()
        return [path for path in missing if path not in deleted]

    def _describe_deployer(self) -> str:
        last = find_last_deployment(self.states)
        return (
            f"{last['who']} has deployed it from {last['folder']}"
            if last
            else "`overweave releases` has more"
        )

    def _format_command(self, options: str) -> str:
        return f"`overweave up {options}`" if self.task == "up" else f"{self.task} with `{options}`"

    def _advise_on_compose_files(self, paths: Sequence[str]) -> str:
        """Return how to read these files again. Other files than an inventory's would lose its settings."""
        base, *overrides = (os.path.relpath(os.path.join(self.bundle.path, path)) for path in paths)
        if self.source.is_listed:
            listed = (
                f"list {', '.join(overrides)} under `overrides:`" if overrides else f"name {base} as `file:`"
            )
            return f"{listed} in the project's entry of the inventory"
        words = ["--compose", ":".join((base, *overrides)), "-p", self.bundle.name]
        words += (word for profile in self.source.profiles for word in ("--profile", profile))
        env: ChosenFiles = self.inputs.env
        options = f"{shlex.join(words)} {_name_env_files(self.bundle, env.paths) if env.are_named else ''}"
        return f"{self._format_command(options.strip())} reads the same files again"


def refuse_default_secrets(
    bundle: Bundle, inputs: ProjectInputs, states: States, others: Mapping[str, States]
) -> Iterator[Refused]:
    """Refuse to give the secrets in `.env` to a project that the user has given a name of its own, if no
    release says which file it takes. They are the ``others``' then, or not the ones that it runs with."""
    if inputs.env.are_named or not inputs.env.paths:
        return
    assigned = {name for name, _ in bundle.variables.assignments if is_named_like_secret(name)}
    secrets = {name for name, value in bundle.variables.get_values(assigned).items() if value} - {*os.environ}
    files = ", ".join(inputs.env.paths)
    ways_on = (
        f"name the file that is meant for {bundle.name} with --env-file, or correct the project's name",
        f"`overweave up {_name_env_files(bundle, inputs.env.paths)}` takes {files}",
    )
    if changed := secrets.intersection(find_changed_variables(bundle, states, lambda *_: False)):
        yield _refuse(f"{bundle.name} would get another {min(changed)}, from {files}", *ways_on)
    for other, found in others.items():
        if shared := secrets & _list_equal_variables(bundle, found):
            yield _refuse(f"the new project {bundle.name} would get the {min(shared)} of {other}", *ways_on)
            return


def _list_equal_variables(bundle: Bundle, states: States) -> set[str]:
    """Return the variables that a project's services share with those of their names in these states."""
    return {
        key
        for state in states.values()
        for name, last in state.record["started"].items()
        if name in bundle.services
        for key, _ in last.get("variables", {}).items() & bundle.digest_variables(name).items()
    }
