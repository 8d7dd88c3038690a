"""Finds the kept releases to which no rollback can lead any more."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.agent.model.releases import History, Release, collect_image_contents, list_versions
from overweave.agent.project.releases.kept_files import KeptReleases, inspect_releases
from overweave.core.wording import join_first_items
from overweave.fleet.session import Session
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors

from .history import find_history, list_equal_snapshots


def find_unusable_releases(session: Session, project: str, states: States) -> dict[int, str]:
    """Return why each such release can't be used, by its number."""
    history, remote = find_history(states), RemoteProject(project)
    versions = list_versions(history)
    numbers, contents = sorted({v["snapshot"] for v in versions}), sorted(collect_image_contents(versions))
    kept = session.each(
        states, lambda host: remote.call(session, host, inspect_releases, numbers, contents)
    ).all()
    with translate_parse_errors("its list of releases can't be read", host=""):
        problems = {
            release["number"]: "; ".join(
                _list_problems(history, release, kept, find_placement(states)["jobs"])
            )
            for release in history["releases"]
        }
    return {number: problem for number, problem in problems.items() if problem}


def _list_problems(
    history: History, release: Release, kept: Mapping[str, KeptReleases], jobs: list[str]
) -> Iterator[str]:
    images = {content for found in kept.values() for content in found["images"]} | {*history["references"]}
    snapshots = [(host, snapshot) for host, found in kept.items() for snapshot in found["snapshots"]]
    without_files, without_image, spoilt = [], [], set()
    for name, version in release["versions"].items():
        having = [(host, snapshot) for host, snapshot in snapshots if name in snapshot["services"]]
        numbers = (
            n
            for n in list_equal_snapshots(history, name, version)
            if any(s["number"] == n for _, s in having)
        )
        if (number := next(numbers, None)) is None:
            without_files.append(name)
        spoilt |= {f"{path} on {host}" for host, s in having if s["number"] == number for path in s["spoilt"]}
        # A rollback runs no job.
        is_job = name in jobs or version["has_ended"]
        if not is_job and any(own and images.isdisjoint(own) for own in version["images"].values()):
            without_image.append(name)
    if without_files:
        yield f"no host that answers has the files of {join_first_items(without_files, 5)}"
    if spoilt:
        yield f"its copy of {join_first_items(sorted(spoilt), 3)} was changed or removed"
    if without_image:
        yield f"no host that answers has the image of {join_first_items(without_image, 5)}"
