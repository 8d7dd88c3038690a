"""Keeps the images and files of a project's releases, and removes those of older ones."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Any

from overweave.agent.model.releases import (
    TAG_REPOSITORY,
    History,
    collect_image_contents,
    list_versions,
    make_empty_history,
    make_release_tag,
)

from .images import inspect_image
from .project import HostProject, run_program
from .saved_contents import locate_releases
from .snapshots import prune_snapshots
from .state import list_entries

if TYPE_CHECKING:
    from collections.abc import Iterable


def update_history(project: HostProject, history: History, prunes: bool) -> None:
    """Save the history, and tag the images that are in use: with the containerd store, a build deletes the
    image that had its name. If it ``prunes``, remove what the history no longer needs."""
    project.record["history"] = history
    mounted = {name for version in history["running"].values() for name in version["images"]} - {""}
    in_use = _tag_images(
        project, {*mounted, *(e["ImageID"] for e in list_entries(project.engine, project.name))}
    )
    # Earlier releases of Overweave noted only what they built.
    for name, (_, key) in project.record["built"].items():
        project.note_own_image(key, name)
    project.save_record()
    if prunes:
        versions = list_versions(history)
        contents = collect_image_contents(versions)
        prune_snapshots(project, {version["snapshot"] for version in versions})
        _prune_images(project, in_use | contents, {name for version in versions for name in version["names"]})


def remove_releases(project: HostProject) -> None:
    """Forget all releases. As in Compose, the images stay under their own names."""
    project.record["history"] = make_empty_history()
    shutil.rmtree(locate_releases(project), ignore_errors=True)
    _prune_images(project, set(), {name for names in project.record["own_images"].values() for name in names})


def _tag_images(project: HostProject, names: Iterable[str]) -> set[str]:
    """Give images their tags as those of a release, and return their contents."""
    images = {inspect_image(project, name) for name in names}
    for image in (image for image in images if image.id):
        if not inspect_image(project, tag := make_release_tag(project.name, image.content)).id:
            run_program("", "docker", "tag", image.id, tag)
    return {image.content for image in images}


def _prune_images(project: HostProject, contents: set[str], names: set[str]) -> None:
    """Take our tags from the images that have none of these contents, except for the ``names``. Docker then
    deletes an image that we have built or copied, unless it has another name, or others use it."""
    record, entries = project.record, project.engine.get("/images/json")
    names = names | {tag for _, tag in record["kept_images"].values()}
    own = record["own_images"] = {
        e["Id"]: record["own_images"][e["Id"]] for e in entries if e["Id"] in record["own_images"]
    }
    in_use = {entry["ImageID"] for entry in project.engine.get("/containers/json?all=1")}
    for entry in entries:
        key, tags = entry["Id"], [tag for tag in entry["RepoTags"] or () if not tag.startswith("<none>")]
        ours = [tag for tag in tags if _is_our_tag(project, tag) and tag not in names]
        if not (ours or key in own) or inspect_image(project, key).content in contents:
            continue
        is_shared = key in in_use or any(
            tag.startswith(f"{TAG_REPOSITORY}:") and tag not in ours for tag in tags
        )
        if key in own and not is_shared:
            ours += (n for n in own[key] if n not in (*names, *ours) and inspect_image(project, n).id == key)
            if ours or not tags:
                run_program("", "docker", "rmi", *(ours or [key]))
        else:
            _remove_tags_only(ours, entry, entries)
    record["built"] = {
        name: built for name, built in record["built"].items() if inspect_image(project, name).id
    }
    project.save_record()


def _is_our_tag(project: HostProject, tag: str) -> bool:
    is_second_tag = any(
        tag.startswith(f"{project.name}-{name}:kept-".lower()) for name in project.record["started"]
    )
    return is_second_tag or tag[:-12] == make_release_tag(project.name, "")


def _remove_tags_only(tags: list[str], entry: Any, entries: list[Any]) -> None:
    """Remove tags and keep their image. Docker deletes an image with its last tag, but not when that
    moves."""
    other = next(
        (e["Id"] for e in entries if e is not entry and e["RepoTags"] and e["RepoTags"][0][0] != "<"), ""
    )
    for tag in tags if other else ():
        run_program("", "docker", "tag", other, tag)
        run_program("", "docker", "rmi", "--no-prune", tag)
