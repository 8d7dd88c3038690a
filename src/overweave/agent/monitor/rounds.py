"""The monitor's rounds and their pace. `fab watch` runs them, too, on a host without a monitor."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from overweave.agent.check.grace import GRACE_SECONDS
from overweave.agent.check.rounds import RoundRunner
from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.records import (
    AGENT_ERROR,
    FAILED,
    MAX_TEXT_LENGTH,
    NO_ENGINE,
    NO_PEER,
    POOL_FULL,
    SUSPECT,
    VISITS,
    Host,
    Result,
)
from overweave.agent.routed.errors import read_errors

from .call_watch import CallWatch
from .engine_watch import EngineWatch
from .output import VerdictPublisher
from .peers import PeerRotation
from .project_watch import ProjectWatch, describe_ailment
from .sites import list_site_figures
from .state import HostFigures
from .surveys import SurveyCache

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

INTERVAL_SECONDS = 9
"""From the start of a round to the next one. To confirm a failure takes up to 9 s more, so it is red within
20 s. A shorter interval costs processor time: a round with 50 containers takes about 0.1 s."""
RETRY_SECONDS = 1
"""The greatest age of the listings that confirm a failure, and the pause after a round that took long."""


class RoundScheduler:
    """Runs the monitor's rounds and sets their pace. ``suspects`` are the failures of the last round that are
    not yet confirmed."""

    def __init__(
        self, settings: ProbeSettings, surveys: SurveyCache, projects: ProjectWatch, output: VerdictPublisher
    ) -> None:
        self.suspects: list[Result] = []
        self._host, self._surveys, self._output = settings.host, surveys, output
        self._rounds, self._neighbours = (
            RoundRunner(settings, in_turns=True),
            PeerRotation(settings.other_hosts),
        )
        self._calls, self._projects, self._settings = CallWatch(), projects, settings
        self._started, self._engine = 0.0, EngineWatch()
        self._asked: list[Host] = []

    def apply_settings(self, settings: ProbeSettings) -> None:
        """Use new settings from the next round on."""
        self._rounds.apply_settings(settings)
        self._neighbours = PeerRotation(settings.other_hosts)
        self._settings = settings

    def begin(self) -> tuple[list[Host], int]:
        """Start a round of probes. Return the hosts whose container lists the caller must fetch, and how many
        seconds old those lists may be."""
        self._started = time.monotonic()
        witnesses = (host for host in self._settings.other_hosts if host.name in self._projects.witnesses)
        self._asked = [*dict.fromkeys((*self._neighbours.now, *witnesses))]
        return self._asked, RETRY_SECONDS if self.suspects else INTERVAL_SECONDS + 1

    def finish_round(self, others: Mapping[str, Listing], more: Sequence[Result] = ()) -> float:
        """Send the round's probes, update the monitor's state, and return the seconds until the next round.

        ``others`` has the other hosts' container lists. ``more`` are extra results to report.
        """
        survey, problem = self._surveys.get(RETRY_SECONDS)
        lack = self._engine.find_lack()
        if outage := (f"{lack.problem}: {lack.fix}"[:MAX_TEXT_LENGTH] if lack else problem):
            more = (*more, Result(NO_ENGINE, source_host=self._host, problem=outage))
        other_hosts = [host.name for host in self._settings.other_hosts]
        # A host that refuses a connection is up, and only its monitor is not.
        alive = {r.target_host for r in more if r.check == NO_PEER and r.problem.endswith("refused")}
        silent = [host.name for host in self._asked if host.name not in others and host.name not in alive]
        ailments = (
            [] if problem else self._projects.judge_projects(others, (self._host, *other_hosts), silent)
        )
        warnings = [describe_ailment(found, self._host) for found in ailments if not found.is_error]
        agent_error = Result(AGENT_ERROR, source_host=self._host)
        more = (
            *more,
            *self._calls.find_stuck_clients(survey, others, other_hosts),
            *(describe_ailment(found, self._host) for found in ailments if found.is_error),
            *(agent_error._replace(source_id=part, problem=reason) for part, reason in read_errors().items()),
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
        probe_start = time.monotonic()
        in_turn = self._neighbours.rotating_host
        results = self._rounds.run(survey, others, more, in_turn.name if in_turn else "")
        if is_waiting := self._projects.is_waiting_for_visits and not problem:
            results.append(Result(VISITS, SUSPECT, source_host=self._host, problem="a visit is under way"))
        failing = {result.target_host for result in results if result.state in (SUSPECT, FAILED)}
        self._neighbours.advance(survey.listing, others, failing)
        self.suspects = [result for result in results if result.state == SUSPECT]
        now = time.monotonic()
        fullest = max((pool.used / pool.size for pool in survey.host.pools), default=0.0)
        failed_urls = {r.target for r in results if r.kind == VISITS and r.state == FAILED}
        figures = HostFigures(
            fullest,
            self._projects.disk_use,
            sum(found.endpoints[0].container.startswith(ANCHOR_PREFIX) for found in survey.containers),
            tuple(w for w in warnings if not any(rule.covers_result(w) for rule in self._settings.accepts)),
            tuple(list_site_figures(() if problem else self._projects.visits, self._host, failed_urls)),
        )
        self._output.end_round(
            results, len(survey.containers), time.time(), now - self._started, figures, is_waiting=is_waiting
        )
        # Failures of a young container don't count yet, so one in a restart loop must not hurry the rounds.
        young = {e.id for listing in (survey.listing, *others.values()) for e in listing.endpoints if e.young}
        if any(young.isdisjoint((result.source_id, result.target_id)) for result in self.suspects):
            # To wait for an engine that hangs takes longer than the grace.
            return RETRY_SECONDS if problem else max(probe_start + GRACE_SECONDS - now, 0)
        return max(self._started + INTERVAL_SECONDS - now, RETRY_SECONDS)
