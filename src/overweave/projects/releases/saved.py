"""Puts the project of a snapshot together again, from the files that its hosts have saved."""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from overweave.agent.model.placement import ROOT
from overweave.agent.model.shipping import FOLDER, LINK, SavedFile, Snapshot, has_content, list_saved_files
from overweave.agent.project.base.frames import ANSWER
from overweave.agent.project.releases.snapshots import read_snapshot, send_saved_files
from overweave.core.compose import ComposeSource
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.inventory.compose.text import ComposeError
from overweave.inventory.compose.variables import iter_assignments, read_variables
from overweave.projects.reading.local_files import MAX_BYTES, SavedFiles
from overweave.projects.reading.model import ENV_FILE, GUARD_FILE, OVERRIDE_FILE, RENAMED, Bundle, Service
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.reading.variables import (
    PARTIAL_HEADER,
    PLACEHOLDER,
    Statement,
    quote_value,
    read_statements,
    render_partial_file,
)
from overweave.projects.shipping.shipment import contains_path
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors

ORIGINALS = {renamed: name for name, renamed in RENAMED.items()}
GENERATED = (OVERRIDE_FILE, GUARD_FILE)
"""Each run writes these anew."""
Snapshots = Mapping[str, Snapshot]
"""The lists of one snapshot, by host."""


@frozen
class SavedProject:
    """A snapshot's files on this machine. The ``missing`` ones were lost or changed on their hosts."""

    source: ComposeSource
    files: SavedFiles
    hosts: Sequence[str]
    missing: Collection[str]

    def read_whole_services(self, names: Collection[str]) -> Bundle | None:
        """Return the project with those of the services that need no missing file; None if there is none."""
        if ENV_FILE in self.missing:
            return None
        try:
            bundle = read_bundle(self.source, self.hosts, Reading(False, names, False, saved=self.files))
        except ComposeError:
            if self.missing:
                return None
            raise
        whole = [
            name
            for name, service in bundle.services.items()
            if not self._lacks_files(service) and not bundle.variables.lacks_any(service.resource_variables)
        ]
        if len(whole) < len(bundle.services):
            return self.read_whole_services(whole) if whole else None
        return replace(bundle, notes=[]) if whole else None

    def _lacks_files(self, service: Service) -> bool:
        mounted = (mount.path for mount in service.mounts.values() if mount.scope)
        paths = (*mounted, *service.attached, *(entry["path"] for entry in service.env_files))
        return any(contains_path(path, missing) for path in paths for missing in self.missing)


def ask_for_snapshots(session: Session, project: str, number: int) -> Snapshots:
    """Return the lists of the hosts that have a snapshot."""
    remote = RemoteProject(project)
    found = session.each(session.fleet.names, lambda host: remote.call(session, host, read_snapshot, number))
    return {host: snapshot for host, snapshot in found.all().items() if snapshot}


def fetch_compose_file_names(session: Session, project: str, number: int) -> list[str]:
    """Return the user's Compose files in a snapshot, by their paths from the project; none if it is lost."""
    with (
        tempfile.TemporaryDirectory() as work,
        translate_parse_errors("a saved release can't be read", host=""),
    ):
        for host, snapshot in ask_for_snapshots(session, project, number).items():
            signature = list_saved_files(snapshot)[ENV_FILE].signature
            fetch_contents(session, RemoteProject(project), host, [signature], Path(work))
            if (env_file := Path(work, signature)).exists():
                return _list_compose_files(env_file)
    return []


def _list_compose_files(env_file: Path) -> list[str]:
    """Return the user's Compose files that a host's .env names."""
    listed = str(read_variables([env_file], {})["COMPOSE_FILE"]).split(":")
    return [ORIGINALS.get(name, name) for name in listed if name != OVERRIDE_FILE]


def fetch_snapshot(session: Session, project: str, snapshots: Snapshots, work: Path) -> SavedProject:
    """Write the files of a snapshot into ``work``, a new folder inside a private one."""
    remote, root, store = RemoteProject(project), work.resolve() / "project", work / "store"
    store.mkdir(parents=True)
    with translate_parse_errors("a saved release can't be read", host=""):
        listed = {host: list_saved_files(snapshot) for host, snapshot in snapshots.items()}
        for host, own in listed.items():
            fetch_contents(session, remote, host, [file.signature for file in own.values()], store)
        stored = {*os.listdir(store)}
        missing = {
            ORIGINALS.get(name, name)
            for own in listed.values()
            for name, file in own.items()
            if has_content(file.signature) and file.signature not in stored and name not in GENERATED
        }
        deepest = max((snapshot["folder"] for snapshot in snapshots.values()), key=len)
        folder = _require_within(root, root / os.path.relpath(deepest, ROOT))
        files = {path: file for own in listed.values() for path, file in own.items()}
        files |= _merge_included_env_files(listed.values(), store)
        attributes = _write_files(files, store, root, folder)
        env_file = (root / "variables") if (folder / ENV_FILE).exists() else folder / ENV_FILE
        if ENV_FILE not in missing:
            text = _merge_env_files([store / _get_name(own[ENV_FILE].signature) for own in listed.values()])
            env_file.write_bytes(text.encode(errors="surrogateescape"))
    source = ComposeSource(folder, project=project, env_files=(env_file,))
    return SavedProject(source, SavedFiles(root, attributes), session.wanted.names, missing)


def _get_name(signature: str) -> str:
    """Return the file name for a digest. Raises `ValueError` for any other text."""
    return bytes.fromhex(signature).hex()


def _require_within(root: Path, path: Path) -> Path:
    if not (path := Path(os.path.normpath(path))).is_relative_to(root):
        raise ValueError("a path leaves the project")
    return path


def fetch_contents(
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
    files: Mapping[str, SavedFile], store: Path, root: Path, folder: Path
) -> dict[Path, SavedFile]:
    """Give the user's files their paths, and return the entry of each."""
    attributes, links = {}, {}
    folder.mkdir(parents=True)
    for name, (signature, mode, owner, group, clone, is_tracked) in files.items():
        if name in RENAMED:
            continue
        path = _require_within(root, folder / ORIGINALS.get(name, name))
        attributes[path] = SavedFile(signature, int(mode), int(owner), int(group), str(clone), is_tracked)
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


def _merge_included_env_files(lists: Iterable[Mapping[str, SavedFile]], store: Path) -> dict[str, SavedFile]:
    """Return the env files of included projects of which hosts have different parts, each as one file."""
    merged, stored = {}, {*os.listdir(store)}
    entries = (entry for own in lists for entry in own.items() if entry[1].signature in stored)
    for name, files in group_by_key(entries).items():
        if len({file.signature for file in files}) == 1:
            continue
        if whole := [file for file in files if not _is_partial(store / file.signature)]:
            merged[name] = whole[-1]
            continue
        found: dict[tuple[int, str], Statement] = {}
        for file in files:
            for number, statement in enumerate(read_statements(store / file.signature)):
                if statement != statement.hide() or (number, statement.name) not in found:
                    found[number, statement.name] = statement
        content = render_partial_file(found[key] for key in sorted(found)).encode(errors="surrogateescape")
        merged[name] = files[-1]._replace(signature=hashlib.sha256(content).hexdigest())
        (store / merged[name].signature).write_bytes(content)
    return merged


def _is_partial(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(PARTIAL_HEADER)) == PARTIAL_HEADER.encode()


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
    files = ":".join(_list_compose_files(paths[0]))
    return "".join(f"{line}\n" for line in (*lines, f"COMPOSE_FILE={quote_value(files)}"))
