"""What the hosts remember of a project's releases. The tool shares these types."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, TypedDict

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

KEPT_RELEASES = 3
TAG_REPOSITORY, FORMER_TAG_REPOSITORY = TAG_REPOSITORIES = (
    "0.invalid/overweave-releases",
    "overweave-releases",
)
"""`docker image prune --all` leaves an image that is in use only the last of its names, in the order of the
alphabet. So ours comes first, and no registry has it. Format 1 had the other."""
UP, ROLLBACK, DRAIN, UNDRAIN, FAIL_OVER, UNDO = "up", "rollback", "drain", "undrain", "fail-over", "undo"
"""The kinds of change."""


class AdoptedVersion(TypedDict, total=False):
    """``adopted`` has the IDs of the containers that plain Compose had started, if a version is theirs."""

    adopted: list[str]


class VersionDetails(TypedDict, total=False):
    """``volumes`` is a digest of what a service's volumes are created with, and ``image`` the name of its
    image in the user's files. Each is missing or "" if it is unknown."""

    volumes: str
    image: str


class Version(AdoptedVersion, VersionDetails):
    """What a service has run with.

    - ``snapshot``: the number under which its hosts have saved their files.
    - ``settings``, ``files``: digests of its definition, and of what it has mounted.
    - ``sources``: a digest of the user's files that it only reads; "" in format 1.
    - ``images``: their `HostImage.content` for each architecture. Its own is under "", and a volume's under
      that image's name.
    - ``names``: the names of all images that the project used then.
    - ``has_ended``: it had containers, and none of them ran any more, as after a job.
    """

    snapshot: int
    settings: str
    files: str
    sources: str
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


class Origin(TypedDict):
    """The checkout from which a release was made. Paths are relative to the project.

    - ``clone``: the checkout's key. ``commit_time`` is in seconds since the epoch, and 0 if it is unknown.
    - ``files``, ``env_files``: those that were read. The command or the inventory ``names_`` them, or else
      they were Compose's defaults.
    - ``tracked``: those of them that git has tracked; None if that was not recorded.
    """

    clone: str
    commit: str
    commit_time: int
    files: list[str]
    names_files: bool
    env_files: list[str]
    names_env_files: bool
    tracked: list[str] | None


class TracedRelease(TypedDict, total=False):
    """Earlier builds wrote no ``origin``, and neither has the release before an adoption one. Nor did they
    write ``images``: the former name and the new one, for each service whose image has got another."""

    origin: Origin
    images: dict[str, list[str]]


class Release(TracedRelease):
    """The result of an `up` that has changed some service. ``changes`` says what changed in each.

    ``before`` is the number of the release that ran before it; 0 for none.
    """

    number: int
    time: float
    who: str
    commit: str
    changes: dict[str, str]
    versions: dict[str, Version]
    before: int
    is_rolled_back: bool


class Attempt(TypedDict):
    """A change that has begun on a service, as far as it takes to finish or undo it.

    - ``host``: the one that is drained, taken back or lost.
    - ``release``, ``services``: where a rollback leads, and which services it names. Without either, it leads
      to the versions that last ran whole.
    - ``answers``: the options that the user has given for the service's data.
    - ``former``: the hosts that the service had when it was last whole.
    """

    kind: str
    host: str
    release: int
    services: list[str]
    answers: list[str]
    former: list[str]


class History(TypedDict):
    """Each host has a copy, and the highest ``serial`` wins, then the last ``written``.

    - ``releases``: those that are kept, the oldest first. There are at most ``limit``.
    - ``current``: the number of the last one that was deployed or returned to.
    - ``running``: each service's version after the last run that has ended well.
    - ``unfinished``: the services that a later run has begun to change, and ``attempts`` those runs.
    - ``has_returned``: the last run that has ended well took a kept release, and not the user's files.
    - ``references``: by the content of an image, its names with a registry's digest.
    """

    serial: int
    written: float
    limit: int
    releases: list[Release]
    current: int
    running: dict[str, Version]
    unfinished: list[str]
    attempts: dict[str, Attempt]
    has_returned: bool
    references: dict[str, list[str]]


def make_empty_history() -> History:
    return History(
        serial=0,
        written=0,
        limit=KEPT_RELEASES,
        releases=[],
        current=0,
        running={},
        unfinished=[],
        attempts={},
        has_returned=False,
        references={},
    )


def complete_history(history: History) -> History:
    """Give the releases and versions of a saved history the fields that format 1 lacks, and return it."""
    for version in list_versions(history):
        version.setdefault("sources", "")
    for index, release in enumerate(history["releases"]):
        if "before" not in dict(release):
            release["before"] = _infer_predecessor(release, history["releases"][:index])
    chain = {release["number"] for release in list_lineage(history)}
    for release in history["releases"]:
        release.setdefault("is_rolled_back", release["number"] not in chain)
    return history


def _infer_predecessor(release: Release, earlier: list[Release]) -> int:
    """Return the newest of the earlier releases from which a release's changes lead to it, or else the
    newest."""
    fitting = [
        r for r in earlier if compare_versions(r["versions"], release["versions"]) == release["changes"]
    ]
    return max((other["number"] for other in fitting or earlier), default=0)


def list_lineage(history: History) -> list[Release]:
    """Return the current release, the one that ran before it, and so on, as far as they are kept."""
    remaining = {release["number"]: release for release in history["releases"]}
    lineage, number = [], history["current"]
    while number in remaining:
        lineage.append(remaining.pop(number))
        number = lineage[-1]["before"]
    return lineage


def digest_settings(settings: str, content: str) -> str:
    """Return `Version.settings` for these fields of `Started`."""
    return hashlib.sha256((settings + content).encode()).hexdigest()


def describe_change(before: Version | None, after: Version | None) -> str:
    """Return what differs between two versions of a service; "" for nothing."""
    if not (before and after):
        return "new" if after else "removed" if before else ""
    differences = {
        "image": before["images"] != after["images"],
        "adopted" if "adopted" in before else "settings": before["settings"] != after["settings"],
        "files": before["files"] != after["files"],
        "volumes": before["settings"] == after["settings"]
        and len({before.get("volumes", ""), after.get("volumes", "")} - {""}) > 1,
    }
    return ", ".join(word for word, differs in differences.items() if differs)


def compare_versions(before: Mapping[str, Version], after: Mapping[str, Version]) -> dict[str, str]:
    changes = {name: describe_change(before.get(name), after.get(name)) for name in sorted({*before, *after})}
    return {name: change for name, change in changes.items() if change}


def compare_image_names(before: Mapping[str, Version], after: Mapping[str, Version]) -> dict[str, list[str]]:
    """Return `Release.images`."""
    names = {
        n: [before[n].get("image", ""), after[n].get("image", "")] for n in sorted(before.keys() & after)
    }
    return {service: own for service, own in names.items() if all(own) and own[0] != own[1]}


def list_versions(history: History) -> list[Version]:
    """Return all versions whose files and images must be kept."""
    released = (version for release in history["releases"] for version in release["versions"].values())
    return [*history["running"].values(), *released]


def collect_image_contents(versions: Iterable[Version]) -> set[str]:
    return {content for version in versions for found in version["images"].values() for content in found}


def make_release_tag(project: str, content: str) -> str:
    """Return the name that keeps an image of a release from being pruned or dropped."""
    return f"{TAG_REPOSITORY}:{project[:100]}.{content[-12:]}"


def spell_former_tag(name: str) -> str:
    """Return a release's tag as format 1 had it; "" for any other name."""
    repository, _, tag = name.partition(":")
    return f"{FORMER_TAG_REPOSITORY}:{tag}" if repository == TAG_REPOSITORY else ""
