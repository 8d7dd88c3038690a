"""Hosts that lack one of the fleet's networks, or its anchor. `deploy/network_repair.py` has the steps."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.network_gaps import GapKind, NetworkGap, find_network_gaps
from overweave.fleet.places import Places
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live

from .engines import DEPLOY_HINT

CUT_OFF_IMPACT = "its containers don't reach those on other hosts"
MISSING_IMPACT = "containers can't start on it, or Compose creates a local bridge in its place"
REPAIR_HINT = "`overweave repair` brings it back"
MOVE_HINT = "`overweave {}` moves its containers to the fleet's network"
DETAILS_BY_KIND = {
    GapKind.MISSING: ("network.missing", MISSING_IMPACT, REPAIR_HINT),
    GapKind.LOST: ("network.missing", MISSING_IMPACT, DEPLOY_HINT),
    GapKind.LOCAL: ("network.local", CUT_OFF_IMPACT, MOVE_HINT.format("apply-networks --replace")),
    GapKind.REPLACED: (
        "network.outdated",
        CUT_OFF_IMPACT,
        MOVE_HINT.format("deploy-overlay --replace-network"),
    ),
    GapKind.REMOVED: (
        "network.outdated",
        CUT_OFF_IMPACT,
        "remove its containers there, then run `overweave deploy-overlay`",
    ),
    GapKind.UNANCHORED: (
        "network.anchor",
        "`docker compose down` or a prune would remove the network",
        REPAIR_HINT,
    ),
}
"""The name, the impact and the fix of each finding."""


def check_fleet_networks(live: Live, places: Places) -> Iterator[Fault]:
    """Report hosts on which a network is missing, outdated or a local bridge, or has no anchor."""
    # An engine that is down lists no networks.
    gaps = (gap for gap in find_network_gaps(live.facts) if live.facts.hosts[gap.host].running)
    return (Fault(report_gap(live.facts, gap)) for gap in gaps)


def report_gap(facts: FleetFacts, gap: NetworkGap) -> Finding:
    check, matters, fix = DETAILS_BY_KIND[gap.kind]
    if gap.network == facts.fleet.network.name:
        check = backend_of(facts.fleet).traits.main_network_check or check
        if gap.kind is GapKind.LOCAL:
            fix = f"`docker network rm {gap.network}` there, then `overweave repair`"
    make_finding = warning if gap.kind is GapKind.UNANCHORED else error
    return make_finding(check, gap.message, matters=matters, fix=fix, host=gap.host)
