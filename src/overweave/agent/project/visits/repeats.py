"""Repeats a visit until it is clear whether the site fails.

One request tells neither a blip from a fault, nor a bad replica from a good one. Repetitions from other
addresses reach all replicas behind a sticky proxy, and use up no visitor's share of a limit on requests.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.visits import HUNG_UP, REFUSED, TLS_FAILURE, UNREACHABLE, Visit

from .request import VISIT_SECONDS, make_visit

if TYPE_CHECKING:
    from collections.abc import Callable

PAUSE_SECONDS, LONGEST_PAUSE_SECONDS = 1, 4
"""Between requests after a failure. The pause doubles while a limit on their rate may be the cause."""
MIN_FAILURES, MIN_FAILING_SECONDS = 3, 5
"""What tells a fault from a blip."""
MIN_PASSES = 8
"""So many good answers in a row end a doubt or a fault. Every second request fails if a replica is bad."""
SAMPLES_PER_REPLICA, MAX_SAMPLES = 6, 128
"""If a proxy chooses by chance, so many miss a replica once in 400 times."""
SAMPLE_SECONDS = 4
"""No further sample begins after so long."""


class Standing(NamedTuple):
    """The answer that counts for a visit. ``is_from_change``: it has begun to fail during a change."""

    visit: Visit
    is_from_change: bool = False


class VisitRepeater(NamedTuple):
    """``is_locked`` says whether a change is running."""

    is_locked: Callable[[], bool] = lambda: False
    make: Callable[[Visit], Visit] = make_visit
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep

    def take_turn(self, visit: Visit, before: Standing | None) -> Standing:
        """Return how a visit stands now. While that stays as it was, a turn is one request."""
        started, made = (
            self.clock(),
            self.make(visit._replace(answer=(before.visit if before else visit).answer)),
        )
        if made.is_misdirected:
            return Standing(made, self.is_locked())
        if not (visit.is_listed or visit.has_answered):
            return Standing(made)
        if before and not before.visit.is_passed:
            return self._confirm_recovery(made, before)
        return Standing(made) if made.is_passed else self._confirm_failure(made, started)

    def repeat_elsewhere(self, made: Visit, caller: str = "") -> Visit:
        """Repeat a visit from another address, by default a new one. If the server treats that otherwise than
        it does the host, this and later repetitions go to the host's port."""
        if made.namespace:
            other = self.make(made._replace(caller=caller or choose_caller()))
            if _is_treated_as_usual(other):
                return other
        return self.make(made._replace(namespace="", caller=""))

    def sample_replicas(self, made: Visit, replicas: int) -> Visit:
        """Return a visit that has passed with a bad answer if some of its repetitions keep failing."""
        count = min(SAMPLES_PER_REPLICA * replicas, MAX_SAMPLES)
        made, failures = self._find_failure(made, count), 1
        started = self.clock()
        while not (made.is_passed or _is_lasting(failures, self.clock() - started)):
            if made.may_be_limited:
                return self._confirm_failure(made, started).visit
            self.sleep(PAUSE_SECONDS)
            made, failures = self._find_failure(made, count), failures + 1
        return made

    def _find_failure(self, made: Visit, count: int) -> Visit:
        """Return the first of so many samples that fails, or else the last. A caller that has just failed
        begins, since a sticky proxy leads it to the same replica."""
        deadline = self.clock() + SAMPLE_SECONDS
        for _ in range(count):
            made = self.repeat_elsewhere(made, "" if made.is_passed else made.caller)
            if not made.is_passed or self.clock() > deadline:
                break
        return made

    def _confirm_recovery(self, made: Visit, before: Standing) -> Standing:
        for _ in range(MIN_PASSES - 1):
            if not made.is_passed:
                break
            self.sleep(PAUSE_SECONDS)
            made = self.repeat_elsewhere(made)
        return Standing(made) if made.is_passed else before._replace(visit=made)

    def _confirm_failure(self, made: Visit, started: float) -> Standing:
        failures, passes, pause, spares_limit = 1, 0, PAUSE_SECONDS, made.may_be_limited
        while passes < MIN_PASSES:
            self.sleep(pause)
            is_in_change = self.is_locked()
            made = self.repeat_elsewhere(made) if spares_limit else self.make(made)
            if made.is_passed:
                passes += 1
                continue
            failures, passes = failures + 1, 0
            if made.may_be_limited and pause < LONGEST_PAUSE_SECONDS:
                pause, spares_limit = 2 * pause, True
            elif _is_lasting(failures, self.clock() - started):
                return Standing(made, is_in_change)
        return Standing(made)


def _is_lasting(failures: int, seconds: float) -> bool:
    """Return whether so many failures in so long are a fault. A site that hangs need not fail as often."""
    return seconds >= (MIN_FAILING_SECONDS if failures >= MIN_FAILURES else 2 * VISIT_SECONDS)


def choose_caller() -> str:
    """Return a loopback address outside 127.0.0.0/16, which some servers trust. nginx's `ip_hash` ignores the
    last number."""
    return "127.{}.{}.{}".format(*(1 + byte % 254 for byte in os.urandom(3)))


def _is_treated_as_usual(other: Visit) -> bool:
    """Return whether the answer to another address says something about the site, and not about whom the
    server admits."""
    if not (status := other.answer.status):
        return not other.answer.problem.startswith((REFUSED, UNREACHABLE, HUNG_UP, TLS_FAILURE))
    return status >= 500 or (status != 403 and other.has_expected_status and not other.is_unrouted)
