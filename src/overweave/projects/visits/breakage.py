"""Decides whether a release has broken a site, or only starts slowly."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from overweave.agent.model.visits import BEFORE_SWITCH, Site, StandbyVerdict, Visit
from overweave.core.errors import Interrupted
from overweave.core.parallel import start_in_background
from overweave.core.printable import to_safe_line

from .advice import Trouble
from .memory import list_passing
from .rounds import SiteCheck

STEADY_STATUS, STEADY_SECONDS = 500, 10.0
"""Only an application that has started gives this answer. Any other failure may be that of a slow start."""
ROUTE_SECONDS = 2.0
"""For a proxy that reads labels to learn of a new container."""
STEADY_HINT = (
    "correct the release. If it is meant so, accept the finding `{check}` under `check:` in the inventory"
)
LATE_HINT = f"if it only starts slowly, raise --timeout; else {STEADY_HINT}"


@dataclass(frozen=True)
class Breakage:
    """The ``trouble`` for which a release fails, and the next step."""

    trouble: Trouble
    hint: str


@dataclass(frozen=True)
class ReleaseVisits:
    """Compares the sites of some ``projects`` with the ``check``'s earlier visits, and waits for its seconds.
    ``is_starting`` asks the hosts whether some container of the release may still be starting."""

    check: SiteCheck
    projects: Collection[str]
    is_starting: Callable[[], bool]

    def find_breakage(self, between: Callable[[], None]) -> Breakage | None:
        """Visit until all sites are as good as they were, or one is known not to be. ``between`` runs before
        each repetition, and after the last."""
        check, clock = self.check, self.check.session.clock
        began = looked = clock.monotonic()
        since: dict[Site, float] = {}
        check.visit_all()
        while worse := self._list_worse():
            steady = [trouble for trouble in worse if trouble.visit.answer.status == STEADY_STATUS]
            steady = [] if steady and self.is_starting() else steady
            since = {trouble.visit.site: since.get(trouble.visit.site, looked) for trouble in steady}
            now = clock.monotonic()
            lasting = [trouble for trouble in steady if now - since[trouble.visit.site] >= STEADY_SECONDS]
            if final := [*lasting, *(trouble for trouble in worse if not trouble.ailment.may_heal)]:
                return Breakage(final[0], STEADY_HINT.format(check=final[0].ailment.check))
            if now - began >= check.seconds:
                return Breakage(worse[0], LATE_HINT.format(check=worse[0].ailment.check))
            host, visit, _ = (steady or worse)[0]
            check.pause_for(host, visit, STEADY_SECONDS if steady else check.seconds, now - began)
            between()
            looked = clock.monotonic()
            check.visit_again([(trouble.host, trouble.visit) for trouble in worse])
        if looked != began:
            between()
        return None

    def _list_worse(self) -> list[Trouble]:
        """Return the errors that going back would cure."""
        passing = list_passing(self.check.before or {}, time.time())

        def is_worse(host: str, visit: Visit) -> bool:
            earlier = self.check.find_earlier(visit, host) or self.check.find_earlier(visit)
            return any(other in passing or (other.is_answered and not visit.is_answered) for other in earlier)

        errors = self.check.list_errors()
        return [t for t in errors if t.visit.project in self.projects and is_worse(t.host, t.visit)]

    def compare_with_present(self) -> ReleaseVisits | None:
        """Return the comparison with those sites that answered before, and still do; None if none does."""
        before = list_passing(self.check.before or {}, time.time())
        sites: Sequence[Site] = [visit.site for visit in before if visit.project in self.projects]
        present = replace(self.check, order=self.check.order | {"only": [*map(list, sites)]})
        present.visit_all()
        failing = [trouble.visit.site for trouble in present.list_errors()]
        if not (sites := [site for site in sites if not any(map(site.is_same, failing))]):
            return None
        order = present.order | {"only": [*map(list, sites)]}
        return replace(self, check=replace(present, order=order, before=present.visits))


@dataclass
class StandbyJudge:
    """Answers a host that switches to a release's first containers. The visits run beside it, so that it can
    go on watching them. The old ones have ``drain`` seconds.

    A site that fails just before the switch does not count: a migration may have broken the old version.
    """

    visits: ReleaseVisits
    drain: float
    _present: ReleaseVisits | None = None
    _result: Callable[[], Breakage | None] | None = None
    _has_ended: threading.Event = field(default_factory=threading.Event)

    def answer(self, question: str) -> StandbyVerdict:
        if question == BEFORE_SWITCH:
            self._present = self.visits.compare_with_present()
            return StandbyVerdict(is_pending=bool(self._present))
        self._result = self._result or start_in_background(self._find_breakage)
        if not self._has_ended.is_set():
            return StandbyVerdict(is_pending=True)
        if not (found := self._result()):
            return StandbyVerdict(is_pending=False)
        return StandbyVerdict(False, to_safe_line(found.trouble.ailment.line, 600), found.hint)

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        """End the visits, if the host has not waited for them."""
        self._has_ended.set()

    def _find_breakage(self) -> Breakage | None:
        assert self._present
        try:
            self._present.check.session.clock.pause(min(ROUTE_SECONDS, self.drain / 2))
            self._require_host()
            return self._present.find_breakage(self._require_host)
        finally:
            self._has_ended.set()

    def _require_host(self) -> None:
        if self._has_ended.is_set():
            raise Interrupted("the host no longer waits")
