"""Are the rules there that `--open-firewall` has added?"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.core.findings import Severity, error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.layers import DROP_RULE_CHECKS
from overweave.network.firewall.plans import find_firewall_gaps
from overweave.remote.facts.live import Live

REPAIR_RULES_HINT = "`overweave repair` writes Overweave's rules there"


def add_firewall_repairs(faults: Sequence[Fault], live: Live) -> Iterator[Fault]:
    """Yield the faults, adding a step that opens the firewall to each fault about a rule that drops needed
    packets. Also yield a new fault for each other host that lacks Overweave's firewall rules."""
    missing = find_firewall_gaps(live.facts)
    explained = set()
    for fault in faults:
        finding, gap = fault.finding, missing.get(fault.finding.host)
        if (
            gap
            and not gap.beyond
            and finding.check in DROP_RULE_CHECKS
            and finding.severity is Severity.ERROR
        ):
            explained.add(finding.host)
            yield replace(fault, finding=replace(finding, fix=REPAIR_RULES_HINT), remedies=(gap.step,))
        else:
            yield fault
    for name, gap in missing.items():
        if name not in explained:
            matters = "it drops packets of the overlay" + ("" if gap.drops else " after a reload or a reboot")
            report = error if gap.drops else warning
            finding = report(
                "firewall.open",
                f"firewall: {gap.step.why}",
                matters=matters,
                fix=REPAIR_RULES_HINT,
                host=name,
            )
            yield Fault(finding, (gap.step,), moment=0)
