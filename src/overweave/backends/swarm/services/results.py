"""The result of a proof of the users' services. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.service_tasks import Placed
from overweave.overlay.syn_verdicts import NotChecked, is_red

NAME, TASKS_NAME, EACH_TASK = "name", "tasks name", "each task"
"""Paths beyond those in `matrix`: ``NAME`` and ``tasks.NAME`` resolve; each task answers at its address."""


@frozen
class PathResult:
    """``at`` is a network or a port. ``checks`` are by the host that called. ``seen_as``: for each host, the
    addresses from which its calls arrived. ``keeps_address``: these are the caller's own; None if unknown."""

    kind: str
    at: str
    checks: Mapping[str, Verdict]
    seen_as: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    keeps_address: bool | None = None

    @property
    def red(self) -> bool:
        return any(map(is_red, self.checks.values()))


@frozen
class Proven:
    """``problems`` are of the service as a whole, each red or not checked."""

    placed: Placed
    ways: tuple[PathResult, ...]
    problems: tuple[Verdict, ...] = ()

    @property
    def verdicts(self) -> Iterator[Verdict]:
        yield from self.problems
        for path in self.ways:
            yield from path.checks.values()

    @property
    def green(self) -> bool:
        return all(verdict.ok for verdict in self.verdicts)


@frozen
class ExistingProof:
    hosts: tuple[str, ...]
    services: tuple[Proven, ...]
    causes: tuple[str, ...] = ()
    without_ipvs: tuple[str, ...] = ()
    seconds: float = 0.0

    @property
    def verdicts(self) -> list[Verdict]:
        return [verdict for service in self.services for verdict in service.verdicts]

    @property
    def passed(self) -> int:
        return sum(verdict.ok for verdict in self.verdicts)

    @property
    def red(self) -> int:
        return sum(map(is_red, self.verdicts))

    @property
    def not_checked(self) -> int:
        return sum(isinstance(verdict, NotChecked) for verdict in self.verdicts)

    @property
    def green(self) -> bool:
        return all(service.green for service in self.services)
