"""Makes a release of what plain Compose runs, so that a rollback and a failed run can return to it."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Collection, Sequence
from pathlib import Path

from overweave.agent.model.placement import ROOT
from overweave.agent.model.releases import Version, digest_settings
from overweave.agent.model.shipping import READ_ONLY, WRITABLE
from overweave.agent.project.base.state import parse_time
from overweave.core.compose import ComposeSource
from overweave.core.grouping import group_by_key
from overweave.inventory.compose.text import ComposeError
from overweave.projects.reading.local_files import SavedFiles
from overweave.projects.reading.model import ENV_FILE, Bundle
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.releases.adopted import AdoptedFiles, AdoptedRelease
from overweave.projects.shipping.shipment import contains_path

from .definitions import Adoptee, Files, ProjectWriter


def describe_release(
    bundle: Bundle, adoptees: Sequence[Adoptee], replaced: Collection[str]
) -> AdoptedRelease:
    """Return the release of some containers. The run gives the ``replaced`` paths the user's files. Raises
    `ComposeError` if a rollback could not read it."""
    by_service = group_by_key((adoptee.name, adoptee) for adoptee in adoptees)
    writer = ProjectWriter(bundle.name, {name: found[0] for name, found in by_service.items()})
    common = writer.write_common_files()
    side_files = {path: file for files in writer.side_files.values() for path, file in files.items()}
    kept = _read_as_release(bundle.name, adoptees, common | side_files)
    parts = {}
    for host, own in group_by_key((adoptee.host, adoptee) for adoptee in adoptees).items():
        names = [adoptee.name for adoptee in own]
        generated = common | {path: file for name in names for path, file in writer.side_files[name].items()}
        paths = {path for name in names for path in writer.mounted[name]}
        parts[host] = AdoptedFiles(
            own[0].state.paths, names, generated, _list_shared_files(bundle, paths, replaced)
        )
    versions = {name: _describe_version(kept, name, found) for name, found in by_service.items()}
    created = (adoptee.found["inspected"].get("Created") for adoptee in adoptees)
    return AdoptedRelease(
        kept.remote, versions, parts, max(map(parse_time, filter(None, created)), default=0)
    )


def _read_as_release(project: str, adoptees: Sequence[Adoptee], files: Files) -> Bundle:
    """Read the files as a rollback would, from a private folder."""
    with tempfile.TemporaryDirectory(prefix="overweave-") as work:
        root = Path(work).resolve()
        folder = root / os.path.relpath(adoptees[0].state.record["folder"], ROOT)
        for name, (text, _) in files.items():
            path = root / "variables" if name == ENV_FILE else folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(text.encode(errors="surrogateescape"))
        source = ComposeSource(folder, project=project, env_files=(root / "variables",))
        hosts = list(dict.fromkeys(adoptee.host for adoptee in adoptees))
        try:
            return read_bundle(source, hosts, Reading(builds=False, saved=SavedFiles(root, {})))
        except ComposeError as e:
            raise ComposeError(e.message.replace(f"{folder}/", "")) from e


def _list_shared_files(
    bundle: Bundle, paths: Collection[str], replaced: Collection[str]
) -> dict[str, dict[str, str]]:
    """Return the user's files below some mounted paths, as `save_adopted_files` takes them."""
    mounts = (mount for service in bundle.services.values() for mount in service.mounts.values())
    shared: dict[str, dict[str, str]] = {}
    for mount in (mount for mount in mounts if mount.path in paths and mount.scope in (READ_ONLY, WRITABLE)):
        for name, file in mount.tree.items():
            path = os.path.normpath(f"{mount.path}/{name}")
            # An adopted folder keeps its own Compose files.
            if name == "." or path not in (*bundle.documents, ENV_FILE):
                is_replaced = any(contains_path(top, path) for top in replaced)
                shared.setdefault(mount.path, {})[name] = "" if is_replaced else file.signature
    return shared


def _describe_version(kept: Bundle, name: str, adoptees: Sequence[Adoptee]) -> Version:
    containers = [container for adoptee in adoptees for container in adoptee.state.list_containers(name)]
    return Version(
        snapshot=0,
        settings=digest_settings(kept.services[name].settings, kept.services[name].content),
        files="",
        sources="",
        images={"": sorted({container.image_content for container in containers} - {""})},
        image=kept.services[name].image,
        names=kept.list_images(),
        hosts=[adoptee.host for adoptee in adoptees],
        has_ended=all(container.state == "exited" for container in containers),
        adopted=sorted(container.id for container in containers),
    )
