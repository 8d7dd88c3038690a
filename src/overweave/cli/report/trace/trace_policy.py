"""What a trace found out about a network policy, in words."""

from __future__ import annotations

import re

from overweave.agent.model.policy import ICMP
from overweave.cli.report import cuts
from overweave.remote.steps import abbreviate_names
from overweave.traffic.trace.model import ForbiddenPacket, Trace


def describe_forbidden_packet(forbidden: ForbiddenPacket) -> str:
    selected = forbidden.target if forbidden.direction == "ingress" else forbidden.source
    rules = abbreviate_names(f"{rule.number} ({rule.selector})" for rule in forbidden.rules)
    limits = f"rules {rules} limit" if forbidden.rules[1:] else f"rule {rules} limits"
    outcome = "is dropped" if forbidden.dropped else "ARRIVES, and is forbidden"
    return (
        f"{forbidden.source} -> {forbidden.target}: {_describe_packet(forbidden)} {outcome}: {limits} the "
        f"{forbidden.direction} of {selected}; allowed in this direction: "
        f"{abbreviate_names(forbidden.allowed) or 'nothing'}"
    )


def format_policy_verdict(result: Trace) -> str:
    """Return a packet trace's one-sentence conclusion if the access policy explains its outcome, or else an
    empty string."""
    if hole := next((forbidden for forbidden in result.forbidden if not forbidden.dropped), None):
        return f"{_describe_packet(hole)} arrives although the policy forbids it: run `overweave doctor`"
    ping, port = result.there and result.there.forbidden, result.port
    if decisive := result.forbidden_port or (ping if not port else None):
        numbers = [rule.number for rule in decisive.rules]
        sentence = f"the policy drops {_describe_packet(decisive)}, by {cuts.format_rule_numbers(numbers)}"
        return sentence + ("" if port else _suggest_allowed_port(decisive))
    if result.ok and port and ping:
        untried = "the policy drops pings, so large packets were not tried"
        return f"{port.port} arrives, and a program listens; {untried}"
    if result.ok and result.forbidden:
        listens = f", and a program listens at {port.port}" if port else ""
        return f"the packet arrives and is answered{listens}; the policy drops pings from {result.target}"
    return ""


def _suggest_allowed_port(ping: ForbiddenPacket) -> str:
    """For a ping that the policy drops, return a clause that suggests tracing an allowed port instead, if
    there is one."""
    if not ping.allowed:
        return ", and all else in this direction"
    protocol, _, ports = ping.allowed[0].partition("/")
    first_port = re.sub("-.*", "", ports) or "PORT"
    return (
        f"; it allows {abbreviate_names(ping.allowed)}: "
        f"try that with --port {first_port}{'/udp' if protocol == 'udp' else ''}"
    )


def _describe_packet(forbidden: ForbiddenPacket) -> str:
    return "the ping" if forbidden.packet == ICMP else forbidden.packet
