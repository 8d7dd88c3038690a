"""The monitor's rounds and their pace. `fab watch` runs them, too, on a host without a monitor."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from .grace import GRACE_SECONDS
from .monitor_output import Output
from .monitor_peers import Neighbours
from .monitor_surveys import Surveys
from .records import AGENT_ERROR, FAILED, NO_ENGINE, POOL_FULL, SUSPECT, Host, Listing, Result, Settings
from .rounds import Rounds
from .routed_errors import read_errors

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

INTERVAL_SECONDS = 9
"""From the start of a round to the next one. To confirm a failure takes up to 9 s more, so it is red within
20 s. A shorter interval costs processor time: a round with 50 containers takes about 0.1 s."""
RETRY_SECONDS = 1
"""The greatest age of the listings that confirm a failure, and the pause after a round that took long."""


class Prober:
    """``suspects`` are the failures of the last round that have yet to last."""

    def __init__(self, settings: Settings, surveys: Surveys, output: Output) -> None:
        self.suspects: list[Result] = []
        self._host, self._surveys, self._output = settings.host, surveys, output
        self._rounds, self._neighbours = Rounds(settings, in_turns=True), Neighbours(settings.others)
        self._started = 0.0

    def use(self, settings: Settings) -> None:
        """From the next round on."""
        self._rounds.use(settings)
        self._neighbours = Neighbours(settings.others)

    def begin(self) -> tuple[list[Host], int]:
        """The hosts whose listings this round needs, and the greatest age of these in seconds."""
        self._started = time.monotonic()
        return self._neighbours.now, RETRY_SECONDS if self.suspects else INTERVAL_SECONDS + 1

    def measure(self, others: Mapping[str, Listing], more: Iterable[Result] = ()) -> float:
        """End the round. ``more`` are results of the caller. Returns the seconds until the next one."""
        survey, problem = self._surveys.get(RETRY_SECONDS)
        if problem:
            more = (*more, Result(NO_ENGINE, source_host=self._host, problem=problem))
        of_agent = Result(AGENT_ERROR, source_host=self._host)
        more = (
            *more,
            *(of_agent._replace(source_id=part, problem=why) for part, why in read_errors().items()),
            *(
                Result(
                    POOL_FULL,
                    network=name,
                    source_host=self._host,
                    source_id=name,
                    problem=f"all {size} addresses are in use",
                )
                for name, used, size in survey.host.pools
                if used >= size
            ),
        )
        probing = time.monotonic()
        in_turn = self._neighbours.in_turn
        results = self._rounds.run(survey, others, more, in_turn.name if in_turn else "")
        failing = {result.target_host for result in results if result.state in (SUSPECT, FAILED)}
        self._neighbours.advance(survey.listing, others, failing)
        self.suspects = [result for result in results if result.state == SUSPECT]
        now = time.monotonic()
        fullest = max((pool.used / pool.size for pool in survey.host.pools), default=0.0)
        self._output.end_round(results, len(survey.containers), time.time(), now - self._started, fullest)
        # Failures of a young container don't count yet, so one in a restart loop must not hurry the rounds.
        young = {e.id for listing in (survey.listing, *others.values()) for e in listing.endpoints if e.young}
        if any(young.isdisjoint((result.source_id, result.target_id)) for result in self.suspects):
            # To wait for an engine that hangs takes longer than the grace.
            return RETRY_SECONDS if problem else max(probing + GRACE_SECONDS - now, 0)
        return max(self._started + INTERVAL_SECONDS - now, RETRY_SECONDS)
