"""The matrix on a terminal: the grid, what failed in which plane, why, and the evidence.

People can read it at 80 columns and without colour. Cells have words if these fit, or else a single
character. If a fleet is too large even for that, the grid has only the hosts with the most trouble.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from os.path import commonprefix

from rich.cells import cell_len
from rich.console import RenderableType
from rich.text import Text

from overweave.agent.model.records import FAILED
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import (
    EGRESS_STATES,
    MAX_FULL_MESH_HOSTS,
    RING_PEER_COUNT,
    UNMEASURED,
    Cause,
    Matrix,
    PairResult,
    PairState,
    format_verdict_detail,
)
from overweave.cli.report.terminal import apply_hanging_indent, create_plain_table
from overweave.cli.report.truncation import (
    format_host_names,
    render_json_only_count,
    render_omitted_count,
    split_at_limit,
)
from overweave.core.grouping import group_by_key
from overweave.core.not_asked import format_not_asked
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count, join_first_items

from .numbers import (
    TroubleCounts,
    find_slowest_pair,
    format_milliseconds,
    format_percent,
    get_cell_label,
    get_packet_loss,
    get_round_trip_ms,
)
from .unseen import describe_unseen_hosts

DEFAULT_WIDTH = 80
"""The width if there is no terminal."""
MAX_SHOWN = 20
"""The maximum number of causes, and of red pairs, that are shown. Pairs with the same result count once."""
MAX_NAMED_PAIRS = 3
"""How many further pairs with the same result are named."""
MAX_NAME_LENGTH = 20
"""The maximum length of a host's name in the grid."""

CORNER_LABEL = "from \\ to"
BAD_STYLE, WARNING_STYLE, GOOD_STYLE = "bold red", "yellow", "green"
MARKS: Mapping[PairState, tuple[str, str, str]] = {
    PairState.OK: (".", "ok", GOOD_STYLE),
    PairState.SLOW: ("~", "SLOW", WARNING_STYLE),
    PairState.ONE_WAY: (">", "ASYMMETRIC", BAD_STYLE),
    PairState.UNDERLAY: ("U", "UNDERLAY", BAD_STYLE),
    PairState.OVERLAY: ("O", "OVERLAY", BAD_STYLE),
    PairState.FAILS: ("X", "RED", BAD_STYLE),
    PairState.UNMEASURED: ("?", "not measured", WARNING_STYLE),
}
"""The character, the word and the style for each kind of cell."""


def matrix(
    result: Matrix, width: int = DEFAULT_WIDTH, not_asked: Sequence[str] = (), *, grid: bool = True
) -> RenderableType:
    """Render a connectivity test as a grid of source hosts (rows) and target hosts (columns), followed by
    failures, causes and statistics.

    ``not_asked`` are the unreachable hosts that the test skipped.
    """
    trouble = TroubleCounts(result)
    return apply_hanging_indent(
        [
            *(
                ()
                if result.alone or not grid
                else _render_word_grid(result, width) or _render_compact_grid(result, trouble, width)
            ),
            _render_headline(result, not_asked),
            *_render_cell_counts(trouble.kinds),
            *_render_latency_and_loss(result),
            *_render_red_pairs(result),
            *_render_underlay_only_failures(result),
            *_render_causes(result.causes),
            *_render_skipped_checks(result),
            *_render_no_python_warning(result),
            *(Text(line, style=WARNING_STYLE) for line in describe_unseen_hosts(result)),
            *_render_isolation(result),
            *_render_cleartext_counts(result),
            *_render_outside_probes(result),
            *_render_egress(result),
            *_render_vxlan_evidence(result),
        ]
    )


def shorten_names(hosts: Sequence[str]) -> dict[str, str]:
    """Map each host name to a short label for the result grid. Names that would be equal when truncated
    keep the part where they differ."""
    short = {}
    for truncated, alike in group_by_key(
        (to_safe_line(host, MAX_NAME_LENGTH), host) for host in hosts
    ).items():
        start = max(len(commonprefix(alike)) - MAX_NAME_LENGTH // 4, 0)  # noqa: RUF071 - these are no paths
        for host in alike:
            rest = host[start:][: MAX_NAME_LENGTH // 2]
            short[host] = (
                to_safe_line(f"{host[: MAX_NAME_LENGTH // 2 - 1]}…{rest}", MAX_NAME_LENGTH)
                if len(alike) > 1
                else truncated
            )
    return {host: short[host] for host in hosts}


def _render_word_grid(result: Matrix, width: int) -> list[RenderableType]:
    """Render the host-to-host grid with a status word in each cell, or return [] if that exceeds
    ``width``."""
    if len(result.hosts) * 6 > width:
        return []
    names = list(shorten_names(result.hosts).values())
    columns = [
        [_render_word_cell(result, source, target) for source in result.hosts] for target in result.hosts
    ]
    needed_width = max([cell_len(CORNER_LABEL), *map(cell_len, names)])
    for name, column in zip(names, columns, strict=True):
        needed_width += 2 + max([cell_len(name), *(text.cell_len for text in column)])
    if needed_width > width:
        return []
    table = create_plain_table(CORNER_LABEL, *map(Text, names), no_wrap=True)
    table.columns[0].style = "bold"
    for name, row in zip(names, zip(*columns, strict=True), strict=True):
        table.add_row(Text(name), *row)
    return [table]


def _render_word_cell(result: Matrix, source: str, target: str) -> Text:
    """Render one host pair's grid cell as a status word with a detail, such as "ok 0.31 ms"."""
    if source == target:
        return Text("-", style="dim")
    cell, pair = result.cell(source, target), result.pair(source, target)
    _, word, style = MARKS[cell]
    return Text(f"{word} {_format_cell_detail(cell, pair)}".rstrip() if pair else word, style=style)


def _format_cell_detail(cell: PairState, pair: PairResult) -> str:
    """Return the text that follows the status, such as "ok", in a host pair's grid cell: the failed
    checks, the packet loss or the round-trip time."""
    if cell in (PairState.OVERLAY, PairState.FAILS):
        # If all checks failed, the word already says so.
        return " ".join(pair.failed) if len(pair.failed) <= 4 else ""
    if cell not in (PairState.OK, PairState.SLOW):
        return ""
    lost, time = get_packet_loss(pair), get_round_trip_ms(pair)
    if cell is PairState.SLOW and lost:
        return f"{format_percent(lost)} lost"
    if time is not None:
        return format_milliseconds(time)
    return to_safe_line(pair.checks["icmp"].detail, 12) if "icmp" in pair.checks else ""


def _render_compact_grid(result: Matrix, trouble: TroubleCounts, width: int) -> Iterator[RenderableType]:
    """Render the grid with one character per cell. The columns are headed by the numbers of the rows."""
    numbers = {host: number for number, host in enumerate(result.hosts, 1)}
    digits = len(str(len(numbers)))
    names = shorten_names(result.hosts)
    margin = digits + 1 + max([len(CORNER_LABEL) - digits, *map(cell_len, names.values())]) + 1
    max_columns = max(1, (width - margin) // 2)
    hosts = result.hosts if len(result.hosts) <= max_columns else trouble.worst[:max_columns]
    if not hosts:
        yield Text(f"all cells of {len(numbers)} hosts are ok: too many for a grid")
        return
    for digit in range(digits):
        header_digits = (f"{numbers[host]:>{digits}}"[digit] for host in hosts)
        yield Text(
            f"{CORNER_LABEL if digit == digits - 1 else '':<{margin}}{' '.join(header_digits)}", style="bold"
        )
    for source in hosts:
        line = Text(f"{numbers[source]:>{digits}} ", style="bold")
        line.append(names[source])
        line.append(" " * (margin - line.cell_len))
        for target in hosts:
            mark, _, style = ("-", "", "dim") if source == target else MARKS[result.cell(source, target)]
            line.append(mark, style=style).append(" ")
        line.rstrip()
        yield line
    shown_cells = {result.cell(*pair) for pair in permutations(hosts, 2)}
    yield Text(
        "   ".join(f"{MARKS[cell][0]} {get_cell_label(cell)}" for cell in PairState if cell in shown_cells),
        style="dim",
    )
    if len(hosts) < len(numbers):
        yield Text(
            f"the {len(hosts)} of {len(numbers)} hosts with the most trouble, worst first; all are in --json"
        )


def _render_headline(result: Matrix, not_asked: Sequence[str]) -> Text:
    """Render the line that says how many host pairs passed. ``not_asked`` are the unreachable hosts."""
    if result.alone:
        return Text(result.summary, style=WARNING_STYLE)
    asked = [pair for pair in result.pairs if pair.wanted]
    green = sum(pair.green for pair in asked)
    seconds = f" in {result.seconds:.1f} s" if result.seconds else ""
    between = f", between {to_safe_line(result.endpoints, 100)}" if result.between else ""
    missing = format_not_asked([to_safe_line(host, MAX_NAME_LENGTH) for host in not_asked])
    return Text.assemble(
        (
            f"{green} of {len(asked)} directed pairs green",
            "bold green" if result.green else WARNING_STYLE if missing and green == len(asked) else BAD_STYLE,
        ),
        f" on {to_safe_line(result.network, 100)}{seconds} ({', '.join(result.checks)}){between}",
        (f"; {result.without}" if result.closed else "", WARNING_STYLE),
        (f"; {missing}" if missing else "", BAD_STYLE),
    )


def _render_cell_counts(count: Counter[PairState]) -> Iterator[Text]:
    """Yield a line with the number of host pairs in each state, unless all are ok."""
    if set(count) - {PairState.OK}:
        yield Text(
            "cells: "
            + ", ".join(f"{count[cell]} {get_cell_label(cell)}" for cell in PairState if count[cell])
        )


def _render_latency_and_loss(result: Matrix) -> Iterator[Text]:
    if (worst := find_slowest_pair(result)) and result.median is not None:
        median, longest = (
            format_milliseconds(result.median),
            format_milliseconds(get_round_trip_ms(worst) or 0),
        )
        yield Text(f"round trip: median {median}, worst {longest} ({_format_pair_name(worst)})")
    if lossy := sorted(
        filter(get_packet_loss, result.pairs), key=lambda pair: get_packet_loss(pair) or 0, reverse=True
    ):
        losses = ", ".join(
            f"{format_percent(get_packet_loss(pair) or 0)} {_format_pair_name(pair)}" for pair in lossy[:3]
        )
        rest = f", and on {format_count(len(lossy) - 3, 'pair')} more" if lossy[3:] else ""
        yield Text(f"loss: {losses}{rest}", style=WARNING_STYLE)


def _render_red_pairs(result: Matrix) -> Iterator[Text]:
    """Yield lines for the failed pairs. Pairs with the same overlay and underlay results are shown
    together."""
    alike = group_by_key(
        ((_format_failure_reasons(pair.failed, pair.checks), _format_underlay_result(result, pair)), pair)
        for pair in result.red
    )
    for (reasons, underlay_text), (pair, *others) in list(alike.items())[:MAX_SHOWN]:
        yield Text.assemble(("  RED ", BAD_STYLE), f"{_format_pair_name(pair)}  {reasons}")
        if underlay_text:
            yield Text(f"      underlay: {underlay_text}")
        if others:
            yield Text(
                f"      the same: {join_first_items([*map(_format_pair_name, others)], MAX_NAMED_PAIRS)}"
            )
    yield from render_json_only_count(
        sum(len(pairs) for pairs in list(alike.values())[MAX_SHOWN:]), indent="  "
    )


def _format_underlay_result(result: Matrix, pair: PairResult) -> str:
    if not pair.underlay:
        return ""
    verdicts = {result.check_title(check): verdict for check, verdict in pair.underlay.items()}
    failed = [result.check_title(check) for check in pair.underlay_failed]
    return _format_failure_reasons(failed, verdicts) or to_safe_line(f"passes ({', '.join(verdicts)})")


def _format_failure_reasons(failed: Sequence[str], verdicts: Mapping[str, Verdict]) -> str:
    """Describe what the failed checks saw. Checks that saw the same are shown together."""
    alike = group_by_key((format_verdict_detail(verdicts.get(check)), check) for check in failed)
    return "; ".join(f"{', '.join(checks)}: {detail}" for detail, checks in alike.items())


def _render_underlay_only_failures(result: Matrix) -> Iterator[Text]:
    """Yield a warning about host pairs whose host-to-host checks fail although their containers' checks
    pass."""
    affected = [pair for pair in result.pairs if pair.green and pair.underlay_failed]
    if affected:
        checks = sorted({result.check_title(check) for pair in affected for check in pair.underlay_failed})
        yield Text(
            f"the underlay fails and the overlay passes on {format_count(len(affected), 'pair')} "
            f"({', '.join(checks)}), as on {_format_pair_name(affected[0])}",
            style=WARNING_STYLE,
        )


def _render_causes(causes: Sequence[Cause]) -> Iterator[Text]:
    """Yield lines for each diagnosed cause of failures and its fix. A cause found in several places is
    shown once, with all of them."""
    alike = group_by_key(((cause.seen, cause.fix, cause.issues), cause.place) for cause in causes)
    for (seen, fix, issues), places in list(alike.items())[:MAX_SHOWN]:
        known_issues = f" ({to_safe_line(', '.join(issues))})" if issues else ""
        yield Text.assemble(
            ("cause: ", "bold"), f"{to_safe_line(', '.join(places))}: {to_safe_line(seen)}{known_issues}"
        )
        yield Text.assemble(("  fix: ", "bold"), to_safe_line(fix, 2000))
    yield from render_json_only_count(len(alike) - MAX_SHOWN, "more causes")


def _render_skipped_checks(result: Matrix) -> Iterator[Text]:
    counts = ", ".join(
        f"{to_safe_line(check)} on {format_count(count, 'pair')}"
        for check, count in result.left_out.items()
        if count
    )
    if counts:
        yield Text(
            f"left out: {counts}: above {MAX_FULL_MESH_HOSTS} hosts each host makes them with "
            f"{RING_PEER_COUNT} neighbours only"
        )


def _render_no_python_warning(result: Matrix) -> Iterator[Text]:
    """Yield a warning about any checks that could not run because hosts have no Python."""
    if result.impossible:
        yield Text(
            f"not checked: {', '.join(map(to_safe_line, result.impossible))}, and the underlay of these "
            f"hosts: there is no Python on {format_host_names([*map(to_safe_line, result.without_perl)])}",
            style="yellow",
        )


def _render_isolation(result: Matrix) -> Iterator[Text]:
    """Yield the results of the probes that network isolation should have blocked."""
    broken = [probe for probe in result.isolation if probe.reached]
    for tried in broken[:MAX_SHOWN]:
        yield Text.assemble(
            ("NOT ISOLATED ", BAD_STYLE),
            f"{to_safe_line(tried.source)} reaches {to_safe_line(tried.target)}: "
            f"{to_safe_line(tried.reached)}",
        )
    yield from render_json_only_count(len(broken) - MAX_SHOWN)
    if result.isolation and not broken:
        count = len(result.isolation)
        yield Text(f"isolation: ok ({count} {'probe was' if count == 1 else 'probes were'} blocked)")


def _render_cleartext_counts(result: Matrix) -> Iterator[Text]:
    """Yield how many packets left the hosts unencrypted and encrypted, naming the hosts at fault."""
    if not result.traffic:
        return
    shown, omitted = split_at_limit([(host, sent) for host, sent in result.traffic.items() if sent.wrong])
    for host, sent in shown:
        yield Text.assemble(
            ("NOT ENCRYPTED ", BAD_STYLE), f"{to_safe_line(host, 100)}: {to_safe_line(sent.wrong)}"
        )
    yield from render_omitted_count(len(omitted), "hosts")
    yield Text(
        f"clear: {format_count(result.clear, 'packet')}, {result.encrypted} encrypted ({result.encryption})",
        style=BAD_STYLE if result.clear or not result.encrypted else "",
    )


def _render_egress(result: Matrix) -> Iterator[Text]:
    """Yield a summary of the egress probes. The details of failures are shown among the causes."""
    count = Counter(probe.state for probe in result.egress)
    if parts := [
        f"{count[state]} {state}" for state in EGRESS_STATES if count[state] and state != UNMEASURED
    ]:
        yield Text(f"egress from the anchors: {', '.join(parts)}", style=BAD_STYLE if count[FAILED] else "")
    unmeasured = group_by_key(
        (probe.detail, probe.source) for probe in result.egress if probe.state == UNMEASURED
    )
    for reason, hosts in list(unmeasured.items())[:MAX_NAMED_PAIRS]:
        yield Text(
            f"egress was not measured on {format_host_names([*map(to_safe_line, hosts)])}: "
            f"{to_safe_line(reason)}",
            style=WARNING_STYLE,
        )
    yield from render_json_only_count(
        sum(map(len, list(unmeasured.values())[MAX_NAMED_PAIRS:])), "more hosts"
    )


def _render_vxlan_evidence(result: Matrix) -> Iterator[Text]:
    """Yield the VNIs and packet counters which show that the test's traffic went through VXLAN."""
    if result.evidence:
        vnis = sorted({str(e.vni) for e in result.evidence.values()})
        sent = sum(e.sent for e in result.evidence.values())
        received = sum(e.received for e in result.evidence.values())
        yield Text(
            f"through VXLAN: VNI {', '.join(vnis)}, {format_count(len(result.evidence), 'VTEP')}, "
            f"{sent} packets out and {received} in while it was checked"
        )


def _format_pair_name(pair: PairResult) -> str:
    return f"{to_safe_line(pair.source, 100)} -> {to_safe_line(pair.target, 100)}"


def _render_outside_probes(result: Matrix) -> Iterator[Text]:
    """Yield the results of the probes to addresses outside the container network."""
    for tried in result.outside:
        if tried.wanted and not tried.reached:
            yield Text(f"NOT REACHED: from {tried.source} to {tried.target}", style="bold red")
    required = [probe for probe in result.outside if probe.wanted]
    if required and all(probe.reached for probe in required):
        yield Text(f"outside: all {len(required)} probes reached the hosts' own addresses")
    optional = [probe for probe in result.outside if not probe.wanted]
    for word, reached in (("reached", True), ("not reached", False)):
        pairs = [f"{t.source} to {t.target}" for t in optional if t.reached is reached]
        if pairs:
            yield Text(f"outside, {word}, as may be: {join_first_items(pairs, MAX_NAMED_PAIRS)}", style="dim")
