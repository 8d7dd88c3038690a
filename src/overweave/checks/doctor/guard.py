"""Does each host's guard keep strangers out, and let all members in?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial

from overweave.checks.preflight.exposed import EXPOSURE_IMPACT
from overweave.core.findings import Finding, error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.places import Places
from overweave.network.guard.plans import GuardNeeds
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.guard import UNIT
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names

from .tunnel import GUARD_PARTS

CHECK, FIX = "firewall.guard", "`overweave repair` writes the guard"
PARTS = GUARD_PARTS | {"boot": f"{UNIT}, which writes it at boot"}


def check_guards(live: Live, places: Places) -> Iterator[Fault]:
    """Report an error where a guard drops a member, and a warning where it is missing or may not last."""
    facts, needs, backend = live.facts, GuardNeeds(live.facts), backend_of(live.fleet)
    members = [facts.hosts[name] for name in facts.fleet.names if backend.is_member(facts.hosts[name])]
    name_by_address = {host.advertised: host.name for host in members if host.advertised}
    for host in members:
        if (finding := _judge_guard(host, name_by_address)) and (step := needs.make_step(host.name)):
            yield Fault(finding, (step,), subject="guard")


def _judge_guard(host: HostFacts, name_by_address: Mapping[str, str]) -> Finding | None:
    warn = partial(warning, CHECK, matters=EXPOSURE_IMPACT, fix=FIX, host=host.name)
    if not host.guard.files:
        is_deployed = host.before or host.network_agent
        return warn("it has no guard") if is_deployed and not host.tunnel.closed else None
    unlisted = name_by_address.keys() - host.guard.members.addresses
    if dropped := sorted(name_by_address[address] for address in unlisted - host.guard.senders):
        seen, matters = f"its guard does not admit {abbreviate_names(dropped)}", "it drops their packets"
        return error(CHECK, seen, matters=matters, fix=FIX, host=host.name).about(dropped)
    if unlisted:
        names = abbreviate_names(sorted(name_by_address[address] for address in unlisted))
        return warn(f"its guard admits {names} only as the swarm's node", matters="that may end with a boot")
    lacks = [text for part, text in PARTS.items() if part in host.guard.lacks]
    # The tunnel's own check reports the layers that both parts share.
    return warn(f"its guard lacks {', '.join(lacks)}") if lacks and not host.tunnel.unguarded else None
