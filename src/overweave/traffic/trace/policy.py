"""What a network's policy says of the packets that a trace has sent. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.agent.model.policy import ICMP, Ports

from .ends import PathEnd
from .model import ForbiddenPacket, Trace, TracedPath
from .port import TCP, PortCheck


def add_ping_verdicts(trace: Trace, source: PathEnd, target: PathEnd) -> Trace:
    """Return the trace with each direction's pings marked if the policy forbids them."""
    return replace(
        trace,
        there=_mark_forbidden_pings(trace.there, source, target),
        back=_mark_forbidden_pings(trace.back, target, source),
    )


def _mark_forbidden_pings(path: TracedPath | None, client: PathEnd, server: PathEnd) -> TracedPath | None:
    """Return the path marked as forbidden if the network policy denies its pings, unless they visibly failed
    for another reason."""
    if not (path and (echo := path.echo)):
        return path
    # The policy drops in silence, and only what has come as far as the bridge.
    is_silent = echo.small.sent and not (echo.small.errno or echo.refusals or path.broken)
    if not (echo.answered or is_silent):
        return path
    return replace(
        path, forbidden=_find_policy_denial(client, server, Ports(ICMP), dropped=not echo.answered)
    )


def add_port_verdict(trace: Trace, check: PortCheck, source: PathEnd, target: PathEnd) -> Trace:
    """Return the trace with a port probe's result, marked if the policy forbids that port."""
    passed = bool(check.arrives or (check.answer and check.arrives is None))
    # An open UDP port does not answer either, so only a watch tells.
    is_lost = check.arrives is False or (check.arrives is None and check.port.protocol == TCP)
    is_silent = is_lost and not (check.problem or check.answer or (trace.there and trace.there.broken))
    port = Ports(check.port.protocol, check.port.number, check.port.number)
    forbidden = _find_policy_denial(source, target, port, dropped=not passed) if passed or is_silent else None
    return replace(trace, port=check, forbidden_port=forbidden)


def _find_policy_denial(
    client: PathEnd, server: PathEnd, packet: Ports, *, dropped: bool
) -> ForbiddenPacket | None:
    """Return why the network policy forbids a packet, or None if both hosts' copies of the policy allow it.
    ``dropped`` says whether the packet was in fact lost."""
    for side in (client.side, server.side):
        if side.carrier and (denial := side.carrier.find_denial(client, server, packet, dropped=dropped)):
            return denial
    return None
