"""Tells the faults that last from those that pass, by checking again."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from overweave.core.findings import Severity
from overweave.core.protocols import Clock
from overweave.core.waiting import holds_within
from overweave.fleet.fault import FAULT_GRACE_SECONDS, Fault, fold_fault_effects
from overweave.fleet.layers import NO_RELAYS, Relays

RECHECK_INTERVAL_SECONDS = 0.3
CHANGING_ERROR_SECONDS = 20.0
"""For how long a host may go from one error to the next, as it does while its engine starts."""
CONTAINER_CHECKS = ("containers.", "endpoints.", "proxy.", "rows.", "socket.", "vxlan.")
"""Checks whose errors come and go with containers. A busy, healthy host may have another one in each pass."""


def keep_persistent_faults(
    faults: Sequence[Fault], recheck: Callable[[], Sequence[Fault]], clock: Clock, relays: Relays = NO_RELAYS
) -> tuple[Fault, ...]:
    """Call ``recheck`` repeatedly, and return the faults that last for their grace period (`Fault.moment`).

    A fault that first shows during such a period gets one of its own in two cases: the error of a host has
    hidden it, or it stands beside a lasting fault that does not explain it. ``relays`` maps host pairs to the
    host that forwards their tunnel traffic, which tells causes from their effects.
    """
    kept: list[Fault] = []
    while faults:
        # Once something is to be reported, a busy fleet must not prolong the wait with ever new faults.
        period = _GracePeriod(faults, recheck, clock, relays, admits_new_faults=not kept)
        period.wait()
        if period.has_uncovered_faults():
            faults = period.latest
        else:
            kept += period.list_lasting_faults()
            faults = period.list_unexplained_faults()
    return tuple(kept)


class _GracePeriod:
    """Follows the faults of a first pass through further ones. ``latest`` has those of the last pass."""

    def __init__(
        self,
        first: Sequence[Fault],
        recheck: Callable[[], Sequence[Fault]],
        clock: Clock,
        relays: Relays,
        *,
        admits_new_faults: bool,
    ) -> None:
        self.latest = first
        self._first = first
        self._recheck = recheck
        self._clock = clock
        self._relays = relays
        self._admits_new_faults = admits_new_faults
        self._started = clock.monotonic()
        self._always_seen = {fault.key for fault in first if needs_recheck(fault)}
        self._never_healthy = {fault.finding.host for fault in first if _is_host_error(fault)}

    def wait(self) -> None:
        """Check again until each fault of the first pass is gone or has lasted long enough."""
        if self._compute_seconds():
            self._recheck_within(max(fault.moment for fault in self._first))
        if self._list_changing_errors():
            self._recheck_within(CHANGING_ERROR_SECONDS)

    def _recheck_within(self, seconds: float) -> None:
        holds_within(seconds, self._run_pass, self._clock, interval=RECHECK_INTERVAL_SECONDS)

    def _run_pass(self) -> bool:
        """Check again, forget the faults that are gone, and return whether the period is over."""
        known = {fault.key for fault in self.latest}
        self.latest = [fault for fault in self._recheck() if self._admits_new_faults or fault.key in known]
        self._always_seen &= {fault.key for fault in self.latest}
        self._never_healthy &= {fault.finding.host for fault in self.latest if _is_host_error(fault)}
        return self._compute_seconds() <= self._clock.monotonic() - self._started

    def _compute_seconds(self) -> float:
        """Return how long the remaining faults must last. Only causes count, and not their effects."""
        if self._list_changing_errors():
            return CHANGING_ERROR_SECONDS
        causes = fold_fault_effects(self._list_always_seen(), self._relays)
        return max((fault.moment for fault in causes), default=0)

    def _list_always_seen(self) -> list[Fault]:
        return [fault for fault in self.latest if fault.key in self._always_seen]

    def _list_changing_errors(self) -> list[Fault]:
        """Return the last errors of the hosts that had some error in every pass, as an engine in a crash loop
        has. Return none if an error has lasted, which explains them."""
        if any(fault.finding.severity is Severity.ERROR for fault in self._list_always_seen()):
            return []
        errors = filter(_is_host_error, self.latest)
        return [fault for fault in errors if fault.finding.host in self._never_healthy]

    def _has_new_faults(self) -> bool:
        return any(needs_recheck(fault) and fault.key not in self._always_seen for fault in self.latest)

    def has_uncovered_faults(self) -> bool:
        """Return whether all errors of hosts have gone, and other faults show instead. A swarm without a
        leader, for example, lists no containers to compare FDB entries with."""
        has_recovered = any(map(_is_host_error, self._first)) and not any(map(_is_host_error, self.latest))
        return has_recovered and self._has_new_faults()

    def list_lasting_faults(self) -> list[Fault]:
        """Return the faults to report. Changing errors get no repair steps, since none was seen to last."""
        return [
            *(replace(fault, remedies=()) for fault in self._list_changing_errors()),
            *(fault for fault in self.latest if fault.key in self._always_seen or not needs_recheck(fault)),
        ]

    def list_unexplained_faults(self) -> list[Fault]:
        """Return the new faults that stand beside lasting ones, and are not their effects."""
        lasting = self.list_lasting_faults()
        if not self._has_new_faults() or not any(map(needs_recheck, lasting)):
            return []
        causes = {fault.key for fault in fold_fault_effects(self.latest, self._relays)}
        unexplained = causes - {fault.key for fault in lasting}
        return [fault for fault in self.latest if fault.key in unexplained]


def needs_recheck(fault: Fault) -> bool:
    """Return whether a fault must be seen again before it is reported: true for errors, and for faults with
    repair steps or a long grace period. Other faults are not transient."""
    return (
        bool(fault.remedies) or fault.moment > FAULT_GRACE_SECONDS or fault.finding.severity is Severity.ERROR
    )


def _is_host_error(fault: Fault) -> bool:
    """Return whether a fault is an error about a host or the fleet, as opposed to single containers."""
    return fault.finding.severity is Severity.ERROR and not fault.finding.check.startswith(CONTAINER_CHECKS)
