"""Keeps the images and files of a project's releases, and removes those of older ones."""

from __future__ import annotations

import contextlib
import shutil
from typing import TYPE_CHECKING, Any

from overweave.agent.model.needs import HostImage
from overweave.agent.model.releases import (
    FORMER_TAG_REPOSITORY,
    TAG_REPOSITORIES,
    TAG_REPOSITORY,
    History,
    collect_image_contents,
    list_versions,
    make_empty_history,
    make_release_tag,
    spell_former_tag,
)
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.reserve import fill_reserve
from overweave.agent.project.base.state import list_entries, read_records
from overweave.agent.project.data.census import remove_censuses
from overweave.agent.project.files.provenance import attribute_old_files
from overweave.agent.project.files.staged_files import remove_stagings
from overweave.agent.project.images.identity import (
    digest_content,
    inspect_container_image,
    inspect_image,
    list_references,
    list_tags,
    read_image,
)

from .snapshots import prune_snapshots

if TYPE_CHECKING:
    from collections.abc import Iterable


def read_history(project: HostProject) -> History:
    """Return the history, with the references of the images that the host runs or has pulled."""
    history, entries = project.record["history"], list_entries(project.engine, project.name)
    for key in {*project.record["pulled_images"], *(entry["ImageID"] for entry in entries)}:
        if (image := read_image(project, key)) and (found := list_references(project, image)):
            known = history["references"].setdefault(digest_content(image), [])
            known += (name for name in found if name not in known)
    return history


def update_history(project: HostProject, history: History, prunes: bool) -> None:
    """Save the history, and tag the images that are in use: with the containerd store, a build deletes the
    image that had its name. If it ``prunes``, remove what the history no longer needs."""
    fill_reserve()
    attribute_old_files(project)
    project.record["history"] = history
    for name in project.record["started"].keys() - {*history["unfinished"]}:
        project.record["started"][name].pop("has_other_code", None)
    mounted = {name for version in history["running"].values() for name in version["images"]} - {""}
    users = {entry["ImageID"]: entry for entry in list_entries(project.engine, project.name)}
    in_use = {inspect_container_image(project, entry) for entry in users.values()}
    in_use |= {inspect_image(project, name) for name in mounted}
    _tag_images(project, in_use)
    # Earlier releases of Overweave noted only what they built.
    for name, (_, key) in project.record["built"].items():
        project.note_own_image(key, name)
    project.save_record()
    remove_censuses(project, history["unfinished"])
    if prunes:
        versions = list_versions(history)
        contents = collect_image_contents(versions) | {image.content for image in in_use}
        prune_snapshots(project, {version["snapshot"] for version in versions})
        _prune_images(project, contents, {name for version in versions for name in version["names"]})


def remove_releases(project: HostProject) -> None:
    """Forget all releases. As in Compose, the images stay under their own names."""
    record = project.record
    record["history"] = make_empty_history()
    shutil.rmtree(project.releases_folder, ignore_errors=True)
    remove_stagings(project)
    remove_censuses(project, ())
    named = (*record["own_images"].values(), *record["pulled_images"].values())
    _prune_images(project, set(), {name for names in named for name in names})


def remove_own_tags(project: HostProject) -> None:
    """Take all of the project's own tags from the images, and keep those."""
    entries = project.engine.get("/images/json")
    for entry in entries:
        _remove_tags_only([tag for tag in list_tags(entry) if _is_our_tag(project, tag)], entry, entries)


def _tag_images(project: HostProject, images: Iterable[HostImage]) -> None:
    """Give images their tags as those of a release."""
    for image in (image for image in images if image.id):
        tag = make_release_tag(project.name, image.content)
        if not project.engine.get(f"/images/{tag}/json"):
            run_program("", "docker", "tag", image.id, tag)


def _prune_images(project: HostProject, contents: set[str], names: set[str]) -> None:
    """Take our tags from the images that have none of these contents, except for the ``names``. Docker then
    deletes an image that we have built, copied or pulled, unless it has another name, or others use it."""
    record, entries = project.record, project.engine.get("/images/json")
    names = names | {tag for _, tag in record["kept_images"].values()}
    for noted in (record["own_images"], record["pulled_images"]):
        for key in noted.keys() - {entry["Id"] for entry in entries}:
            del noted[key]
    in_use = {entry["ImageID"] for entry in project.engine.get("/containers/json?all=1")}
    for entry in entries:
        key, tags = entry["Id"], list_tags(entry)
        ours = [tag for tag in tags if _is_our_tag(project, tag) and tag not in names]
        given = {*record["own_images"].get(key, ()), *record["pulled_images"].get(key, ())}
        is_ours = key in record["own_images"] or key in record["pulled_images"]
        if not (ours or is_ours):
            continue
        if inspect_image(project, key).content in contents:
            _rename_former_tags(project, key, ours)
            continue
        is_shared = key in in_use or any(_is_release_tag(tag) and tag not in ours for tag in tags)
        if is_ours and not is_shared:
            _remove_image(project, key, {*ours, *given}, names | _list_others_names(project))
        else:
            _remove_tags_only(ours, entry, entries)
    record["built"] = {
        name: built for name, built in record["built"].items() if inspect_image(project, name).id
    }
    record["pulled"] = {name: time for name, time in record["pulled"].items() if name in names}
    project.save_record()


def _list_others_names(project: HostProject) -> set[str]:
    """Return the names of the images that the other projects need, also as the base of a build."""
    others = (record["history"] for name, record in read_records()[0].items() if name != project.name)
    return {name for history in others for version in list_versions(history) for name in version["names"]}


def _remove_image(project: HostProject, key: str, ours: set[str], needed: set[str]) -> None:
    """Take our names from an image, except the ``needed`` ones, and delete it if it has no other."""
    present = {name for name in ours if inspect_image(project, name).id == key}
    if present - needed:
        run_program("", "docker", "rmi", *sorted(present - needed))
    # The digest of a pull keeps an image whose tag has moved on.
    if not present & needed and (image := project.engine.get(f"/images/{key}/json")) and not list_tags(image):
        run_program("", "docker", "rmi", key)


def _is_release_tag(tag: str) -> bool:
    return tag.partition(":")[0] in TAG_REPOSITORIES


def _is_our_tag(project: HostProject, tag: str) -> bool:
    services = {*project.record["started"], *project.record["kept_images"]}
    is_second_tag = any(tag.startswith(f"{project.name}-{name}:kept-".lower()) for name in services)
    prefix = make_release_tag(project.name, "")
    return is_second_tag or tag[:-12] in (prefix, spell_former_tag(prefix))


def _rename_former_tags(project: HostProject, key: str, tags: Iterable[str]) -> None:
    """Give an image the present spelling of its tags of format 1, unless the host's files name those."""
    for tag in (tag for tag in tags if tag.startswith(f"{FORMER_TAG_REPOSITORY}:")):
        files = ""
        with contextlib.suppress(OSError), open(f"{project.record['folder']}/compose.overweave.yaml") as file:
            files = file.read()
        if f'"{tag}"' not in files:
            run_program(
                "an image can't be tagged", "docker", "tag", key, f"{TAG_REPOSITORY}:{tag.split(':')[1]}"
            )
            run_program("", "docker", "rmi", "--no-prune", tag)


def _remove_tags_only(tags: list[str], entry: Any, entries: list[Any]) -> None:
    """Remove tags and keep their image. Docker deletes an image with its last tag, but not when that
    moves."""
    if tags and {*list_tags(entry)} - {*tags}:
        run_program("", "docker", "rmi", "--no-prune", *tags)
        return
    other = next((e["Id"] for e in entries if e is not entry and list_tags(e)), "")
    for tag in tags if other else ():
        run_program("", "docker", "tag", other, tag)
        run_program("", "docker", "rmi", "--no-prune", tag)
