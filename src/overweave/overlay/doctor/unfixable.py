"""The errors that a repair would leave. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.findings import Severity
from overweave.remote.steps import InstallTunnel, Plan, UnlockSwarm

from .fault import Checkup, Fault
from .plan import returning, steps_for_lost_hosts


def unfixable(checkup: Checkup, plan: Plan, gone: Collection[str] = ()) -> list[Fault]:
    """``gone``: addresses of hosts that won't come back.

    A host without its node or its tunnel causes errors that have no remedy of their own. So a plan that
    restores one counts as their repair, unless an engine is down.
    """
    errors = [fault for fault in checkup.faults if fault.finding.severity is Severity.ERROR]
    if returning(plan) or any(isinstance(step, InstallTunnel | UnlockSwarm) for step in plan.steps):
        return [fault for fault in errors if fault.finding.check == "engines.running" and not fault.remedies]
    return [fault for fault in errors if not fault.remedies or steps_for_lost_hosts([fault]).keys() - {*gone}]
