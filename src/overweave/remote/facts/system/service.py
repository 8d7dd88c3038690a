"""A program of ours that systemd runs on a host: its files, its key, and whether it runs."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import field
from posixpath import dirname
from typing import Any

from overweave.core.command import CommandResult, Query, Secret, query_file
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.parsing import parse_root_only_key, parse_sha256sums

from .unit_state import build_unit_state_query, parse_unit_state


@frozen
class ServiceFacts:
    """The state of one of Overweave's systemd services on a host.

    - ``there``: whether the service's folder or unit file exists.
    - ``digests``: the SHA-256 of each of its files that exists, by path.
    - ``key``: its secret key; None if the key file is missing or damaged, or if users other than root can
      read it.
    - ``state``: the unit's SubState, such as ``running``.
    """

    there: bool = False
    digests: Mapping[str, str] = field(default_factory=dict)
    key: Secret | None = None
    has_key_file: bool = False
    enabled: bool = False
    state: str = ""

    @property
    def runs(self) -> bool:
        """Whether systemd reports the unit as running."""
        return self.state == "running"


class NetworkAgentFacts(ServiceFacts, ABC):
    """The state of a backend's service that makes its host a member of a network."""

    @property
    @abstractmethod
    def advertised(self) -> str:
        """The address at which the other members reach the host; "" if that is unknown."""


def build_service_queries(unit_file: str, key_file: str, files: Sequence[str]) -> tuple[Query, ...]:
    """Build the queries for a service's file digests, systemd state and secret key file. They start no
    process on a host without the service."""
    return (
        query_file('echo there; shift; sha256sum "$@" 2> /dev/null', dirname(key_file), *files),
        build_unit_state_query(unit_file),
        query_file('stat -c "%a %u" "$1"; head -c 100 "$1"', key_file, private=True),
    )


def parse_service_fields(
    files: Sequence[str], checksums: CommandResult, unit_state: CommandResult, key: CommandResult
) -> dict[str, Any]:
    """Return the keyword arguments for `ServiceFacts`, from the results of `build_service_queries`."""
    unit = parse_unit_state(unit_state.stdout)
    return {
        "there": bool(checksums.stdout or unit_state.stdout),
        "digests": parse_sha256sums(checksums.stdout, files),
        "key": parse_root_only_key(key.stdout),
        "has_key_file": bool(key.stdout),
        "enabled": unit.enabled,
        "state": to_safe_line(unit.sub_state, 40),
    }
