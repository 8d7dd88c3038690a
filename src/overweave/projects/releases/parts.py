"""Finds the files of each version that a change needs: in its snapshot, or wherever the same ones are."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from overweave.agent.model.releases import History, Version, describe_change, digest_settings
from overweave.agent.model.shipping import ABSENT
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.inventory.compose.text import ComposeError
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.read import Reading, read_bundle

from .history import list_equal_snapshots
from .saved import Snapshots, ask_for_snapshots, fetch_snapshot


class PartReader:
    """Reads services at these ``versions``. ``source`` are the user's files, and ``work`` is a private folder
    for those of the hosts."""

    def __init__(
        self,
        session: Session,
        project: str,
        history: History,
        versions: Mapping[str, Version],
        source: ComposeSource | None,
        work: Path,
    ) -> None:
        self._session, self._project, self._history = session, project, history
        self._versions, self._source = versions, source
        self._folders = (work / str(number) for number in itertools.count())
        self._ask = cache(self._ask_for_snapshots)

    def read_parts(
        self, names: Sequence[str], needed: Collection[str], moving: Collection[str]
    ) -> list[Bundle]:
        """Return the parts that have these services, first those with a ``needed`` one, and then the newest.

        Raises `Refused` if a needed service has no files; any other is then left out.
        """
        groups = group_by_key((self._choose_snapshot(name), name) for name in names)
        lost, parts = groups.pop(None, []), []
        for number in sorted(filter(None, groups), reverse=True):
            part = self._read_snapshot(number, groups[number])
            parts += [part] if part else []
            lost += (name for name in groups[number] if not (part and name in part.services))
        parts += (self._recover_service(name, is_moving=name in moving) for name in lost if name in needed)
        return sorted(parts, key=lambda part: not any(map(self._is_changed, part.services)))

    def _is_changed(self, name: str) -> bool:
        return bool(describe_change(self._history["running"].get(name), self._versions[name]))

    def _ask_for_snapshots(self, number: int) -> Snapshots:
        return ask_for_snapshots(self._session, self._project, number)

    def _choose_snapshot(self, name: str) -> int | None:
        for number in list_equal_snapshots(self._history, name, self._versions[name]):
            if any(name in snapshot["services"] for snapshot in self._ask(number).values()):
                return number
        return None

    def _read_snapshot(self, number: int, names: Collection[str]) -> Bundle | None:
        """Return those of the services whose files are all there."""
        holders = {
            host: found for host, found in self._ask(number).items() if {*found["services"]} & {*names}
        }
        saved = fetch_snapshot(self._session, self._project, holders, next(self._folders))
        return saved.read_whole_services(names)

    def _recover_service(self, name: str, *, is_moving: bool) -> Bundle:
        """Return a service from other files, if they have the very version."""
        version = self._versions[name]
        for part, is_checkout in self._list_candidates(name):
            service = part.services[name]
            if digest_settings(service.settings, service.content) != version["settings"]:
                continue
            # A mounted path that the other hosts lack looks like one without files.
            lacks_files = not is_checkout and any(m.scope == ABSENT for m in service.mounts.values())
            if part.digest_sources(name) == version["sources"] and not lacks_files:
                return part
            if is_checkout and is_moving and not version["sources"] and not self._is_changed(name):
                note = f"{name} gets the mounted files of your folder: its release has no digest of them"
                return replace(part, notes=[note])
        raise Refused(
            f"no host that answers has all the files of {name} from that release, and yours are not the same",
            hint=f"name all hosts; or check out {self._describe_commit(name)} with its variables, and run "
            "the same command there. `overweave up` takes your files as they are",
        )

    def _list_candidates(self, name: str) -> Iterator[tuple[Bundle, bool]]:
        """Yield the service, and whether it is from the user's files. The other services' hosts have the
        Compose files, too, but only their own secrets."""
        if self._source:
            with contextlib.suppress(ComposeError):
                reading = Reading(
                    services=[name], adds_dependencies=False, entries=self._session.wanted.compose
                )
                part = read_bundle(self._source, self._session.wanted.names, reading)
                yield from [(replace(part, notes=[]), True)] if name in part.services else ()
        for number in list_equal_snapshots(self._history, name, self._versions[name]):
            with contextlib.suppress(ComposeError):
                if others := self._ask(number):
                    saved = fetch_snapshot(self._session, self._project, others, next(self._folders))
                    yield from [(kept, False)] if (kept := saved.read_whole_services([name])) else ()

    def _describe_commit(self, name: str) -> str:
        same = (
            release
            for release in reversed(self._history["releases"])
            if not describe_change(release["versions"].get(name), self._versions[name])
        )
        return next((f"commit {release['commit']}" for release in same if release["commit"]), "that release")
