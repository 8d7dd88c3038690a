"""Does each host keep the hosts that were removed as dead out of the gossip?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.network.planning.fence import list_fence_repairs
from overweave.remote.facts.live import Live

RETURN_IMPACT = "a lost host that returns gets its names back, and clients reach its old containers"


def check_fences(live: Live, places: Places) -> Iterator[Fault]:
    """Report an error where the kernel lets a lost host in, and a warning where the fence may not last."""
    for step in list_fence_repairs(live.facts):
        holds = live.facts.hosts[step.host].fence.dropped.issuperset(step.addresses)
        finding = (warning if holds else error)(
            "swarm.fence",
            step.why,
            matters=f"it may not last, and then {RETURN_IMPACT}" if holds else RETURN_IMPACT,
            fix="`overweave repair` writes the fence again",
            host=step.host,
        )
        yield Fault(finding, (step,))
