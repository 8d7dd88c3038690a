"""Flows for people, for ``--json``, and as a policy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.policy import EGRESS, INGRESS
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.networks.flows.model import Flow, Flows, Party, by_names
from overweave.networks.flows.suggest import Keys, suggest

from .cuts import rules
from .new_inventory import yaml_value
from .serialise import Data, keys, plain, report
from .summed_up import more, split
from .terminal import Hanging, plain_table

MOST_ROWS, MOST_LEFT_OUT = 100, 10
REMEMBERED = "open connections, and those that ended within about two minutes"


def text(result: Flows) -> RenderableType:
    flows, dropped = by_names(result.flows), by_names(result.dropped)
    parts: list[RenderableType] = [Text(f"{counted(len(flows), 'flow')} on {result.network}", style="bold")]
    parts += _table(flows, ("connections", "open"), [(f.connections, f.open) for f in flows])
    parts += [_note(f"Connection tracking knows only {REMEMBERED}.{_watched(result)}")]
    if not all(flow.is_named for flow in flows):
        parts += [
            _note("A bare address of the network has no container now, or one on a host that was not read.")
        ]
    if dropped:
        parts += [Text(), Text("dropped by the policy within the last hour", style="bold")]
        whys = [(rules(flow.denial.numbers) if flow.denial else "allowed now",) for flow in dropped]
        parts += _table(dropped, ("by",), whys)
        parts += [_note("These are the names and rules of now: an address may have had another owner.")]
    parts += [Text(f"{host} was not read in full: {why}", "bold red") for host, why in result.unread.items()]
    return Group(*parts)


def _note(words: str) -> RenderableType:
    return Hanging(Text(words, style="dim"), 0)


def _watched(result: Flows) -> str:
    return f" It was watched for {result.seconds:g} s." * bool(result.seconds)


def _table(
    flows: Sequence[Flow], columns: Sequence[str], values: Sequence[tuple[object, ...]]
) -> list[RenderableType]:
    table = plain_table("client", "server", overflow="fold")
    for column in ("port", *columns):
        table.add_column(column, no_wrap=True, justify="left" if column in ("port", "by") else "right")
    shown, left = split(flows, MOST_ROWS)
    for flow, its in zip(shown, values, strict=False):
        table.add_row(str(flow.client), str(flow.server), flow.ports, *map(str, its))
    return [table, *more(len(left), "flows")] if flows else []


def data(result: Flows, suggestion: str | None, *, all_asked: bool = True) -> Data:
    return report(
        "flows",
        result,
        "network complete seconds flows dropped unread",
        complete=all_asked and not result.unread,
        suggestion=suggestion,
    )


@plain.register
def _flow(flow: Flow) -> Data:
    denial = flow.denial and keys(flow.denial, "direction", rules=flow.denial.numbers)
    return keys(flow, "client server protocol port connections open denial", denial=denial)


@plain.register
def _party(party: Party) -> Data:
    return keys(party, "kind name host address")


def policy(result: Flows, not_asked: Mapping[str, str]) -> str:
    """The key of an inventory, as YAML."""
    return "".join(f"{line}\n" for line in (*_head(result, not_asked), "policy:", *_rules(result.flows)))


def _head(result: Flows, not_asked: Mapping[str, str]) -> Iterator[str]:
    yield f"# Allows just what connection tracking remembered on {result.network}:"
    yield f"# {REMEMBERED}."
    if result.seconds:
        yield f"#{_watched(result)}"
    yield "# Add what is rarer, such as backups and cron jobs. It needs `backend: routed`."
    for host, why in {**not_asked, **result.unread}.items():
        yield f"# INCOMPLETE: {host} was not read in full: {one_line(why, 200)}"
    left_out = [flow for flow in by_names(result.flows) if not flow.is_named]
    for flow in left_out[:MOST_LEFT_OUT]:
        yield f"# Left out, as no container has that address: {flow.client} -> {flow.server} {flow.ports}"
    if left_out[MOST_LEFT_OUT:]:
        yield f"# Left out, too: {len(left_out) - MOST_LEFT_OUT} more"


def _rules(flows: Sequence[Flow]) -> Iterator[str]:
    for rule in suggest(flows):
        yield _remarked(f"  - {rule.direction}: {_mapping(rule.selector)}", rule.remark)
        yield "    allow:" + " []" * (not rule.allow)
        other = EGRESS if rule.direction == INGRESS else INGRESS
        for entry in rule.allow:
            peer = [] if entry.peer is None else [f"{other}: {_mapping(entry.peer)}"]
            ports = [f"ports: [{', '.join(entry.ports)}]"] if entry.ports else []
            first, *rest = peer + ports or ["{}"]
            yield _remarked(f"      - {first}", entry.remark)
            yield from (f"        {line}" for line in rest)


def _mapping(pairs: Keys) -> str:
    return "{" + ", ".join(f"{key}: {yaml_value(value)}" for key, value in pairs) + "}"


def _remarked(line: str, remark: str) -> str:
    return f"{line}  # {remark}" if remark else line
