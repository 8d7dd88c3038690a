"""What is down in a fleet. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.gossip.islands import unseen

from .backend import backend_of
from .backend_status import Membership
from .tunnel.interface import is_up
from .tunnel.move import unrouted


def is_deployed(facts: FleetFacts) -> bool:
    """Whether any host has, or once had, a part in an overlay."""
    return any(
        host.before is not None
        or host.member.there
        or (isinstance(host.unit, Unit) and host.unit.will_use_store)
        or host.tunnel.settings
        for host in facts.hosts.values()
    )


def down(facts: FleetFacts, members: Mapping[str, Membership]) -> Iterator[tuple[str, str]]:
    """The lowest thing that is down on each host; then, under "", what is down for all. Without a deployment
    only an engine can be down."""
    deployed, past, blind = is_deployed(facts), set(unrouted(facts)), unseen(facts.views)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        what = _engine(host, deployed=deployed)
        if deployed and not what and facts.fleet.tunnel:
            what = _tunnel(host, past=name in past)
        if deployed and not what:
            what = members[name].down
        if not what and name in blind:
            what = "the gossip lacks some engines"
        if what:
            yield name, what
    status = backend_of(facts.fleet).status
    if deployed and not status.is_led_elsewhere(facts) and (what := status.down(facts)):
        yield "", what


def _engine(host: HostFacts, *, deployed: bool) -> str:
    if not isinstance(host.engine, Engine):
        return "Docker is not installed" if deployed else ""
    return "" if host.engine.running else "the engine hangs" if host.engine.hangs else "the engine is down"


def _tunnel(host: HostFacts, *, past: bool) -> str:
    if not is_up(host):
        return "the tunnel is down" if host.tunnel.settings else "the tunnel is missing"
    if past:
        return "the overlay bypasses the tunnel"
    silent = len(host.tunnel.entries) - host.tunnel.answering
    return "peers of the tunnel are silent" if silent else ""


def own_addresses(facts: FleetFacts) -> set[str]:
    """All addresses that the hosts have or advertise."""
    hosts = facts.hosts.values()
    interfaces = [interface for host in hosts for interface in host.interfaces.all]
    own = {str(a.ip) for interface in interfaces for a in interface.addresses}
    own |= {str(a.ip) for interface in interfaces for a in interface.addresses6}
    return own | {address for host in hosts for address in (host.advertised, host.member.address)}
