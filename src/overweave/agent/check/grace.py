"""Decides when a failure has lasted long enough to count. Containers that start or stop fail for a moment."""

from __future__ import annotations

from typing import TYPE_CHECKING

from overweave.agent.model.records import ACCEPTED, FAILED, PEERS, POLICY, SUSPECT, Accept, Result

if TYPE_CHECKING:
    from collections.abc import Sequence

GRACE_SECONDS = 3.0
"""A failure counts if both containers are still listed so long after it, and it happens again."""
NEVER = float("inf")


def get_result_key(result: Result) -> tuple[str, ...]:
    """Return a key that identifies a measurement across rounds, for as long as the same containers run."""
    destination = f"{result.address} {result.port}{result.protocol}" if result.kind == POLICY else ""
    return result.kind, result.source_id, result.target_id, destination


class GracePeriodTracker:
    """Tracks how long each failure has lasted. ``failing`` maps the key of each failure of the last round to
    the time when it began."""

    def __init__(self) -> None:
        self.failing: dict[tuple[str, ...], float] = {}
        self._ports: dict[tuple[str, ...], int] = {}

    def assign_states(
        self, results: Sequence[tuple[Result, bool]], accepts: Sequence[Accept], now: float
    ) -> list[Result]:
        """Return a round's results with each failure marked as accepted, suspect or failed. Each input result
        is paired with whether one of its containers has just started.

        A failure is accepted if the user tolerates it in ``accepts``, and suspect until its grace period is
        over.
        """
        ports = {get_result_key(r): r.port for r, _ in results if r.problem and r.kind == PEERS}
        # A container that stops fails twice, seconds apart: at its port when its program closes that, and
        # at any other when its network goes. So only a failure at the same port confirms one.
        before = {key: since for key, since in self.failing.items() if self._ports.get(key) == ports.get(key)}
        self._ports = ports
        # A young container's failure does not start the clock. If it did, the next one would count at once,
        # even if that is only because the container stops.
        self.failing = {
            get_result_key(result): NEVER if is_young else min(before.get(get_result_key(result), NEVER), now)
            for result, is_young in results
            if result.problem
        }
        return [
            self._classify_failure(result, accepts, now) if result.problem else result
            for result, _ in results
        ]

    def _classify_failure(self, result: Result, accepts: Sequence[Accept], now: float) -> Result:
        """Mark a failure as accepted by the user, suspect (within its grace period) or failed (past it)."""
        if any(accept.covers_result(result) for accept in accepts):
            return result._replace(state=ACCEPTED)
        is_past_grace = now - self.failing[get_result_key(result)] >= GRACE_SECONDS
        return result._replace(state=FAILED if is_past_grace else SUSPECT)
