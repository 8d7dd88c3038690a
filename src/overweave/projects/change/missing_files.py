"""Completes a project with the mounted files that its release has, and that the checkout only lacks."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.shipping import ABSENT, LACKING, READ_ONLY, ShippedFile, has_content
from overweave.core.errors import Refused, raise_refusals
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.fleet.session import Session
from overweave.projects.planning.decisions import Decisions
from overweave.projects.planning.missing_files import MissingFiles, list_uses
from overweave.projects.reading.local_files import LocalFile, Tree, select_below
from overweave.projects.reading.missing_files import Provenance
from overweave.projects.reading.model import Mount, Service
from overweave.projects.releases.saved import fetch_contents
from overweave.projects.shipping.shipment import contains_path
from overweave.remote.facts.base.parsing import translate_parse_errors


def settle_missing_files(session: Session, decided: Decisions) -> Decisions:
    """Return the decisions with a project that says why each shipped file is missing. It has the lacking ones
    that a host needs, and has not got. Raises `Refused`."""
    found, bundle = MissingFiles(decided), decided.bundle
    raise_refusals([*found.refuse_lacking_env_files(), *found.refuse_unknown_files()])
    if not found.entries:
        return decided
    named = decided.intent.choices.deleted_paths
    lacking = {
        path: _describe_file(found.entries[path])
        for path, why in found.reasons.items()
        if why == LACKING and not any(contains_path(top, path) for top in named)
    }
    carried = _fetch_files(session, decided, _select_carried(decided, lacking, found.current_hosts))
    services = {name: _add_files(service, carried) for name, service in bundle.services.items()}
    notes = [*bundle.notes]
    if names := [path for path, file in carried.items() if has_content(file.signature)]:
        notes.append(
            f"{_join_paths(names)} is not among the files of this run, and is copied between the hosts"
        )
    return replace(
        decided,
        bundle=replace(bundle, services=services, missing=found.reasons, lacking=lacking, notes=notes),
    )


def _describe_file(entry: ShippedFile) -> LocalFile:
    provenance = Provenance(entry.clone, entry.is_tracked)
    return LocalFile(b"", entry.signature, entry.mode, entry.owner, entry.group, provenance=provenance)


def _select_carried(decided: Decisions, lacking: Tree, sources: Collection[str]) -> Tree:
    """Return the lacking files that one of the ``sources`` has, and some host of their service does not. In
    a writable mount they count as data, and move by its rules."""
    states, carried = decided.states, Tree()
    uses = list(list_uses(decided.bundle))
    writable = {use.path for use in uses if not use.is_read_only}
    for use in (use for use in uses if use.path not in writable):
        paths = {os.path.normpath(f"{use.path}/{name}") for name in select_below(lacking, use.path)}
        paths = {path for path in paths if any(path in states[host].shipped for host in sources)}
        if any(paths - states[host].shipped.keys() for host in decided.hosts.get(use.service, ())):
            carried |= {path: lacking[path] for path in paths}
    return carried


def _fetch_files(session: Session, decided: Decisions, files: Tree) -> Tree:
    """Return lacking files with the contents that the hosts' releases have. Raises `Refused`."""
    regular = {path: file for path, file in files.items() if has_content(file.signature)}
    if not regular:
        return files
    with tempfile.TemporaryDirectory(prefix="overweave-") as work:
        for host, state in decided.states.items():
            if signatures := [regular[path].signature for path in regular.keys() & state.shipped.keys()]:
                with translate_parse_errors("a saved release can't be read", host=host):
                    fetch_contents(session, decided.bundle.remote, host, signatures, Path(work))
        contents = {stored.name: stored.read_bytes() for stored in Path(work).iterdir()}
    if lost := [path for path, file in regular.items() if file.signature not in contents]:
        raise Refused(
            f"a host of {decided.bundle.name} needs {_join_paths(lost)}, which is missing here, and of which "
            "no host that answers has a copy in a release",
            hint="copy it from the checkout that has deployed it; or go on without it, with --delete-files "
            "and its path",
        )
    return files | {path: replace(file, source=contents[file.signature]) for path, file in regular.items()}


def _add_files(service: Service, files: Mapping[str, LocalFile]) -> Service:
    def complete_mount(mount: Mount) -> Mount:
        added = select_below(files, mount.path) if mount.scope else {}
        if "." not in added and not (added and mount.tree):
            return mount
        return replace(
            mount, scope=READ_ONLY if mount.scope == ABSENT else mount.scope, tree=added | mount.tree
        )

    return replace(
        service,
        mounts={target: complete_mount(mount) for target, mount in service.mounts.items()},
        attached={path: select_below(files, path) | tree for path, tree in service.attached.items()},
    )


def _join_paths(paths: Collection[str]) -> str:
    return to_safe_line(join_first_items([*map(describe_path, sorted(paths))], 3), 500)
