"""Checks and steps that all backends share for removing a host from the overlay."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.labels import PROBE_LABEL
from overweave.core.errors import ConnectionProblem, NoWayToPorts, Refused
from overweave.core.model import ANCHOR_LABEL, OWN_LABELS
from overweave.fleet.session import Session
from overweave.network.engines import dead_engine
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import RemoveContainer, abbreviate_names

LEAVE_REASON = "the host leaves"


def list_user_attachments(live: Live, name: str) -> tuple[Attachment, ...]:
    """List the attachments of users' containers, running or stopped, to a host's overlays."""
    network_names = {network.name for network in live.networks.values()}
    overweave_containers = {c.name for c in live.facts.hosts[name].containers if OWN_LABELS & c.labels.keys()}
    return tuple(
        attachment
        for attachment in live.hosts[name].attachments or ()
        # A container that was never started does not know its network's id yet.
        if (
            attachment.network in live.networks
            if attachment.network
            else attachment.network_name in network_names
        )
        and attachment.container not in overweave_containers
    )


def check_no_attached_containers(users: Iterable[Attachment], name: str) -> list[Refused]:
    """Return a refusal to remove the host if users' containers are still attached to its overlays."""
    container_list = abbreviate_names(
        f"{a.container} ({a.network_name}{'' if a.running else ', stopped'})" for a in users
    )
    hint = "move or remove them, or add --disconnect: they keep running without the overlay"
    return (
        [Refused(f"containers on this host use the overlay: {container_list}", host=name, hint=hint)]
        if container_list
        else []
    )


def remove_own_containers(host: HostFacts) -> list[RemoveContainer]:
    """Return the steps that remove Overweave's own containers from a host: its anchors, its holders of
    addresses, and leftovers of connectivity tests."""
    overweave_containers = (
        c for c in host.containers if {ANCHOR_LABEL, HOLD_LABEL, PROBE_LABEL} & c.labels.keys()
    )
    return [RemoveContainer(host.name, LEAVE_REASON, c.name) for c in overweave_containers]


def make_engine_down_refusal(facts: FleetFacts, name: str) -> Refused:
    """Return the refusal for a host that can't leave the overlay because its engine is down."""
    engine = facts.hosts[name].engine
    reason = engine.reason if isinstance(engine, Engine) else engine.why
    start_hint = (
        dead_engine.suggest_engine_remedy(facts, name, next_step="run this again")
        or "start it: `systemctl start docker`"
    )
    return Refused(
        f"the engine is down, so it can't leave the overlay: {reason}",
        host=name,
        hint=f"{start_hint}; if the host is gone for good, power it off and add --dead",
    )


def list_reachable_addresses(session: Session, host: str, ports: Mapping[str, int]) -> list[str]:
    """List the addresses whose TCP port accepts a connection from ``host``. May raise `NoWayToPorts`."""

    def accepts_connection(address: str) -> bool:
        try:
            session.hosts[host].stream(address, ports[address]).close()
        except NoWayToPorts:
            raise
        except ConnectionProblem:
            return False
        return True

    results = session.each(ports, accepts_connection).all()
    return [address for address in ports if results[address]]
