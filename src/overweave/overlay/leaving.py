"""What all backends have to know about a host that leaves."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.core.errors import Refused, refuse
from overweave.core.findings import refusals
from overweave.core.model import PROBE_LABEL, SPEC_LABEL
from overweave.overlay.preflight.migration import under_way
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import some

from . import dead_engine
from .doctor import examine
from .session import Session

WHY = "the host leaves"


def gather_live(session: Session) -> Live:
    """The live state of all hosts. Raises `Refused` while a migration is under way."""
    live = examine.gather_all(session)
    refuse(refusals(under_way(live.facts)))
    return live


def users_on_overlays(live: Live, name: str) -> tuple[Attachment, ...]:
    """The users' containers on a host's overlays, running or stopped."""
    networks = live.records.networks if live.records else {}
    names = {network.name for network in networks.values()}
    engine = live.facts.hosts[name].engine
    ours = {
        c.name
        for c in (engine.containers if isinstance(engine, Engine) else ())
        if {PROBE_LABEL, SPEC_LABEL} & c.labels.keys()
    }
    return tuple(
        a
        for a in live.hosts[name].attachments or ()
        # A container that was never started does not know its network's id yet.
        if (a.network in networks or (not a.network and a.network_name in names)) and a.container not in ours
    )


def on_overlays(users: Iterable[Attachment]) -> str:
    """For messages: which container is on which overlay."""
    return some(f"{a.container} ({a.network_name}{'' if a.running else ', stopped'})" for a in users)


def engine_down(facts: FleetFacts, name: str) -> Refused:
    engine = facts.hosts[name].engine
    reason = engine.reason if isinstance(engine, Engine) else engine.why
    start = dead_engine.remedy(facts, name, then="run this again") or "start it: `systemctl start docker`"
    return Refused(
        f"the engine is down, so it can't leave the overlay: {reason}",
        host=name,
        hint=f"{start}; if the host is gone for good, power it off and add --dead",
    )
