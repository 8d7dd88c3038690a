"""Reads the path between two containers from their hosts, and sends real packets along it."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import replace

from overweave.fleet.session import Session
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.remote.facts.net.overlay_namespaces import describe_unseen_namespace

from . import capture, echo, policy
from . import facts as sides_of
from .build import (
    add_capture_results,
    add_echo_results,
    get_max_packet_size,
    identify_shared_network,
    list_capture_namespaces,
    note_late_entries,
    trace_path,
)
from .capture import Capture
from .common_network import TRACEABLE_DRIVERS, explain_untraceable_driver
from .echo import EchoResult
from .ends import PathEnd, find_bridge
from .facts import PathHost
from .model import NamespaceRef, Trace, TracedNetwork
from .port import Port, check_port


def follow_path(
    session: Session,
    result: Trace,
    ends: Sequence[ContainerFact],
    shared: Sequence[ContainerEndpoint],
    *,
    watch: bool,
    port: Port | None = None,
    called: str = "",
) -> Trace:
    """Trace and ping both directions between the two containers ``ends``, on the first of their ``shared``
    networks, and return ``result`` with the paths.

    ``watch`` also captures the pings on each interface. ``port`` is probed if it is given. The source sends
    to the address ``called``, which it may translate, or else to the target's own.
    """
    endpoint, *others = shared
    session.progress("", f"reading the path on network {endpoint.network}")
    pair = gather_ends(session, ends, endpoint.network_id)
    network = identify_shared_network(*pair)
    if network.driver not in TRACEABLE_DRIVERS:
        return replace(
            result, stopped=explain_untraceable_driver(ends[0], ends[1], network.name, network.driver)
        )
    names = ", ".join(e.network for e in others)
    notes: tuple[str, ...] = (f"they also share {names}: --network NAME follows another",) if others else ()
    notes += _describe_unseen_hops(session, pair, network)
    uses_store = any(end.side.uses_store for end in pair)
    result = replace(result, network=network.name, driver=network.driver, notes=notes, uses_store=uses_store)
    traced = _add_both_paths(session, result, pair, network)
    session.progress("", "sending real packets in both directions" + (", and watching them" if watch else ""))
    captured, echo_forward, echo_back = _ping_both_directions(
        session, pair, list_capture_namespaces(traced) if watch else (), called
    )
    traced = add_echo_results(traced, echo_forward, echo_back)
    if traced.arrives and traced.broken:
        # A missing entry may exist now, since an engine looks a peer up when a packet asks for it.
        refreshed_pair = gather_ends(session, ends, endpoint.network_id)
        traced = note_late_entries(
            traced,
            add_echo_results(
                _add_both_paths(session, result, refreshed_pair, network), echo_forward, echo_back
            ),
        )
    traced = policy.add_ping_verdicts(traced, *pair)
    if port:
        traced = policy.add_port_verdict(
            traced, check_port(session, ends[0], ends[1], network.id, port, called), *pair
        )
    return traced if captured is None else add_capture_results(traced, captured, pair[0].side.port)


def _describe_unseen_hops(
    session: Session, pair: Sequence[PathEnd], network: TracedNetwork
) -> tuple[str, ...]:
    """Return a note for each host whose hops in the overlay's namespace can't be shown."""
    hosts = dict.fromkeys(e.side.host for e in pair if find_bridge(e.side, network, e.endpoint).is_unseen(e))
    versions = {host: str(session.hosts[host].engine.version().get("Version", "")) for host in hosts}
    return tuple(
        f"{host}: the bridge and the vxlan device are left out: "
        + describe_unseen_namespace(network.name, version)
        for host, version in versions.items()
    )


def _add_both_paths(
    session: Session, result: Trace, pair: tuple[PathEnd, PathEnd], network: TracedNetwork
) -> Trace:
    """Return the trace with the hops of the forward path and of the return path between two containers."""
    hosts_by_address = {h.reached_at: name for name, h in session.hosts.items()}
    hosts_by_address |= {end.side.vtep: end.side.host for end in pair if end.side.vtep}
    first, second = pair
    return replace(
        result,
        there=trace_path(first, second, network, known=hosts_by_address),
        back=trace_path(second, first, network, known=hosts_by_address),
    )


def gather_ends(session: Session, ends: Sequence[ContainerFact], network_id: str) -> tuple[PathEnd, PathEnd]:
    """Read the network state of the hosts of the two containers ``ends``, and return each container with its
    host's state.

    Each host is asked twice, because the route query needs the VTEP addresses from the first answers.
    """
    hosts = list(dict.fromkeys(end.host for end in ends))

    def gather_side(name: str) -> PathHost:
        """Read the network namespaces and the VTEP address of the named host."""
        local_ends = [end for end in ends if end.host == name]
        return sides_of.gather_path_host(session.hosts[name], local_ends, network_id)

    def gather_underlay(name: str) -> PathHost:
        """Read the named host's routes to the other host, and its UDP ports, firewall and WireGuard state."""
        peers = [sides[other].vtep for other in hosts if other != name]
        if carrier := sides[name].carrier:
            peers += carrier.list_route_targets([end for end in ends if end.host != name], network_id)
        return sides_of.gather_underlay(session.hosts[name], sides[name], peers)

    sides = session.each(hosts, gather_side).all()
    sides = session.each(hosts, gather_underlay).all()
    first, second = (
        PathEnd(container, endpoint, sides[container.host])
        for container in ends
        if (endpoint := container.endpoint(network_id)) is not None
    )
    return first, second


def _ping_both_directions(
    session: Session, pair: tuple[PathEnd, PathEnd], watched: tuple[NamespaceRef, ...], called: str
) -> tuple[Capture | None, EchoResult, EchoResult]:
    """Ping between two containers in both directions, and return (capture, forward result, return result).

    The forward pings are captured in the namespaces ``watched``; without any, the capture is None.
    """
    first, second = pair
    token = secrets.token_hex(8)
    if not watched:
        ends = ((first, second, token, called), (second, first, token, ""))
        forward, back = session.each((0, 1), lambda n: _ping_one_direction(session, *ends[n])).all().values()
        return None, forward, back
    answers: list[EchoResult] = []
    captured = capture.capture_packets(
        session.hosts,
        watched,
        lambda: answers.append(_ping_one_direction(session, first, second, token, called)),
        token=token,
        port=first.side.port,
        clock=session.clock,
        cancel=session.cancel,
    )
    return captured, answers[0], _ping_one_direction(session, second, first, secrets.token_hex(8))


def _ping_one_direction(
    session: Session, source: PathEnd, target: PathEnd, token: str, called: str = ""
) -> EchoResult:
    """Send small and full-size pings from one container to the other. ``token`` marks the packets for a
    capture."""
    return echo.send_echoes(
        session.hosts[source.side.host],
        source.container.sandbox,
        called or target.endpoint.address,
        size=get_max_packet_size(source),
        token=token,
        clock=session.clock,
        cancel=session.cancel,
    )
