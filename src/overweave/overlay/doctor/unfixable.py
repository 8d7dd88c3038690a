"""The errors that a repair would leave. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.findings import Severity
from overweave.remote.steps import Plan

from .fault import Checkup, Fault
from .plan import returning, steps_for_lost_hosts


def unfixable(checkup: Checkup, plan: Plan, gone: Collection[str] = ()) -> list[Fault]:
    """``gone``: addresses of hosts that won't come back.

    A host that has lost its node causes errors that have no remedy of their own. So a plan that brings it
    back into the swarm counts as their repair, unless an engine is down.
    """
    errors = [fault for fault in checkup.faults if fault.finding.severity is Severity.ERROR]
    if returning(plan):
        return [fault for fault in errors if fault.finding.check == "engines.running" and not fault.remedies]
    return [fault for fault in errors if not fault.remedies or steps_for_lost_hosts([fault]).keys() - {*gone}]
