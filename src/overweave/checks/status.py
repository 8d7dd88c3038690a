"""What `overweave status` shows: a summary of the fleet's facts. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.address_use import AddressUse, count_address_use
from overweave.fleet.interface.control_plane import Membership
from overweave.fleet.interface.lookup import (
    backend_of,
    describe_control_plane,
    find_data_path,
    load_data_paths,
)
from overweave.fleet.interface.traits import Words
from overweave.network.tunnel.move import list_unrouted_hosts
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.underlay.tunnel_interface import is_tunnel_up, is_userspace_tunnel
from overweave.network.units.monitor import (
    describe_stopped_monitor,
    get_wanted_monitor,
    has_optional_monitors,
)
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.docker.other_engine import OtherEngine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.gossip.islands import find_gossip_partitions, find_unseen_peers
from overweave.remote.steps import abbreviate_names


@frozen
class HostState:
    """One host's row in the table that `overweave status` shows.

    - ``engine``: the version and state of its Docker engine, as text.
    - ``advertise``: the address that it advertises; empty if there is none.
    - ``registered``: whether its engine takes part in the control plane.
    - ``sees``: the number of the fleet's other engines that its engine sees alive in the gossip.
    - ``store``: its role in the control plane.
    - ``tunnel``: the state of its encrypted tunnel; empty in a fleet without one.
    - ``tunnel_whole``: whether that tunnel is healthy; also true without one.
    """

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
    """The fleet summary that `overweave status` shows.

    - ``store``: the state of the control plane, in one line.
    - ``islands``: the groups of hosts into which the gossip between engines is partitioned.
    - ``networks``: a status line for each multi-host network.
    - ``words``: the backend's wording for its control plane.
    - ``down``: a sentence for each outage.
    - ``unlisted``: a sentence for each cluster member that is not among the fleet's hosts.
    - ``deployed``: whether any host has, or once had, a part in an overlay.
    - ``led_elsewhere``: true if the control plane was not asked, because machines other than these hosts run
      it.
    - ``addresses``: how many IP addresses of each pool are in use.
    """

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
    warnings: tuple[str, ...] = ()
    are_monitors_optional: bool = False
    """Whether those that don't run are among the ``warnings`` instead of in `monitors_down`."""

    @property
    def healthy(self) -> bool:
        """Whether every engine runs, is registered and sees all others, and every tunnel reaches all its
        peers."""
        return not self.down and all(map(self.is_well, self.hosts))

    @property
    def monitors_down(self) -> tuple[str, ...]:
        """Sentences that say on which hosts the monitoring service is not running, and why.

        These are kept apart from the outages in ``down``, so that a stopped monitor does not hold up code
        that waits for healthy engines.
        """
        return () if self.are_monitors_optional else _describe_stopped_monitors(self.monitors)

    def is_well(self, host: HostState) -> bool:
        """Return whether a host is registered, sees all other engines, and has no fault in its tunnel."""
        return host.tunnel_whole and host.registered and host.sees == len(self.hosts) - 1


def _describe_stopped_monitors(monitors: Mapping[str, str]) -> tuple[str, ...]:
    hosts_by_reason = group_by_key((why, name) for name, why in monitors.items() if why)
    return tuple(f"{abbreviate_names(names)}: the monitor {why}" for why, names in hosts_by_reason.items())


def summarize(facts: FleetFacts) -> State:
    """Summarize the state of all hosts, of their control plane, and of their overlays."""
    status = describe_control_plane(facts)
    members = status.hosts
    monitored = facts.fleet.names if get_wanted_monitor(facts) and _is_deployed(facts) else ()
    monitors = {name: describe_stopped_monitor(facts.hosts[name].monitor) for name in monitored}
    are_optional = has_optional_monitors(facts)
    hosts_by_problem: dict[str, list[str]] = {}
    for name, problem in _find_outages(facts, members):
        hosts_by_problem.setdefault(problem, []).extend([name] if name else [])
    return State(
        tuple(_describe_hosts(facts, members)),
        status.summary,
        tuple(find_gossip_partitions(facts.views)),
        tuple(_describe_networks(facts)),
        backend_of(facts.fleet).traits.words,
        down=tuple(
            f"{abbreviate_names(names)}: {problem}" if names else problem
            for problem, names in hosts_by_problem.items()
        ),
        unlisted=tuple(status.unlisted),
        deployed=_is_deployed(facts),
        led_elsewhere=status.is_led_elsewhere,
        user_space=tuple(
            name for name, host in facts.hosts.items() if is_tunnel_up(host) and is_userspace_tunnel(host)
        ),
        monitors=monitors,
        data=backend_of(facts.fleet).traits.data,
        addresses=tuple(count_address_use(facts)),
        warnings=(*status.warnings, *(_describe_stopped_monitors(monitors) if are_optional else ())),
        are_monitors_optional=are_optional,
    )


def _describe_hosts(facts: FleetFacts, members: Mapping[str, Membership]) -> Iterator[HostState]:
    """Yield each host's row of the `overweave status` table."""
    advertise, bypassing_hosts = choose_advertise_addresses(facts)[0], set(list_unrouted_hosts(facts))
    for name in facts.fleet.names:
        host, member = facts.hosts[name], members[name]
        yield HostState(
            name,
            _describe_engine(host.engine),
            advertise[name].address if name in advertise else "",
            member.registered,
            member.sees,
            member.role,
            *(_describe_tunnel(host, bypassed=name in bypassing_hosts) if facts.fleet.tunnel else ("", True)),
        )


def _describe_tunnel(host: HostFacts, *, bypassed: bool) -> tuple[str, bool]:
    """Return the state of a host's tunnel as text, and whether it is healthy.

    ``bypassed`` means that the host's overlay is not routed into the tunnel.
    """
    tunnel = host.tunnel
    if not is_tunnel_up(host):
        return "DOWN" if tunnel.settings else "MISSING", False
    if bypassed:
        return "BYPASSED", False
    relays = ", relays" if tunnel.settings and tunnel.settings.relays else ""
    return f"{tunnel.session_count} of {len(tunnel.entries)}{relays}", tunnel.session_count == len(
        tunnel.entries
    )


def _describe_networks(facts: FleetFacts) -> Iterator[str]:
    """Yield a status line for each multi-host network, naming the hosts that have it if some lack it."""
    hosts_by_network: dict[tuple[str, str], list[str]] = {}
    for name in facts.fleet.names:
        for network in facts.hosts[name].networks:
            if network.spans_hosts:
                line = find_data_path(network).describe_network(network)
                hosts_by_network.setdefault((network.name, line), []).append(name)
    for (network_name, line), host_names in hosts_by_network.items():
        yield (
            line
            if backend_of(facts.fleet).list_hosts_showing(facts, network_name) <= {*host_names}
            else f"{line}, only on {', '.join(host_names)}"
        )


def _describe_engine(engine: Engine | Absent) -> str:
    """Return an engine's version and state for the status table, or what the host has instead of Docker."""
    if isinstance(engine, Absent):
        return engine.title if isinstance(engine, OtherEngine) else "no Docker"
    return f"{engine.version} {'up' if engine.running else 'HANGS' if engine.hangs else 'DOWN'}"


def _is_deployed(facts: FleetFacts) -> bool:
    """Whether any host has, or once had, a part in an overlay."""
    return any(
        host.before is not None
        or host.member.there
        or (isinstance(host.unit, DockerUnit) and host.unit.will_use_store)
        or host.tunnel.settings
        or any(path.is_installed(host) for path in load_data_paths())
        for host in facts.hosts.values()
    )


def _find_outages(facts: FleetFacts, members: Mapping[str, Membership]) -> Iterator[tuple[str, str]]:
    """Yield (host name, problem) for each host with an outage, and ("", problem) for a fleet-wide outage.

    Only a host's first problem is reported, in this order: Docker engine, WireGuard tunnel, membership in
    the control plane, gossip. The tunnel and the control plane are checked only once a network is
    deployed.
    """
    deployed, bypassing_hosts, missing_gossip_peers = (
        _is_deployed(facts),
        set(list_unrouted_hosts(facts)),
        find_unseen_peers(facts.views),
    )
    for name in facts.fleet.names:
        host = facts.hosts[name]
        problem = _describe_engine_outage(host, deployed=deployed)
        if deployed and not problem and facts.fleet.tunnel:
            problem = _describe_tunnel_outage(host, bypassed=name in bypassing_hosts)
        if deployed and not problem:
            problem = members[name].down
        if not problem and name in missing_gossip_peers:
            problem = "the gossip lacks some engines"
        if problem:
            yield name, problem
    status = describe_control_plane(facts)
    if deployed and not status.is_led_elsewhere and (problem := status.down):
        yield "", problem


def _describe_engine_outage(host: HostFacts, *, deployed: bool) -> str:
    """Say what is wrong with a host's Docker engine, or return "" if nothing is. A missing Docker counts only
    once a network is ``deployed``."""
    if not isinstance(host.engine, Engine):
        return "Docker is not installed" if deployed else ""
    if lack := host.engine.lack:
        return f"{lack.problem}: {lack.fix}"
    return "" if host.engine.running else "the engine hangs" if host.engine.hangs else "the engine is down"


def _describe_tunnel_outage(host: HostFacts, *, bypassed: bool) -> str:
    """Say what is wrong with a host's WireGuard tunnel, or return "" if nothing is. ``bypassed`` means that
    its overlay traffic is not routed into the tunnel."""
    if not is_tunnel_up(host):
        return "the tunnel is down" if host.tunnel.settings else "the tunnel is missing"
    if bypassed:
        return "the overlay bypasses the tunnel"
    silent = len(host.tunnel.entries) - host.tunnel.session_count
    return "peers of the tunnel are silent" if silent else ""
