"""A program of ours that systemd runs on a host: its files, its key, and whether it runs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field
from posixpath import basename, dirname
from typing import Any

from overweave.core.command import Query, Result, Secret, query_file
from overweave.core.frozen import frozen
from overweave.core.printable import one_line

from .parsing import digests, properties, root_key


@frozen
class ServiceFacts:
    """``digests`` has the SHA-256 of each of its files that exists. ``key`` is None if its file is missing or
    damaged, or if others can read it. ``state`` is systemd's word for the unit, as in ``running``."""

    there: bool = False
    digests: Mapping[str, str] = field(default_factory=dict)
    key: Secret | None = None
    has_key_file: bool = False
    enabled: bool = False
    state: str = ""

    @property
    def runs(self) -> bool:
        return self.state == "running"


def service_queries(unit_file: str, key: str, files: Sequence[str]) -> tuple[Query, ...]:
    """A host without the service starts no process for these."""
    return (
        query_file('echo there; shift; sha256sum "$@" 2> /dev/null', dirname(key), *files),
        query_file('systemctl show "$2" -p UnitFileState,SubState', unit_file, basename(unit_file)),
        query_file('stat -c "%a %u" "$1"; head -c 100 "$1"', key, private=True),
    )


def service_fields(files: Sequence[str], listed: Result, shown: Result, key: Result) -> dict[str, Any]:
    """Those of `ServiceFacts`, from the results of `service_queries`."""
    unit = properties(shown.stdout)
    return {
        "there": bool(listed.stdout or shown.stdout),
        "digests": digests(listed.stdout, files),
        "key": root_key(key.stdout),
        "has_key_file": bool(key.stdout),
        "enabled": unit.get("UnitFileState") == "enabled",
        "state": one_line(unit.get("SubState", ""), 40),
    }
