"""What a network's policy says of the packets that a trace has sent. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.agent.policy import ICMP, Ports

from .ends import End
from .model import Forbidden, Trace, TracedPath
from .port import TCP, PortCheck


def with_pings(trace: Trace, source: End, target: End) -> Trace:
    return replace(
        trace, there=_pinged(trace.there, source, target), back=_pinged(trace.back, target, source)
    )


def _pinged(path: TracedPath | None, client: End, server: End) -> TracedPath | None:
    if not (path and (echo := path.echo)):
        return path
    # The policy drops in silence, and only what has come as far as the bridge.
    is_silent = echo.small.sent and not (echo.small.errno or echo.refusals or path.broken)
    if not (echo.answered or is_silent):
        return path
    return replace(path, forbidden=_forbidden(client, server, Ports(ICMP), dropped=not echo.answered))


def with_port(trace: Trace, check: PortCheck, source: End, target: End) -> Trace:
    passed = bool(check.arrives or (check.answer and check.arrives is None))
    # An open UDP port does not answer either, so only a watch tells.
    is_lost = check.arrives is False or (check.arrives is None and check.port.protocol == TCP)
    is_silent = is_lost and not (check.problem or check.answer or (trace.there and trace.there.broken))
    port = Ports(check.port.protocol, check.port.number, check.port.number)
    forbidden = _forbidden(source, target, port, dropped=not passed) if passed or is_silent else None
    return replace(trace, port=check, forbidden_port=forbidden)


def _forbidden(client: End, server: End, packet: Ports, *, dropped: bool) -> Forbidden | None:
    """Each of the two hosts judges both ends, by the policy that it has."""
    for side in (client.side, server.side):
        if side.carrier and (denial := side.carrier.find_denial(client, server, packet, dropped=dropped)):
            return denial
    return None
