"""One thing that is wrong: a finding like preflight's, and the steps that fix it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.remote.steps import Step

from . import layers

FAULT_GRACE_SECONDS = 2.0
"""For how many seconds most things may look wrong before they are reported: a container starts or stops in
less."""


@frozen
class Fault:
    """A finding of `overweave doctor`, with the steps that repair it.

    - ``remedies``: the repair steps; empty if a fix needs more knowledge than the checks have.
    - ``moment``: the grace period in seconds, for which the state may look wrong without being wrong.
    - ``subject``: what is broken. Give it if the finding's text can change while the fault lasts. Otherwise
      that text identifies the fault.
    """

    finding: Finding
    remedies: tuple[Step, ...] = ()
    moment: float = FAULT_GRACE_SECONDS
    subject: str = ""

    @property
    def key(self) -> tuple[str, ...]:
        """The value that identifies the fault from one pass to the next."""
        finding = self.finding
        return (finding.check, finding.host, finding.peer, self.subject or finding.seen)


def fold_fault_effects(
    faults: Iterable[Fault], relays: layers.Relays = layers.NO_RELAYS
) -> tuple[Fault, ...]:
    """Return only the root-cause faults, each with the faults that it causes attached, without their repair
    steps."""
    faults = tuple(faults)
    by_finding = group_by_key((fault.finding, fault) for fault in reversed(faults))
    return tuple(
        replace(by_finding[finding].pop(), finding=finding)
        for finding in layers.fold_effects((fault.finding for fault in faults), relays)
    )


@frozen
class Checkup:
    """The result of `overweave doctor`.

    - ``hosts``: the hosts that were examined.
    - ``faults``: the faults found on them, the most severe first.
    - ``seconds``: how long the examination took.
    """

    hosts: tuple[str, ...]
    faults: tuple[Fault, ...]
    seconds: float

    @property
    def healthy(self) -> bool:
        """Whether there is no error. Warnings and notes don't count."""
        return all(fault.finding.severity is not Severity.ERROR for fault in self.faults)
