"""What all backends have to know about a host that leaves."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from overweave.core.errors import ConnectionProblem, NoWayToPorts, Refused, refuse
from overweave.core.findings import refusals
from overweave.core.model import ANCHOR_LABEL, OWN_LABELS, PROBE_LABEL
from overweave.overlay.preflight.migration import under_way
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import RemoveContainer, some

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
    names = {network.name for network in live.networks.values()}
    ours = {c.name for c in live.facts.hosts[name].containers if OWN_LABELS & c.labels.keys()}
    return tuple(
        a
        for a in live.hosts[name].attachments or ()
        # A container that was never started does not know its network's id yet.
        if (a.network in live.networks if a.network else a.network_name in names) and a.container not in ours
    )


def in_use_by(users: Iterable[Attachment], name: str) -> list[Refused]:
    """A refusal if there are any such containers."""
    which = some(f"{a.container} ({a.network_name}{'' if a.running else ', stopped'})" for a in users)
    hint = "move or remove them, or add --disconnect: they keep running without the overlay"
    return (
        [Refused(f"containers on this host use the overlay: {which}", host=name, hint=hint)] if which else []
    )


def remove_own_containers(host: HostFacts) -> list[RemoveContainer]:
    """Remove the anchors, and probes that a proof has left."""
    ours = (c for c in host.containers if {ANCHOR_LABEL, PROBE_LABEL} & c.labels.keys())
    return [RemoveContainer(host.name, WHY, c.name) for c in ours]


def engine_down(facts: FleetFacts, name: str) -> Refused:
    engine = facts.hosts[name].engine
    reason = engine.reason if isinstance(engine, Engine) else engine.why
    start = dead_engine.remedy(facts, name, then="run this again") or "start it: `systemctl start docker`"
    return Refused(
        f"the engine is down, so it can't leave the overlay: {reason}",
        host=name,
        hint=f"{start}; if the host is gone for good, power it off and add --dead",
    )


def answering(session: Session, host: str, ports: Mapping[str, int]) -> list[str]:
    """The addresses whose TCP port accepts a connection from ``host``. May raise `NoWayToPorts`."""

    def answers(address: str) -> bool:
        try:
            session.hosts[host].stream(address, ports[address]).close()
        except NoWayToPorts:
            raise
        except ConnectionProblem:
            return False
        return True

    results = session.each(ports, answers).all()
    return [address for address in ports if results[address]]
