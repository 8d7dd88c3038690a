"""What a routed network's policy says of the packets that a trace has sent. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise

from overweave.agent import policy
from overweave.agent.policy import EGRESS, ICMP, INGRESS, LAST_PORT, PROTOCOLS, Policy, Ports, describe
from overweave.core.printable import one_line

from .ends import End
from .model import Forbidden, Selecting, Trace, TracedPath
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
    ends = tuple(policy.End(end.endpoint.address, end.container.terms) for end in (client, server))
    for side in (client.side, server.side):
        if side.routed and side.policy:
            its = Policy(side.policy, side.routed)
            if denial := its.denial(ends[0], ends[1], packet.protocol, packet.first):
                selectors = ((n, describe(side.policy[n - 1].selector)) for n in denial.numbers)
                return Forbidden(
                    client.label,
                    server.label,
                    str(packet),
                    "ingress" if denial.direction == INGRESS else "egress",
                    tuple(Selecting(number, one_line(words, 100)) for number, words in selectors),
                    tuple(map(str, _allowed(its, *ends))),
                    dropped,
                )
    return None


def _allowed(its: Policy, client: policy.End, server: policy.End) -> Iterator[Ports]:
    """The verdict can only change where the ports of some entry begin or end."""
    allows = [*(its.allowing(EGRESS, client.terms) or ()), *(its.allowing(INGRESS, server.terms) or ())]
    for protocol in PROTOCOLS:
        named = (span for allow in allows for span in allow.ports if span.protocol == protocol)
        edges = sorted({0, LAST_PORT + 1, *(edge for span in named for edge in (span.first, span.last + 1))})
        spans: list[Ports] = []
        for first, end in pairwise(edges):
            if not its.denial(client, server, protocol, first):
                joins = spans and spans[-1].last + 1 == first
                spans.append(Ports(protocol, spans.pop().first if joins else first, end - 1))
        yield from spans
