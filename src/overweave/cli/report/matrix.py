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

from overweave.agent.records import FAILED
from overweave.core.grouping import grouped
from overweave.core.not_asked import were_not_asked
from overweave.core.printable import one_line
from overweave.core.wording import counted, listed_first
from overweave.overlay.proof.matrix import (
    EGRESS_STATES,
    RING,
    RING_ABOVE,
    UNMEASURED,
    Cause,
    Cell,
    Matrix,
    Pair,
    Verdict,
    shown_detail,
)

from .numbers import Trouble, label, loss, milliseconds, percent, slowest, trip
from .summed_up import in_json, more, named, split
from .terminal import hung, plain_table

WIDTH = 80
"""The width if there is no terminal."""
SHOWN = 20
"""The most causes that are shown, and the most red pairs, where pairs with the same result count once."""
NAMED = 3
"""How many further pairs with the same result are named."""
NAME = 20
"""The most characters of a host's name in the grid."""

CORNER = "from \\ to"
BAD, ODD, GOOD = "bold red", "yellow", "green"
MARKS: Mapping[Cell, tuple[str, str, str]] = {
    Cell.OK: (".", "ok", GOOD),
    Cell.SLOW: ("~", "SLOW", ODD),
    Cell.ONE_WAY: (">", "ASYMMETRIC", BAD),
    Cell.UNDERLAY: ("U", "UNDERLAY", BAD),
    Cell.OVERLAY: ("O", "OVERLAY", BAD),
    Cell.FAILS: ("X", "RED", BAD),
    Cell.UNMEASURED: ("?", "not measured", ODD),
}
"""One character, a word, and a style."""


def matrix(result: Matrix, width: int = WIDTH, not_asked: Sequence[str] = ()) -> RenderableType:
    """Source hosts down, target hosts across, then everything that the grid can't show. ``not_asked`` are
    hosts that the proof continued without."""
    trouble = Trouble(result)
    return hung(
        [
            *(() if result.alone else _written_out(result, width) or _marks(result, trouble, width)),
            _headline(result, not_asked),
            *_kinds(trouble.kinds),
            *_round_trips(result),
            *_red(result),
            *_underlay_alone_fails(result),
            *_cause_lines(result.causes),
            *_left_out(result),
            *_without_perl(result),
            *_isolation_lines(result),
            *_clear_lines(result),
            *_outside_lines(result),
            *_egress_lines(result),
            *_evidence(result),
        ]
    )


def shorten_names(hosts: Sequence[str]) -> dict[str, str]:
    """Cut the hosts' names for the grid. Names that begin alike show the part where they differ."""
    short = {}
    for cut, alike in grouped((one_line(host, NAME), host) for host in hosts).items():
        start = max(len(commonprefix(alike)) - NAME // 4, 0)  # noqa: RUF071 - these are no paths
        for host in alike:
            rest = host[start:][: NAME // 2]
            short[host] = one_line(f"{host[: NAME // 2 - 1]}…{rest}", NAME) if len(alike) > 1 else cut
    return {host: short[host] for host in hosts}


def _written_out(result: Matrix, width: int) -> list[RenderableType]:
    """The grid with words in its cells; empty if it is too wide."""
    if len(result.hosts) * 6 > width:
        return []
    names = list(shorten_names(result.hosts).values())
    columns = [[_word(result, source, target) for source in result.hosts] for target in result.hosts]
    taken = max([cell_len(CORNER), *map(cell_len, names)])
    for name, column in zip(names, columns, strict=True):
        taken += 2 + max([cell_len(name), *(text.cell_len for text in column)])
    if taken > width:
        return []
    table = plain_table(CORNER, *map(Text, names), no_wrap=True)
    table.columns[0].style = "bold"
    for name, row in zip(names, zip(*columns, strict=True), strict=True):
        table.add_row(Text(name), *row)
    return [table]


def _word(result: Matrix, source: str, target: str) -> Text:
    if source == target:
        return Text("-", style="dim")
    cell, pair = result.cell(source, target), result.pair(source, target)
    _, word, style = MARKS[cell]
    return Text(f"{word} {_measured(cell, pair)}".rstrip() if pair else word, style=style)


def _measured(cell: Cell, pair: Pair) -> str:
    if cell in (Cell.OVERLAY, Cell.FAILS):
        # If all checks failed, the word already says so.
        return " ".join(pair.failed) if len(pair.failed) <= 4 else ""
    if cell not in (Cell.OK, Cell.SLOW):
        return ""
    lost, time = loss(pair), trip(pair)
    if cell is Cell.SLOW and lost:
        return f"{percent(lost)} lost"
    if time is not None:
        return milliseconds(time)
    return one_line(pair.checks["icmp"].detail, 12) if "icmp" in pair.checks else ""


def _marks(result: Matrix, trouble: Trouble, width: int) -> Iterator[RenderableType]:
    """The grid with one character per cell. Its columns have the numbers of its rows."""
    numbers = {host: number for number, host in enumerate(result.hosts, 1)}
    digits = len(str(len(numbers)))
    names = shorten_names(result.hosts)
    margin = digits + 1 + max([len(CORNER) - digits, *map(cell_len, names.values())]) + 1
    room = max(1, (width - margin) // 2)
    hosts = result.hosts if len(result.hosts) <= room else trouble.worst[:room]
    if not hosts:
        yield Text(f"all cells of {len(numbers)} hosts are ok: too many for a grid")
        return
    for digit in range(digits):
        heads = (f"{numbers[host]:>{digits}}"[digit] for host in hosts)
        yield Text(f"{CORNER if digit == digits - 1 else '':<{margin}}{' '.join(heads)}", style="bold")
    for source in hosts:
        line = Text(f"{numbers[source]:>{digits}} ", style="bold")
        line.append(names[source])
        line.append(" " * (margin - line.cell_len))
        for target in hosts:
            mark, _, style = ("-", "", "dim") if source == target else MARKS[result.cell(source, target)]
            line.append(mark, style=style).append(" ")
        line.rstrip()
        yield line
    met = {result.cell(*pair) for pair in permutations(hosts, 2)}
    yield Text("   ".join(f"{MARKS[cell][0]} {label(cell)}" for cell in Cell if cell in met), style="dim")
    if len(hosts) < len(numbers):
        yield Text(
            f"the {len(hosts)} of {len(numbers)} hosts with the most trouble, worst first; all are in --json"
        )


def _headline(result: Matrix, not_asked: Sequence[str]) -> Text:
    if result.alone:
        return Text(result.summary, style=ODD)
    asked = [pair for pair in result.pairs if pair.wanted]
    green = sum(pair.green for pair in asked)
    seconds = f" in {result.seconds:.1f} s" if result.seconds else ""
    between = f", between {one_line(result.endpoints, 100)}" if result.between else ""
    missing = were_not_asked([one_line(host, NAME) for host in not_asked])
    return Text.assemble(
        (
            f"{green} of {len(asked)} directed pairs green",
            "bold green" if result.green else ODD if missing and green == len(asked) else BAD,
        ),
        f" on {one_line(result.network, 100)}{seconds} ({', '.join(result.checks)}){between}",
        (f"; {result.without}" if result.closed else "", ODD),
        (f"; {missing}" if missing else "", BAD),
    )


def _kinds(count: Counter[Cell]) -> Iterator[Text]:
    if set(count) - {Cell.OK}:
        yield Text("cells: " + ", ".join(f"{count[cell]} {label(cell)}" for cell in Cell if count[cell]))


def _round_trips(result: Matrix) -> Iterator[Text]:
    if (worst := slowest(result)) and result.median is not None:
        median, longest = milliseconds(result.median), milliseconds(trip(worst) or 0)
        yield Text(f"round trip: median {median}, worst {longest} ({_pair_name(worst)})")
    if lossy := sorted(filter(loss, result.pairs), key=lambda pair: loss(pair) or 0, reverse=True):
        losses = ", ".join(f"{percent(loss(pair) or 0)} {_pair_name(pair)}" for pair in lossy[:3])
        rest = f", and on {counted(len(lossy) - 3, 'pair')} more" if lossy[3:] else ""
        yield Text(f"loss: {losses}{rest}", style=ODD)


def _red(result: Matrix) -> Iterator[Text]:
    """The red pairs. Pairs with the same results in both planes are shown together."""
    alike = grouped(((_reasons(pair.failed, pair.checks), _under(result, pair)), pair) for pair in result.red)
    for (why, under), (pair, *others) in list(alike.items())[:SHOWN]:
        yield Text.assemble(("  RED ", BAD), f"{_pair_name(pair)}  {why}")
        if under:
            yield Text(f"      underlay: {under}")
        if others:
            yield Text(f"      the same: {listed_first([*map(_pair_name, others)], NAMED)}")
    yield from in_json(sum(len(pairs) for pairs in list(alike.values())[SHOWN:]), indent="  ")


def _under(result: Matrix, pair: Pair) -> str:
    if not pair.underlay:
        return ""
    verdicts = {result.check_title(check): verdict for check, verdict in pair.underlay.items()}
    failed = [result.check_title(check) for check in pair.underlay_failed]
    return _reasons(failed, verdicts) or one_line(f"passes ({', '.join(verdicts)})")


def _reasons(failed: Sequence[str], verdicts: Mapping[str, Verdict]) -> str:
    """What the failed checks saw. Checks that saw the same are shown together."""
    alike = grouped((shown_detail(verdicts.get(check)), check) for check in failed)
    return "; ".join(f"{', '.join(checks)}: {what}" for what, checks in alike.items())


def _underlay_alone_fails(result: Matrix) -> Iterator[Text]:
    odd = [pair for pair in result.pairs if pair.green and pair.underlay_failed]
    if odd:
        checks = sorted({result.check_title(check) for pair in odd for check in pair.underlay_failed})
        yield Text(
            f"the underlay fails and the overlay passes on {counted(len(odd), 'pair')} "
            f"({', '.join(checks)}), as on {_pair_name(odd[0])}",
            style=ODD,
        )


def _cause_lines(causes: Sequence[Cause]) -> Iterator[Text]:
    """Causes that differ only in their place are shown once."""
    alike = grouped(((cause.seen, cause.fix, cause.issues), cause.place) for cause in causes)
    for (what, fix, issues), where in list(alike.items())[:SHOWN]:
        known = f" ({one_line(', '.join(issues))})" if issues else ""
        yield Text.assemble(("cause: ", "bold"), f"{one_line(', '.join(where))}: {one_line(what)}{known}")
        yield Text.assemble(("  fix: ", "bold"), one_line(fix, 2000))
    yield from in_json(len(alike) - SHOWN, "more causes")


def _left_out(result: Matrix) -> Iterator[Text]:
    counts = ", ".join(
        f"{one_line(check)} on {counted(count, 'pair')}" for check, count in result.left_out.items() if count
    )
    if counts:
        yield Text(
            f"left out: {counts}: above {RING_ABOVE} hosts each host makes them with {RING} neighbours only"
        )


def _without_perl(result: Matrix) -> Iterator[Text]:
    if result.impossible:
        yield Text(
            f"not checked: {', '.join(map(one_line, result.impossible))}, and the underlay of these hosts: "
            f"there is no Python on {named([*map(one_line, result.without_perl)])}",
            style="yellow",
        )


def _isolation_lines(result: Matrix) -> Iterator[Text]:
    broken = [tried for tried in result.isolation if tried.reached]
    for tried in broken[:SHOWN]:
        yield Text.assemble(
            ("NOT ISOLATED ", BAD),
            f"{one_line(tried.source)} reaches {one_line(tried.target)}: {one_line(tried.reached)}",
        )
    yield from in_json(len(broken) - SHOWN)
    if result.isolation and not broken:
        count = len(result.isolation)
        yield Text(f"isolation: ok ({count} {'probe was' if count == 1 else 'probes were'} blocked)")


def _clear_lines(result: Matrix) -> Iterator[Text]:
    if not result.traffic:
        return
    shown, left = split([(host, sent) for host, sent in result.traffic.items() if sent.wrong])
    for host, sent in shown:
        yield Text.assemble(("NOT ENCRYPTED ", BAD), f"{one_line(host, 100)}: {one_line(sent.wrong)}")
    yield from more(len(left), "hosts")
    yield Text(
        f"clear: {counted(result.clear, 'packet')}, {result.encrypted} encrypted ({result.encryption})",
        style=BAD if result.clear or not result.encrypted else "",
    )


def _egress_lines(result: Matrix) -> Iterator[Text]:
    """What failed is among the causes."""
    count = Counter(one.state for one in result.egress)
    if words := [
        f"{count[state]} {state}" for state in EGRESS_STATES if count[state] and state != UNMEASURED
    ]:
        yield Text(f"egress from the anchors: {', '.join(words)}", style=BAD if count[FAILED] else "")
    unmeasured = grouped((one.detail, one.source) for one in result.egress if one.state == UNMEASURED)
    for why, hosts in list(unmeasured.items())[:NAMED]:
        yield Text(f"egress was not measured on {named([*map(one_line, hosts)])}: {one_line(why)}", style=ODD)
    yield from in_json(sum(map(len, list(unmeasured.values())[NAMED:])), "more hosts")


def _evidence(result: Matrix) -> Iterator[Text]:
    if result.evidence:
        vnis = sorted({str(e.vni) for e in result.evidence.values()})
        sent = sum(e.sent for e in result.evidence.values())
        received = sum(e.received for e in result.evidence.values())
        yield Text(
            f"through VXLAN: VNI {', '.join(vnis)}, {counted(len(result.evidence), 'VTEP')}, "
            f"{sent} packets out and {received} in while it was checked"
        )


def _pair_name(pair: Pair) -> str:
    return f"{one_line(pair.source, 100)} -> {one_line(pair.target, 100)}"


def _outside_lines(result: Matrix) -> Iterator[Text]:
    for tried in result.outside:
        if tried.wanted and not tried.reached:
            yield Text(f"NOT REACHED: from {tried.source} to {tried.target}", style="bold red")
    must = [tried for tried in result.outside if tried.wanted]
    if must and all(tried.reached for tried in must):
        yield Text(f"outside: all {len(must)} probes reached the hosts' own addresses")
    others = [tried for tried in result.outside if not tried.wanted]
    for word, reached in (("reached", True), ("not reached", False)):
        pairs = [f"{t.source} to {t.target}" for t in others if t.reached is reached]
        if pairs:
            yield Text(f"outside, {word}, as may be: {listed_first(pairs, NAMED)}", style="dim")
