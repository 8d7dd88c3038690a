"""What the hosts remember of a project's releases. The tool shares these types."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

if TYPE_CHECKING:
    from collections.abc import Iterable

KEPT_RELEASES = 3
TAG_REPOSITORY = "overweave-releases"


class Version(TypedDict):
    """What a service has run with.

    - ``snapshot``: the number under which its hosts have saved their files.
    - ``settings``, ``files``: digests of its definition, and of what it has mounted.
    - ``images``: their `HostImage.content` for each architecture. Its own is under "", and a volume's under
      that image's name.
    - ``names``: the names of all images that the project used then.
    - ``has_ended``: it had containers, and none of them ran any more, as after a job.
    """

    snapshot: int
    settings: str
    files: str
    images: dict[str, list[str]]
    names: list[str]
    hosts: list[str]
    has_ended: bool


class HostVersion(TypedDict):
    """The parts of a `Version` that one host knows. ``images`` has one content for each."""

    settings: str
    files: str
    images: dict[str, str]
    has_ended: bool


class Release(TypedDict):
    """The result of an `up` that has changed some service. ``changes`` says what changed in each."""

    number: int
    time: float
    who: str
    commit: str
    changes: dict[str, str]
    versions: dict[str, Version]


class History(TypedDict):
    """Each host has a copy, and the highest ``serial`` wins.

    - ``releases``: those that are kept, the oldest first. There are at most ``limit``.
    - ``current``: the number of the last one that was deployed or returned to.
    - ``running``: each service's version after the last run that has ended well.
    - ``unfinished``: the services that a later run has begun to change.
    """

    serial: int
    limit: int
    releases: list[Release]
    current: int
    running: dict[str, Version]
    unfinished: list[str]


def make_empty_history() -> History:
    return History(serial=0, limit=KEPT_RELEASES, releases=[], current=0, running={}, unfinished=[])


def list_versions(history: History) -> list[Version]:
    """Return all versions whose files and images must be kept."""
    released = (version for release in history["releases"] for version in release["versions"].values())
    return [*history["running"].values(), *released]


def collect_image_contents(versions: Iterable[Version]) -> set[str]:
    return {content for version in versions for found in version["images"].values() for content in found}


def make_release_tag(project: str, content: str) -> str:
    """Return the name that keeps an image of a release from being pruned or dropped."""
    return f"{TAG_REPOSITORY}:{project[:100]}.{content[-12:]}"
