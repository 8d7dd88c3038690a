"""What `fab status` shows: a summary of the fleet's facts. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.other_engine import OtherEngine
from overweave.remote.gossip.islands import islands, unseen
from overweave.remote.steps import some

from .address_use import AddressUse, count_address_use
from .addresses import addresses
from .interface.lookup import (
    backend_of,
    find_data_path,
    load_data_paths,
)
from .interface.status import Membership, Status, Words
from .monitor import wanted_monitor, why_stopped
from .tunnel.interface import in_user_space, is_up
from .tunnel.move import unrouted


@frozen
class HostState:
    """One line of the table of hosts. ``sees``: how many other engines of the fleet this one sees alive in
    the gossip. ``tunnel``: the state of its encrypted tunnel, "" in a fleet without one."""

    name: str
    engine: str
    advertise: str
    registered: bool
    sees: int
    store: str
    tunnel: str = ""
    tunnel_whole: bool = True


@frozen
class State:
    """The state of a fleet. ``islands``: groups of engines whose gossip is split. ``down`` and ``unlisted``
    are sentences."""

    hosts: tuple[HostState, ...]
    store: str
    islands: tuple[tuple[str, ...], ...]
    networks: tuple[str, ...]
    words: Words = field(default_factory=Words)
    down: tuple[str, ...] = ()
    unlisted: tuple[str, ...] = ()
    deployed: bool = True
    led_elsewhere: bool = False
    user_space: tuple[str, ...] = ()
    """Hosts whose tunnel runs in wireguard-go."""
    monitors: Mapping[str, str] = field(default_factory=dict)
    """What is wrong with each host's monitor, "" if it runs. Empty in a fleet without monitors."""
    data: Mapping[str, object] = field(default_factory=dict)
    addresses: tuple[AddressUse, ...] = ()

    @property
    def healthy(self) -> bool:
        """Every engine runs, is registered and sees all others, and so does every tunnel."""
        return not self.down and all(map(self.is_well, self.hosts))

    @property
    def monitors_down(self) -> tuple[str, ...]:
        """Sentences. They are not in ``down``: nothing that waits for engines needs a monitor."""
        alike = grouped((why, name) for name, why in self.monitors.items() if why)
        return tuple(f"{some(names)}: the monitor {why}" for why, names in alike.items())

    def is_well(self, host: HostState) -> bool:
        return host.tunnel_whole and host.registered and host.sees == len(self.hosts) - 1


def summarize(facts: FleetFacts) -> State:
    """The state of all hosts, of their control plane, and of their overlays."""
    status = backend_of(facts.fleet).status
    members = status.hosts(facts)
    monitored = facts.fleet.names if wanted_monitor(facts) and _is_deployed(facts) else ()
    alike: dict[str, list[str]] = {}
    for name, what in _down(facts, members):
        alike.setdefault(what, []).extend([name] if name else [])
    return State(
        tuple(_describe_hosts(facts, members)),
        status.summary(facts),
        tuple(islands(facts.views)),
        tuple(_describe_networks(facts, status)),
        status.words,
        down=tuple(f"{some(names)}: {what}" if names else what for what, names in alike.items()),
        unlisted=tuple(status.unlisted(facts)),
        deployed=_is_deployed(facts),
        led_elsewhere=status.is_led_elsewhere(facts),
        user_space=tuple(name for name, host in facts.hosts.items() if is_up(host) and in_user_space(host)),
        monitors={name: why_stopped(facts.hosts[name].monitor) for name in monitored},
        data=status.data,
        addresses=tuple(count_address_use(facts)),
    )


def _describe_hosts(facts: FleetFacts, members: Mapping[str, Membership]) -> Iterator[HostState]:
    advertise, outside = addresses(facts)[0], set(unrouted(facts))
    for name in facts.fleet.names:
        host, member = facts.hosts[name], members[name]
        yield HostState(
            name,
            _describe_engine(host.engine),
            advertise[name].address if name in advertise else "",
            member.registered,
            member.sees,
            member.role,
            *(_describe_tunnel(host, bypassed=name in outside) if facts.fleet.tunnel else ("", True)),
        )


def _describe_tunnel(host: HostFacts, *, bypassed: bool) -> tuple[str, bool]:
    """In words, and whether all is well. ``bypassed``: the host's overlay is not routed into it."""
    tunnel = host.tunnel
    if not is_up(host):
        return "DOWN" if tunnel.settings else "MISSING", False
    if bypassed:
        return "BYPASSED", False
    relays = ", relays" if tunnel.settings and tunnel.settings.relays else ""
    return f"{tunnel.answering} of {len(tunnel.entries)}{relays}", tunnel.answering == len(tunnel.entries)


def _describe_networks(facts: FleetFacts, status: Status) -> Iterator[str]:
    listed: dict[tuple[str, str], list[str]] = {}
    for name in facts.fleet.names:
        for network in facts.hosts[name].networks:
            if network.spans_hosts:
                line = find_data_path(network).describe_network(network)
                listed.setdefault((network.name, line), []).append(name)
    for (network_name, line), on in listed.items():
        yield line if status.listing(facts, network_name) <= {*on} else f"{line}, only on {', '.join(on)}"


def _describe_engine(engine: Engine | Absent) -> str:
    if isinstance(engine, Absent):
        return engine.title if isinstance(engine, OtherEngine) else "no Docker"
    return f"{engine.version} {'up' if engine.running else 'HANGS' if engine.hangs else 'DOWN'}"


def _is_deployed(facts: FleetFacts) -> bool:
    """Whether any host has, or once had, a part in an overlay."""
    return any(
        host.before is not None
        or host.member.there
        or (isinstance(host.unit, Unit) and host.unit.will_use_store)
        or host.tunnel.settings
        or any(path.is_installed(host) for path in load_data_paths())
        for host in facts.hosts.values()
    )


def _down(facts: FleetFacts, members: Mapping[str, Membership]) -> Iterator[tuple[str, str]]:
    """The lowest thing that is down on each host; then, under "", what is down for all. Without a deployment
    only an engine can be down."""
    deployed, outside, blind = _is_deployed(facts), set(unrouted(facts)), unseen(facts.views)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        what = _engine_down(host, deployed=deployed)
        if deployed and not what and facts.fleet.tunnel:
            what = _tunnel_down(host, bypassed=name in outside)
        if deployed and not what:
            what = members[name].down
        if not what and name in blind:
            what = "the gossip lacks some engines"
        if what:
            yield name, what
    status = backend_of(facts.fleet).status
    if deployed and not status.is_led_elsewhere(facts) and (what := status.down(facts)):
        yield "", what


def _engine_down(host: HostFacts, *, deployed: bool) -> str:
    if not isinstance(host.engine, Engine):
        return "Docker is not installed" if deployed else ""
    return "" if host.engine.running else "the engine hangs" if host.engine.hangs else "the engine is down"


def _tunnel_down(host: HostFacts, *, bypassed: bool) -> str:
    if not is_up(host):
        return "the tunnel is down" if host.tunnel.settings else "the tunnel is missing"
    if bypassed:
        return "the overlay bypasses the tunnel"
    silent = len(host.tunnel.entries) - host.tunnel.answering
    return "peers of the tunnel are silent" if silent else ""
