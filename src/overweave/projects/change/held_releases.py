"""Judges a release while its callers still wait, and ends a run's holds."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from overweave.agent.model import host_health
from overweave.agent.model.holds import BROKEN, CRASHED
from overweave.agent.model.visits import STEADY_STATUS, Visit
from overweave.agent.project.visits.requests import read_logs
from overweave.core.errors import OverweaveError
from overweave.fleet.session import Session
from overweave.fleet.step_context import build_step_context
from overweave.projects.addresses.holding import COMING, Holding
from overweave.projects.addresses.holds import Hold, get_ledgers
from overweave.projects.survey.remote import RemoteProject, forget_programs
from overweave.projects.visits.advice import READ_LINES, format_logs
from overweave.projects.visits.breakage import STEADY_HINT, STEADY_SECONDS, ReleaseVisits


def _list_holdings(session: Session, projects: Collection[str]) -> list[Holding]:
    ledgers = get_ledgers(session.cancel)
    names = (name for name in projects if name in ledgers and ledgers[name].is_open)
    return [Holding(build_step_context(session), RemoteProject(name)) for name in names]


@contextlib.contextmanager
def limit_holds(session: Session, projects: Iterable[str]) -> Iterator[None]:
    """End some projects' holds with a block, however that ends."""
    try:
        yield
    finally:
        if holdings := _list_holdings(session, [*projects]):
            with session.cancel.lifted() as was_cancelled:
                if was_cancelled:
                    forget_programs(session)
                for holding in holdings:
                    holding.end_all()


def await_held_services(session: Session, projects: Iterable[str], seconds: float) -> None:
    """Keep the callers of some projects waiting for the services that are likely to answer soon."""
    for holding in _list_holdings(session, [*projects]):
        holding.await_holds(COMING, seconds)


def disregard_services(session: Session, project: str, services: Collection[str]) -> None:
    """Let an undo go on without waiting for the holds of some services."""
    for holding in _list_holdings(session, [project]):
        holding.disregard_services(services)


def require_held_services(visits: ReleaseVisits, watch_containers: Callable[[], None]) -> None:
    """Wait until the held services of a release answer, and end their holds, which visits could not pass.
    Raises the failure of one that is broken; its callers then wait for the undo, too."""
    session = visits.check.session
    rules = (rule._replace(hosts=(), containers=()) for rule in session.fleet.check.accept)
    is_accepted = any(rule.covers(host_health.UNANSWERED, ()) for rule in rules)
    states = (*COMING, CRASHED, *[BROKEN] * (not is_accepted))
    for holding in _list_holdings(session, visits.projects):
        judge = _HoldJudge(visits, holding.project, watch_containers)
        holding.await_holds(states, visits.check.seconds, judge.examine_holds)
        holding.end_all()


class _HoldJudge:
    def __init__(
        self, visits: ReleaseVisits, project: RemoteProject, watch_containers: Callable[[], None]
    ) -> None:
        self._visits, self._project, self._watch_containers = visits, project, watch_containers
        ledgers = get_ledgers(visits.check.session.cancel).values()
        self._excused = max(ledger.last_start for ledger in ledgers)
        """Until then, some server was yet to start, which might have cured a failure."""
        self._due = 0.0

    def examine_holds(self, holds: Sequence[Hold]) -> None:
        """Raise the failure of a new container that has crashed, or that steadily answers 500."""
        if time.time() < self._due:
            return
        self._watch_containers()
        broken = [hold for hold in holds if hold.look.state == BROKEN]
        if broken and self._visits.survey_servers().is_starting:
            self._excused = time.time()
        for hold in broken:
            if time.time() - max(hold.since, self._excused) >= STEADY_SECONDS:
                raise self._describe_failure(hold)
        self._due = time.time() + 0.5

    def _describe_failure(self, hold: Hold) -> OverweaveError:
        former, key = Visit.decode(hold.server["visit"]), hold.look.container
        logs = self._project.call(
            self._visits.check.session, hold.look_host, read_logs, [key], READ_LINES, {}
        )
        details = "".join(f"\n    {line}" for line in format_logs({hold.service: logs.get(key, "")}))
        return OverweaveError(
            f"the release of {hold.service} fails, because it answers {STEADY_STATUS} at its port "
            f"{former.inner_port}, where it answered {former.answer.status} before{details and ':'}{details}",
            host=hold.look_host,
            hint=STEADY_HINT.format(check=host_health.UNANSWERED),
        )
