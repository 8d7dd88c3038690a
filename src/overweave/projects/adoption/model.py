"""What taking over a project means, and when that is refused. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from overweave.agent.model.comparison import (
    COMMAND,
    DATA,
    MISSING,
    MOUNT,
    PORT,
    SURPLUS,
    VARIABLE,
    Difference,
)
from overweave.core.errors import Refused
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.projects.data.choices import Choices
from overweave.projects.releases.adopted import AdoptedRelease

Pair = tuple[str, str]
"""A service and a host."""
MAX_NAMES, MAX_LINE_LENGTH = 8, 600
FATES = {True: "recreated", None: "may be recreated", False: "not recreated"}


class HostOnlyFile(NamedTuple):
    """A file from which Compose has started the project. It ``is_read`` if the run has another content under
    its name. With the ``options``, `up` reads the files that Compose was given."""

    host: str
    path: str
    is_read: bool
    options: tuple[str, ...]


@dataclass(frozen=True, repr=False)
class Adoption:
    """The services that plain Compose has started.

    - ``differences``: between their containers and the user's files.
    - ``release``: what the run keeps of them; None if an earlier one has done that, or for an ``obstacle``.
    - ``recreations``: whether they get new containers, as far as that is known.
    - ``macs``: by network, the MAC addresses that they have asked for. Docker forgets those in a move.
    """

    project: str
    differences: Mapping[Pair, Sequence[Difference]]
    host_files: Sequence[HostOnlyFile]
    release: AdoptedRelease | None = None
    obstacle: str = ""
    recreations: Mapping[Pair, bool] = field(default_factory=dict)
    macs: Mapping[Pair, Mapping[str, str]] = field(default_factory=dict)

    @property
    def spared(self) -> set[Pair]:
        """The services that keep their containers."""
        return {pair for pair, is_recreated in self.recreations.items() if not is_recreated}

    def describe(self) -> Iterator[str]:
        """Yield the lines of a plan: who is recreated, what differs, and the way back."""
        has_several_hosts = len({host for _, host in self.differences}) > 1
        names = {
            (name, host): f"{name} on {host}" if has_several_hosts else name
            for name, host in self.differences
        }
        by_fate = group_by_key((self.recreations.get(pair), name) for pair, name in names.items())
        yield "; ".join(
            f"{word}: {', '.join(by_fate[fate])}" for fate, word in FATES.items() if fate in by_fate
        )
        for pair, differences in self.differences.items():
            if differences:
                yield to_safe_line(f"{names[pair]} {describe_differences(differences)}", MAX_LINE_LENGTH)
        yield from (to_safe_line(line, MAX_LINE_LENGTH) for line in describe_files(self.host_files))
        if self.obstacle:
            yield f"no rollback can return to what runs now: {self.obstacle}"
        if self.release:
            yield "what runs now is kept as a release, to which a rollback and a failed run return"

    def to_json(self) -> dict[str, object]:
        services = [
            {
                "service": name,
                "host": host,
                "is_recreated": self.recreations.get((name, host)),
                "differences": [
                    {"aspect": found.aspect, "kind": found.kind, "subject": found.subject}
                    for found in differences
                ],
            }
            for (name, host), differences in self.differences.items()
        ]
        return {
            "services": services,
            "host_files": [{"host": f.host, "path": f.path} for f in self.host_files],
        }

    def list_refusals(self, choices: Choices) -> Iterator[Refused]:
        """Refuse to drop a port, a variable or a mount, and to change anything for want of a file."""
        if self.obstacle:
            yield Refused(
                f"what runs of {self.project} can't be kept for a rollback: {self.obstacle}",
                hint="`--drop-settings` takes it over without a way back",
            )
        for host in dict.fromkeys(host for _, host in self.differences):
            files = [file for file in self.host_files if file.host == host]
            lacks_files = not all(file.is_read for file in files)
            harms = {
                name: [
                    found
                    for found in differences
                    if _is_loss(found, has_left_data=choices.gives_up_host(name))
                    or (lacks_files and found.kind != MISSING)
                ]
                for (name, at), differences in self.differences.items()
                if at == host
            }
            if lines := [f"{name} {describe_differences(found)}" for name, found in harms.items() if found]:
                details = "".join(
                    f"\n    {to_safe_line(line, MAX_LINE_LENGTH)}"
                    for line in (*lines, *describe_files(files))
                )
                yield Refused(
                    f"{self.project} runs with settings that your files lack:{details}",
                    host=host,
                    hint="\n  -> ".join(_list_ways_on(files)),
                )


def _is_loss(difference: Difference, *, has_left_data: bool) -> bool:
    aspects = (PORT, VARIABLE, MOUNT) if has_left_data else (PORT, VARIABLE, MOUNT, DATA)
    return difference.kind == SURPLUS and difference.aspect in aspects


def _list_ways_on(files: Sequence[HostOnlyFile]) -> Iterator[str]:
    if files:
        yield "`overweave up --fetch-files` copies the host's files into your folder, and overwrites none"
        if options := files[0].options:
            yield f"`{to_safe_line(shlex.join(options), 500)}` reads the files that Compose was given"
    if all(file.is_read for file in files):
        yield "add the settings to your files; a variable may have come from the shell that started it"
    yield "`--drop-settings` goes on without them"


def describe_differences(differences: Sequence[Difference]) -> str:
    """Return a predicate that says what a service's new containers would lose, get, and have otherwise."""
    verbs = {SURPLUS: "loses", MISSING: "gets"}
    ranked = sorted(differences, key=lambda found: (found.kind != SURPLUS, found.kind == MISSING))
    groups = group_by_key((verbs.get(found.kind, "changes"), found) for found in ranked)
    return "; ".join(f"{verb} {', '.join(_name_subjects(found))}" for verb, found in groups.items())


def _name_subjects(differences: Sequence[Difference]) -> Iterator[str]:
    by_aspect = group_by_key(
        (MOUNT if found.aspect == DATA else found.aspect, found) for found in differences
    )
    for aspect, found in by_aspect.items():
        if aspect == COMMAND:
            yield from (f"its {difference.subject}" for difference in found)
        elif not found[0].subject:
            yield f"its {aspect} from {found[0].found} to {found[0].wanted}"
        else:
            subjects = join_first_items([difference.subject for difference in found], MAX_NAMES, " ")
            yield f"the {aspect}{'s' if found[1:] else ''} {subjects}"


def describe_files(files: Sequence[HostOnlyFile]) -> Iterator[str]:
    """Yield the lines that name the files which the run lacks, and those that it has with other content."""
    for (host, is_read), paths in group_by_key(((f.host, f.is_read), f.path) for f in files).items():
        listed = join_first_items(list(dict.fromkeys(paths)), MAX_NAMES)
        yield f"yours differ from what {host} has in {listed}" if is_read else f"only {host} has {listed}"
