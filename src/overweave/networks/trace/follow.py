"""Reads the path between two containers from their hosts, and sends real packets along it."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import replace

from overweave.overlay.session import Session
from overweave.remote.facts.containers import ContainerFact, Endpoint

from . import capture, echo, policy
from . import facts as sides_of
from .build import after_lookup, network_of, places, size_of, trace_path, with_capture, with_echoes
from .capture import Capture
from .common_network import FOLLOWED, unknown_driver
from .echo import Echo
from .ends import End
from .facts import Side
from .model import Network, Space, Trace
from .port import Port, check_port


def follow(
    session: Session,
    result: Trace,
    ends: Sequence[ContainerFact],
    shared: Sequence[Endpoint],
    *,
    watch: bool,
    port: Port | None = None,
) -> Trace:
    """``result`` with the paths on the first of the ``shared`` networks, and with the probe of a ``port``."""
    endpoint, *others = shared
    session.progress("", f"reading the path on network {endpoint.network}")
    pair = gather_ends(session, ends, endpoint.network_id)
    network = network_of(*pair)
    if network.driver not in FOLLOWED:
        return replace(result, stopped=unknown_driver(ends[0], ends[1], network.name, network.driver))
    names = ", ".join(e.network for e in others)
    notes = (f"they also share {names}: --network NAME follows another",) if others else ()
    uses_store = any(end.side.uses_store for end in pair)
    result = replace(result, network=network.name, driver=network.driver, notes=notes, uses_store=uses_store)
    traced = _paths(session, result, pair, network)
    session.progress("", "sending real packets in both directions" + (", and watching them" if watch else ""))
    watched, echo_there, echo_back = _send_both(session, pair, places(traced) if watch else ())
    traced = with_echoes(traced, echo_there, echo_back)
    if traced.arrives and traced.broken:
        # A missing entry may exist now, since an engine looks a peer up when a packet asks for it.
        again = gather_ends(session, ends, endpoint.network_id)
        traced = after_lookup(
            traced, with_echoes(_paths(session, result, again, network), echo_there, echo_back)
        )
    traced = policy.with_pings(traced, *pair)
    if port:
        traced = policy.with_port(traced, check_port(session, ends[0], ends[1], network.id, port), *pair)
    return traced if watched is None else with_capture(traced, watched, pair[0].side.port)


def _paths(session: Session, result: Trace, pair: tuple[End, End], network: Network) -> Trace:
    known = {h.reached_at: name for name, h in session.hosts.items()}
    known |= {end.side.vtep: end.side.host for end in pair if end.side.vtep}
    first, second = pair
    return replace(
        result,
        there=trace_path(first, second, network, known=known),
        back=trace_path(second, first, network, known=known),
    )


def gather_ends(session: Session, ends: Sequence[ContainerFact], network_id: str) -> tuple[End, End]:
    """Ask the hosts of both ends twice: the question about routes needs the VTEPs in the first answers."""
    hosts = list(dict.fromkeys(end.host for end in ends))

    def gather_side(name: str) -> Side:
        here = [end for end in ends if end.host == name]
        return sides_of.gather_ends(session.hosts[name], here, network_id)

    def gather_underlay(name: str) -> Side:
        peers = [sides[other].vtep for other in hosts if other != name]
        if carrier := sides[name].carrier:
            peers += carrier.list_route_targets([end for end in ends if end.host != name], network_id)
        return sides_of.gather_underlay(session.hosts[name], sides[name], peers)

    sides = session.each(hosts, gather_side).all()
    sides = session.each(hosts, gather_underlay).all()
    first, second = (
        End(container, endpoint, sides[container.host])
        for container in ends
        if (endpoint := container.endpoint(network_id)) is not None
    )
    return first, second


def _send_both(
    session: Session, pair: tuple[End, End], watched: tuple[Space, ...]
) -> tuple[Capture | None, Echo, Echo]:
    """Send echo requests in both directions. Those on the forward path are captured in ``watched``."""
    first, second = pair
    token = secrets.token_hex(8)
    if not watched:
        ends = (pair, pair[::-1])
        there, back = session.each((0, 1), lambda n: _send(session, *ends[n], token)).all().values()
        return None, there, back
    answers: list[Echo] = []
    captured = capture.watch(
        session.hosts,
        watched,
        lambda: answers.append(_send(session, first, second, token)),
        token=token,
        port=first.side.port,
        clock=session.clock,
        cancel=session.cancel,
    )
    return captured, answers[0], _send(session, second, first, secrets.token_hex(8))


def _send(session: Session, source: End, target: End, token: str) -> Echo:
    return echo.send_echoes(
        session.hosts[source.side.host],
        source.container.sandbox,
        target.endpoint.address,
        size=size_of(source),
        token=token,
        clock=session.clock,
        cancel=session.cancel,
    )
