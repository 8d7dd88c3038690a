"""What a trace found out about a network policy, in words."""

from __future__ import annotations

import re

from overweave.agent.policy import ICMP
from overweave.networks.trace.model import Forbidden, Trace
from overweave.remote.steps import some

from . import cuts


def policy_words(one: Forbidden) -> str:
    selected = one.target if one.direction == "ingress" else one.source
    rules = some(f"{rule.number} ({rule.selector})" for rule in one.rules)
    limits = f"rules {rules} limit" if one.rules[1:] else f"rule {rules} limits"
    fate = "is dropped" if one.dropped else "ARRIVES, and is forbidden"
    return (
        f"{one.source} -> {one.target}: {_packet(one)} {fate}: {limits} the {one.direction} of {selected}; "
        f"allowed in this direction: {some(one.allowed) or 'nothing'}"
    )


def policy_verdict(result: Trace) -> str:
    """Empty if the policy does not decide the result."""
    if hole := next((one for one in result.forbidden if not one.dropped), None):
        return f"{_packet(hole)} arrives although the policy forbids it: run `fab doctor`"
    ping, port = result.there and result.there.forbidden, result.port
    if decisive := result.forbidden_port or (ping if not port else None):
        numbers = [rule.number for rule in decisive.rules]
        words = f"the policy drops {_packet(decisive)}, by {cuts.rules(numbers)}"
        return words + _next_step(decisive) * (not port)
    if result.ok and port and ping:
        untried = "the policy drops pings, so large packets were not tried"
        return f"{port.port} arrives, and a program listens; {untried}"
    if result.ok and result.forbidden:
        listens = f", and a program listens at {port.port}" if port else ""
        return f"the packet arrives and is answered{listens}; the policy drops pings from {result.target}"
    return ""


def _next_step(ping: Forbidden) -> str:
    if not ping.allowed:
        return ", and all else in this direction"
    protocol, _, ports = ping.allowed[0].partition("/")
    first = re.sub("-.*", "", ports) or "PORT"
    return f"; it allows {some(ping.allowed)}: try that with --port {first}{'/udp' * (protocol == 'udp')}"


def _packet(one: Forbidden) -> str:
    return "the ping" if one.packet == ICMP else one.packet
