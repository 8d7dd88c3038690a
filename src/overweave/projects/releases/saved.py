"""Puts the project of a snapshot together again, from the files that its hosts have saved."""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any

from overweave.agent.model.placement import ROOT
from overweave.agent.model.shipping import FOLDER, LINK
from overweave.agent.project.frames import ANSWER
from overweave.agent.project.snapshots import read_snapshot, send_saved_files
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused
from overweave.inventory.compose.variables import iter_assignments, read_variables
from overweave.overlay.session import Session
from overweave.projects.reading.local_files import MAX_BYTES, SavedFiles
from overweave.projects.reading.model import ENV_FILE, OVERRIDE_FILE, RENAMED, Bundle
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.reading.variables import PLACEHOLDER, quote_value
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors

ORIGINALS = {renamed: name for name, renamed in RENAMED.items()}


def read_saved_bundle(
    session: Session, project: str, hosts: Iterable[str], number: int, services: Collection[str], work: Path
) -> Bundle:
    """Return some services of a project as a snapshot has them. The files go into the empty, private folder
    ``work``. Raises `Refused` unless the hosts have saved all that is needed."""
    remote = RemoteProject(project)
    found = session.each(hosts, lambda host: remote.call(session, host, read_snapshot, number=number)).all()
    with translate_parse_errors("a saved release can't be read", host=""):
        snapshots = {host: s for host, s in found.items() if s and {*s["services"]} & {*services}}
        if lost := sorted({*services}.difference(*(s["services"] for s in snapshots.values()))):
            raise Refused(
                f"none of these hosts has the files of {', '.join(lost)} from that release",
                hint="name all hosts; or check out the release, and run `overweave up`",
            )
        (store := work / "store").mkdir()
        for host, snapshot in snapshots.items():
            _fetch_contents(session, remote, host, [entry[0] for entry in snapshot["files"].values()], store)
        root = work.resolve() / "project"
        deepest = max((snapshot["folder"] for snapshot in snapshots.values()), key=len)
        folder = _require_within(root, root / os.path.relpath(deepest, ROOT))
        files = {path: entry for snapshot in snapshots.values() for path, entry in snapshot["files"].items()}
        attributes = _write_files(files, store, root, folder)
        env_file = (root / "variables") if (folder / ENV_FILE).exists() else folder / ENV_FILE
        text = _merge_env_files([store / _get_name(s["files"][ENV_FILE][0]) for s in snapshots.values()])
    env_file.write_bytes(text.encode(errors="surrogateescape"))
    reading = Reading(False, services, adds_dependencies=False, saved=SavedFiles(root, attributes))
    return read_bundle(
        ComposeSource(folder, project=project, env_files=(env_file,)), session.fleet.names, reading
    )


def _get_name(signature: str) -> str:
    """Return the file name for a digest. Raises `ValueError` for any other text."""
    return bytes.fromhex(signature).hex()


def _require_within(root: Path, path: Path) -> Path:
    if not (path := Path(os.path.normpath(path))).is_relative_to(root):
        raise ValueError("a path leaves the project")
    return path


def _fetch_contents(
    session: Session, remote: RemoteProject, host: str, signatures: list[str], store: Path
) -> None:
    """Fetch the contents that the store lacks. One that somebody has changed on the host is left out."""
    regular = {_get_name(s) for s in signatures if not s.startswith((FOLDER, LINK))}
    missing, size = sorted(regular - {*os.listdir(store)}), 0
    with remote.open(session, host, send_saved_files, signatures=missing) as request:
        for signature in missing:
            digest = hashlib.sha256()
            with (store / signature).open("wb") as file:
                for chunk in request.read_chunks():
                    if (size := size + len(chunk)) > 2 * MAX_BYTES:
                        raise ValueError("it is larger than a project can be")
                    digest.update(chunk)
                    file.write(chunk)
            if digest.hexdigest() != signature:
                (store / signature).unlink()
        request.expect(ANSWER)


def _write_files(
    files: Mapping[str, Any], store: Path, root: Path, folder: Path
) -> dict[Path, tuple[int, int, int]]:
    """Give the user's files their paths, and return the mode, the owner and the group of each."""
    attributes, links = {}, {}
    folder.mkdir(parents=True)
    for name, (signature, mode, owner, group) in files.items():
        if name in RENAMED:
            continue
        path = _require_within(root, folder / ORIGINALS.get(name, name))
        attributes[path] = int(mode), int(owner), int(group)
        # Hosts may disagree on whether a path is a folder or a link to one, and then the folder counts.
        with contextlib.suppress(FileNotFoundError, FileExistsError, NotADirectoryError):
            (path if signature == FOLDER else path.parent).mkdir(parents=True, exist_ok=True)
            if signature.startswith(LINK):
                links[path] = signature[len(LINK) :]
            elif signature != FOLDER:
                os.link(store / _get_name(signature), path)
    # The links come last, so that nothing is written through one.
    for path, target in links.items():
        with contextlib.suppress(FileExistsError):
            path.symlink_to(target)
    return attributes


def _merge_env_files(paths: list[Path]) -> str:
    """Return the user's variables from the env files of several hosts, each of which has only some."""
    statements: dict[tuple[str, int], str] = {}
    for path in paths:
        seen = Counter[str]()
        for match, _ in iter_assignments(path):
            seen[match[0]] += 1
            statements[match[0].strip(), seen[match[0]]] = match["name"]
    real = {key: name for key, name in statements.items() if key[0] != f"{name}={quote_value(PLACEHOLDER)}"}
    known = {*real.values()}
    lines = [text for (text, _), name in statements.items() if name not in known]
    lines += (text for (text, _), name in real.items() if name != "COMPOSE_FILE")
    listed = str(read_variables(paths[:1], {})["COMPOSE_FILE"]).split(":")
    files = ":".join(ORIGINALS.get(name, name) for name in listed if name != OVERRIDE_FILE)
    return "".join(f"{line}\n" for line in (*lines, f"COMPOSE_FILE={quote_value(files)}"))
