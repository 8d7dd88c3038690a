"""What the user has said of a project's data and mounted files. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import field

from overweave.core.compose import ListedMembers
from overweave.core.frozen import frozen

from .rules import Answer


@frozen
class Choices:
    """``services`` has those for which each answer is given. The paths are relative to the project.

    ``prefix`` comes before a service in an option, if the run has several projects. Only a run that
    ``has_files`` reads the user's Compose files. ``members`` has --members and --no-members.
    """

    services: Mapping[Answer, Collection[str]] = field(default_factory=dict)
    replaced_paths: Sequence[str] = ()
    deleted_paths: Sequence[str] = ()
    prefix: str = ""
    has_files: bool = True
    members: ListedMembers = field(default_factory=ListedMembers)

    def list_answers(self, services: Iterable[str]) -> set[Answer]:
        """Return the answers for data that these services share."""
        names = set(services)
        return {answer for answer, named in self.services.items() if names.intersection(named)}

    def gives_up_host(self, service: str) -> bool:
        """Return whether a service may go on without a host that is not there."""
        return bool(self.list_answers([service]) - {Answer.MOVE})

    def qualify(self, service: str) -> str:
        return self.prefix + service
