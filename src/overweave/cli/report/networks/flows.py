"""Formats observed connections as terminal text, as JSON, and as a suggested policy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.model.policy import EGRESS, INGRESS
from overweave.cli.report.cuts import format_rule_numbers
from overweave.cli.report.serialise import JsonObject, build_json_report, pick_attributes, to_json_value
from overweave.cli.report.terminal import HangingLine, create_plain_table
from overweave.cli.report.truncation import render_omitted_count, split_at_limit
from overweave.cli.report.yaml_values import format_yaml_value
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count
from overweave.traffic.flows.model import Flow, FlowParty, NetworkFlows, sum_flows_by_name
from overweave.traffic.flows.suggest import SelectorKeys, suggest_policy

MAX_ROWS, MAX_LEFT_OUT_COMMENTS = 100, 10
CONNTRACK_SCOPE = "open connections, and those that ended within about two minutes"


def render_flows(result: NetworkFlows) -> RenderableType:
    flows, dropped = sum_flows_by_name(result.flows), sum_flows_by_name(result.dropped)
    parts: list[RenderableType] = [
        Text(f"{format_count(len(flows), 'flow')} on {result.network}", style="bold")
    ]
    parts += _render_flow_table(flows, ("connections", "open"), [(f.connections, f.open) for f in flows])
    parts += [
        _render_footnote(f"Connection tracking knows only {CONNTRACK_SCOPE}.{_format_watch_duration(result)}")
    ]
    if not all(flow.is_named for flow in flows):
        parts += [
            _render_footnote(
                "A bare address of the network has no container now, or one on a host that was not read."
            )
        ]
    if dropped:
        parts += [Text(), Text("dropped by the policy within the last hour", style="bold")]
        drop_reasons = [
            (format_rule_numbers(flow.denial.numbers) if flow.denial else "allowed now",) for flow in dropped
        ]
        parts += _render_flow_table(dropped, ("by",), drop_reasons)
        parts += [
            _render_footnote("These are the names and rules of now: an address may have had another owner.")
        ]
    parts += [
        Text(f"{host} was not read in full: {reason}", "bold red") for host, reason in result.unread.items()
    ]
    return Group(*parts)


def _render_footnote(message: str) -> RenderableType:
    return HangingLine(Text(message, style="dim"), 0)


def _format_watch_duration(result: NetworkFlows) -> str:
    return f" It was watched for {result.seconds:g} s." if result.seconds else ""


def _render_flow_table(
    flows: Sequence[Flow], columns: Sequence[str], values: Sequence[tuple[object, ...]]
) -> list[RenderableType]:
    """Render a table of connections by client, server and port. ``values`` has each row's cells for the
    extra ``columns``."""
    table = create_plain_table("client", "server", overflow="fold")
    for column in ("port", *columns):
        table.add_column(column, no_wrap=True, justify="left" if column in ("port", "by") else "right")
    shown, omitted = split_at_limit(flows, MAX_ROWS)
    for flow, row_values in zip(shown, values, strict=False):
        table.add_row(str(flow.client), str(flow.server), flow.ports, *map(str, row_values))
    return [table, *render_omitted_count(len(omitted), "flows")] if flows else []


def flows_to_json(result: NetworkFlows, suggestion: str | None, *, all_asked: bool = True) -> JsonObject:
    """Return the JSON report of observed connections. ``suggestion`` is a suggested policy; ``all_asked`` is
    false if a host was unreachable."""
    return build_json_report(
        "flows",
        result,
        "network complete seconds flows dropped unread",
        complete=all_asked and not result.unread,
        suggestion=suggestion,
    )


@to_json_value.register
def _flow_to_json(flow: Flow) -> JsonObject:
    denial = flow.denial and pick_attributes(flow.denial, "direction", rules=flow.denial.numbers)
    return pick_attributes(flow, "client server protocol port connections open denial", denial=denial)


@to_json_value.register
def _party_to_json(party: FlowParty) -> JsonObject:
    """Convert the client or the server of a connection to JSON."""
    return pick_attributes(party, "kind name host address")


def format_suggested_policy(result: NetworkFlows, not_asked: Mapping[str, str]) -> str:
    """Return, as YAML for an inventory, an access policy that allows the observed connections.

    ``not_asked`` maps each unreachable host to the reason, for a comment on what the policy may miss.
    """
    return "".join(
        f"{line}\n"
        for line in (
            *_format_policy_header(result, not_asked),
            "policy:",
            *_format_suggested_rules(result.flows),
        )
    )


def _format_policy_header(result: NetworkFlows, not_asked: Mapping[str, str]) -> Iterator[str]:
    """Yield the YAML comments above a suggested policy, which say what it may miss. ``not_asked`` has the
    reason for each unreachable host."""
    yield f"# Allows just what connection tracking remembered on {result.network}:"
    yield f"# {CONNTRACK_SCOPE}."
    if result.seconds:
        yield f"#{_format_watch_duration(result)}"
    yield "# Add what is rarer, such as backups and cron jobs. It needs `backend: routed`."
    for host, reason in {**not_asked, **result.unread}.items():
        yield f"# INCOMPLETE: {host} was not read in full: {to_safe_line(reason, 200)}"
    left_out = [flow for flow in sum_flows_by_name(result.flows) if not flow.is_named]
    for flow in left_out[:MAX_LEFT_OUT_COMMENTS]:
        yield f"# Left out, as no container has that address: {flow.client} -> {flow.server} {flow.ports}"
    if left_out[MAX_LEFT_OUT_COMMENTS:]:
        yield f"# Left out, too: {len(left_out) - MAX_LEFT_OUT_COMMENTS} more"


def _format_suggested_rules(flows: Sequence[Flow]) -> Iterator[str]:
    for rule in suggest_policy(flows):
        yield _append_yaml_comment(
            f"  - {rule.direction}: {_format_inline_mapping(rule.selector)}", rule.remark
        )
        yield "    allow:" + ("" if rule.allow else " []")
        peer_direction = EGRESS if rule.direction == INGRESS else INGRESS
        for entry in rule.allow:
            peer = [] if entry.peer is None else [f"{peer_direction}: {_format_inline_mapping(entry.peer)}"]
            ports = [f"ports: [{', '.join(entry.ports)}]"] if entry.ports else []
            first, *rest = peer + ports or ["{}"]
            yield _append_yaml_comment(f"      - {first}", entry.remark)
            yield from (f"        {line}" for line in rest)


def _format_inline_mapping(pairs: SelectorKeys) -> str:
    return "{" + ", ".join(f"{key}: {format_yaml_value(value)}" for key, value in pairs) + "}"


def _append_yaml_comment(line: str, remark: str) -> str:
    return f"{line}  # {remark}" if remark else line
