"""The gossip: engines that don't answer, and islands."""

from __future__ import annotations

from overweave.core.findings import error
from overweave.overlay.doctor import forwarding
from overweave.overlay.doctor.engines import restart_step
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.live import Live
from overweave.remote.gossip.exchange import PORT
from overweave.remote.gossip.islands import islands, unseen
from overweave.remote.steps import JoinGossip

MATTERS = "containers that start while it is split are dead to each other (moby#35807)"


def whole(live: Live, places: Places) -> list[Fault]:
    """One fault for all islands, or one for engines of the same island that don't see each other."""
    views = live.facts.views
    missing = unseen(views)
    if not missing:
        return []
    parts = islands(views)
    joins = JoinGossip(
        "", "the gossip is not whole", {name: str(view.address) for name, view in views.items()}
    )
    if len(parts) > 1:
        seen = "the gossip is split: " + " | ".join(", ".join(part) for part in parts)
    else:
        seen = "not all engines see each other: " + "; ".join(
            f"{name} does not see {', '.join(others)}" for name, others in missing.items()
        )
    fix = "`fab repair` tells each engine of those it misses, without a restart"
    parted: dict[str, set[str]] = {}
    for name, others in missing.items():
        for other in others:
            parted.setdefault(name, set()).add(other)
            parted.setdefault(other, set()).add(name)
    lacking = forwarding.lacking(live, places, parted)
    finding = error("gossip.islands", seen, matters=MATTERS, fix=fix).about(parted)
    return [Fault(finding, (joins, *lacking))]


def silent(live: Live, places: Places) -> list[Fault]:
    """Engines that run with a cluster store's flags and don't answer on the gossip's port."""
    faults = []
    for host, host_facts in live.facts.hosts.items():
        engine = host_facts.engine
        at = live.vteps.get(host)
        if host in live.facts.views or host not in live.carrying or not isinstance(engine, Engine):
            continue
        if not at:
            seen = "its engine takes no part in the gossip, and announces no address that this host has"
            fix = (
                "compare `--cluster-advertise` in `systemctl cat docker` with `ip address` there, then run "
                "`fab deploy-overlay`"
            )
            faults.append(Fault(error("gossip.silent", seen, matters=MATTERS, fix=fix, host=host)))
            continue
        seen = f"its engine takes no part in the gossip: nothing answers at {at}:{PORT}, seen from the host"
        fix, steps = restart_step(live, host, seen, engine)
        faults.append(Fault(error("gossip.silent", seen, matters=MATTERS, fix=fix, host=host), steps))
    return faults
