"""Decides when a failure has lasted long enough to count. Containers that start or stop fail for a moment."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .records import ACCEPTED, FAILED, PEERS, POLICY, SUSPECT, Accept, Result

if TYPE_CHECKING:
    from collections.abc import Sequence

GRACE_SECONDS = 3.0
"""A failure counts if both containers are still listed so long after it, and it happens again."""
NEVER = float("inf")


def identity(result: Result) -> tuple[str, ...]:
    """The same in each round, for as long as the same containers run."""
    at = f"{result.address} {result.port}{result.protocol}" if result.kind == POLICY else ""
    return result.kind, result.source_id, result.target_id, at


class Grace:
    """``failing`` has the `identity` of each failure of the last round, with the time when it began."""

    def __init__(self) -> None:
        self.failing: dict[tuple[str, ...], float] = {}
        self._ports: dict[tuple[str, ...], int] = {}

    def judge(
        self, results: Sequence[tuple[Result, bool]], accepts: Sequence[Accept], now: float
    ) -> list[Result]:
        """Set the states of a round's results. Each comes with whether one of its containers is young."""
        ports = {identity(r): r.port for r, _ in results if r.problem and r.kind == PEERS}
        # A container that stops fails twice, seconds apart: at its port when its program closes that, and
        # at any other when its network goes. So only a failure at the same port confirms one.
        before = {key: at for key, at in self.failing.items() if self._ports.get(key) == ports.get(key)}
        self._ports = ports
        # A young container's failure does not start the clock. If it did, the next one would count at once,
        # even if that is only because the container stops.
        self.failing = {
            identity(result): NEVER if young else min(before.get(identity(result), NEVER), now)
            for result, young in results
            if result.problem
        }
        return [self._judged(result, accepts, now) if result.problem else result for result, _ in results]

    def _judged(self, result: Result, accepts: Sequence[Accept], now: float) -> Result:
        if any(accept.covers_result(result) for accept in accepts):
            return result._replace(state=ACCEPTED)
        lasts = now - self.failing[identity(result)] >= GRACE_SECONDS
        return result._replace(state=FAILED if lasts else SUSPECT)
