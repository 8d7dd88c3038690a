"""Decides whether a release has broken a site, or only starts slowly."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from overweave.agent.model.visits import (
    BEFORE_SWITCH,
    DECLINING_STATUS,
    STEADY_STATUS,
    Site,
    StandbyVerdict,
    Visit,
)
from overweave.agent.project.containers.port_settings import PortMove
from overweave.core.errors import Interrupted
from overweave.core.parallel import start_in_background
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items

from .advice import Trouble
from .memory import list_passing
from .rounds import SiteCheck

STEADY_SECONDS = 10.0
"""A failure that no slow start explains ends a release after so long."""
MEANT_SECONDS = 180.0
"""After so long, the 503 of a release whose servers are all up counts as a maintenance page, which must
stay."""
CLOSED_STATUS = 502
"""That of a proxy which calls a closed port."""
ROUTE_SECONDS = 2.0
"""For a proxy that reads labels to learn of a new container."""
STEADY_HINT = (
    "correct the release. If it is meant so, accept the finding `{check}` under `check:` in the inventory"
)
LATE_HINT = f"if it only starts slowly, raise --timeout; else {STEADY_HINT}"


@dataclass(frozen=True)
class Breakage:
    """The ``trouble`` for which a release fails, the line that says so, and the next step. A steady one has
    lasted for some ``seconds``."""

    trouble: Trouble
    headline: str
    hint: str
    seconds: float = 0


class Servers(NamedTuple):
    """Whether some server of a release ``is_starting``, and the ``moves`` of each project's ports. It
    ``has_failing_neighbour`` if a container of another project has stopped since it began."""

    is_starting: bool = False
    moves: Sequence[tuple[str, PortMove]] = ()
    has_failing_neighbour: bool = False


@dataclass(frozen=True)
class ReleaseVisits:
    """Compares the sites of some ``projects`` with the ``check``'s earlier visits, and waits for its seconds.
    ``survey_servers`` asks the hosts."""

    check: SiteCheck
    projects: Collection[str]
    survey_servers: Callable[[], Servers]

    def find_breakage(self, between: Callable[[], None]) -> Breakage | None:
        """Visit until all sites are as good as they were, or one is known not to be. ``between`` runs before
        each repetition, and after the last."""
        check, clock = self.check, self.check.session.clock
        began = looked = clock.monotonic()
        since: dict[Site, float] = {}
        check.visit_all()
        while worse := self._list_worse():
            servers = self.survey_servers()
            now = clock.monotonic()
            if not (worse := [t for t in worse if self._may_be_ours(t.visit, servers, now - began)]):
                break
            steady = [trouble for trouble in worse if self._is_beyond_start(trouble.visit, servers)]
            since = {trouble.visit.site: since.get(trouble.visit.site, looked) for trouble in steady}
            lasting = [trouble for trouble in steady if now - since[trouble.visit.site] >= STEADY_SECONDS]
            if final := [*lasting, *(trouble for trouble in worse if not trouble.ailment.may_heal)]:
                seconds = now - since.get(final[0].visit.site, now)
                return replace(self._describe(final[0], servers, STEADY_HINT), seconds=seconds)
            if now - began >= check.seconds:
                return self._describe(worse[0], servers, LATE_HINT)
            host, visit, _ = (steady or worse)[0]
            seconds = STEADY_SECONDS if steady else check.seconds
            check.pause_for(host, visit, seconds, now - began, _describe_moves(servers))
            between()
            looked = clock.monotonic()
            check.visit_again([(trouble.host, trouble.visit) for trouble in worse])
        if looked != began:
            between()
        return None

    def _may_be_ours(self, visit: Visit, servers: Servers, waited: float) -> bool:
        """Return whether a failed visit can still be a reason for an undo. The verdict reports the others."""
        started = self.check.started
        if servers.has_failing_neighbour and all(visit.project != project for project, _ in started):
            return False
        is_from_release = not visit.proxy or (visit.project, visit.service) in started
        is_up = is_from_release and not (servers.is_starting or servers.moves)
        may_be_meant = is_up and visit.answer.status == DECLINING_STATUS and not visit.is_listed
        return not may_be_meant or waited < min(MEANT_SECONDS, self.check.seconds)

    def _is_beyond_start(self, visit: Visit, servers: Servers) -> bool:
        """Return whether a visit fails in a way that no slow start explains."""
        if servers.is_starting:
            return False
        entrance = visit.project, visit.service
        told = [(project, move) for project, move in servers.moves if move.setting]
        if not (visit.answer.status or visit.proxy):
            return any((*entrance, visit.inner_port) == (project, *move[:2]) for project, move in told)
        if visit.answer.status == CLOSED_STATUS:
            # A proxy that the release has started may have followed it. With routes, the visit names none.
            return bool(told and (visit.proxy or entrance not in self.check.started))
        return visit.answer.status == STEADY_STATUS

    def _describe(self, trouble: Trouble, servers: Servers, hint: str) -> Breakage:
        """Return a breakage that names what was released first. The port may be that of an innocent proxy."""
        ailment, released = trouble.ailment, sorted({name for _, name in self.check.started})
        problem = f"project {ailment.project} {ailment.problem}" if ailment.service else ailment.problem
        line = f"the release of {join_first_items(released, 5)} fails, because {problem}"
        return Breakage(
            trouble, to_safe_line(line + _describe_moves(servers), 800), hint.format(check=ailment.check)
        )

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


def _describe_moves(servers: Servers) -> str:
    return "".join(sorted({f"; {move.describe()}" for _, move in servers.moves}))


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
        return StandbyVerdict(False, found.headline, found.hint)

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
