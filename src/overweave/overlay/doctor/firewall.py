"""Are the rules there that `--open-firewall` has added?"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.core.findings import Severity, error, warning
from overweave.overlay.firewall.plans import gaps
from overweave.overlay.layers import OF_RULES
from overweave.remote.facts.live import Live

from .fault import Fault

FIX = "`fab repair` writes Overweave's rules there"


def with_missing_rules(faults: Sequence[Fault], live: Live) -> Iterator[Fault]:
    """A rule that drops needed packets gets our own as its remedy. Other missing rules are one more fault."""
    missing = gaps(live.facts)
    explained = set()
    for fault in faults:
        finding, gap = fault.finding, missing.get(fault.finding.host)
        if gap and not gap.beyond and finding.check in OF_RULES and finding.severity is Severity.ERROR:
            explained.add(finding.host)
            yield replace(fault, finding=replace(finding, fix=FIX), remedies=(gap.step,))
        else:
            yield fault
    for name, gap in missing.items():
        if name not in explained:
            matters = "it drops packets of the overlay" + ("" if gap.drops else " after a reload or a reboot")
            report = error if gap.drops else warning
            finding = report(
                "firewall.open", f"firewall: {gap.step.why}", matters=matters, fix=FIX, host=name
            )
            yield Fault(finding, (gap.step,), moment=0)
