"""The matrix on a terminal: the grid, what failed in which plane, why, and the evidence.

People can read it at 80 columns and without colour. Cells have words if these fit, or else a single
character. If a fleet is too large even for that, the grid has only the hosts with the most trouble.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from rich.cells import cell_len
from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from overweave.core.not_asked import were_not_asked
from overweave.core.printable import one_line
from overweave.overlay.proof.matrix import RING, RING_ABOVE, Cause, Cell, Matrix, Pair, Verdict, shown_detail

from .hanging import hung
from .numbers import loss, milliseconds, percent, trip
from .summed_up import more as more_line
from .summed_up import named, split
from .trouble import Trouble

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
    Cell.ONE_WAY: (">", "ONE WAY", BAD),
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
            *_passes_in_spite(result),
            *_cause_lines(result.causes),
            *_left_out(result),
            *_without_perl(result),
            *_isolation_lines(result),
            *_clear_lines(result),
            *_outside_lines(result),
            *_evidence(result),
        ]
    )


def _written_out(result: Matrix, width: int) -> list[RenderableType]:
    """The grid with words in its cells; empty if it is too wide."""
    if len(result.hosts) * 6 > width:
        return []
    names = [one_line(host, NAME) for host in result.hosts]
    columns = [[_word(result, source, target) for source in result.hosts] for target in result.hosts]
    taken = max([cell_len(CORNER), *map(cell_len, names)])
    for name, column in zip(names, columns, strict=True):
        taken += 2 + max([cell_len(name), *(text.cell_len for text in column)])
    if taken > width:
        return []
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    table.add_column(CORNER, style="bold", no_wrap=True)
    for name in names:
        table.add_column(Text(name), no_wrap=True)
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
    label = digits + 1 + max([len(CORNER) - digits, *(cell_len(one_line(h, NAME)) for h in numbers)]) + 1
    room = max(1, (width - label) // 2)
    hosts = result.hosts if len(result.hosts) <= room else trouble.worst[:room]
    if not hosts:
        yield Text(f"all cells of {len(numbers)} hosts are ok: too many for a grid")
        return
    for digit in range(digits):
        heads = (f"{numbers[host]:>{digits}}"[digit] for host in hosts)
        yield Text(f"{CORNER if digit == digits - 1 else '':<{label}}{' '.join(heads)}", style="bold")
    met = set()
    for source in hosts:
        line = Text(f"{numbers[source]:>{digits}} ", style="bold")
        line.append(one_line(source, NAME))
        line.append(" " * (label - line.cell_len))
        for target in hosts:
            cell = result.cell(source, target)
            mark, _, style = ("-", "", "dim") if source == target else MARKS[cell]
            if source != target:
                met.add(cell)
            line.append(mark, style=style)
            line.append(" ")
        line.rstrip()
        yield line
    yield Text("   ".join(f"{MARKS[cell][0]} {cell}" for cell in Cell if cell in met), style="dim")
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
        yield Text("cells: " + ", ".join(f"{count[cell]} {cell}" for cell in Cell if count[cell]))


def _round_trips(result: Matrix) -> Iterator[Text]:
    times = [(time, pair) for pair in result.pairs if (time := trip(pair)) is not None]
    if times and result.median is not None:
        worst, pair = max(times, key=lambda entry: entry[0])
        yield Text(
            f"round trip: median {milliseconds(result.median)}, "
            f"worst {milliseconds(worst)} ({_pair_name(pair)})"
        )
    lossy = sorted(
        ((share, pair) for pair in result.pairs if (share := loss(pair))),
        key=lambda entry: entry[0],
        reverse=True,
    )
    if lossy:
        losses = ", ".join(f"{percent(share)} {_pair_name(pair)}" for share, pair in lossy[:3])
        left = len(lossy) - 3
        more = f", and on {left} pair{'s' * (left > 1)} more" if left > 0 else ""
        yield Text(f"loss: {losses}{more}", style=ODD)


def _red(result: Matrix) -> Iterator[Text]:
    """The red pairs. Pairs with the same results in both planes are shown together."""
    alike: dict[tuple[str, str], list[Pair]] = {}
    for pair in result.red:
        alike.setdefault((_reasons(pair.failed, pair.checks), _under(pair)), []).append(pair)
    for (why, under), (pair, *others) in list(alike.items())[:SHOWN]:
        yield Text.assemble(("  RED ", BAD), f"{_pair_name(pair)}  {why}")
        if under:
            yield Text(f"      underlay: {under}")
        if others:
            more = f" and {len(others) - NAMED} more" if len(others) > NAMED else ""
            yield Text(f"      the same: {', '.join(map(_pair_name, others[:NAMED]))}{more}")
    left = sum(len(pairs) for pairs in list(alike.values())[SHOWN:])
    if left:
        yield Text(f"  … and {left} more; all are in --json")


def _under(pair: Pair) -> str:
    if not pair.underlay:
        return ""
    return _reasons(pair.underlay_failed, pair.underlay) or one_line(f"passes ({', '.join(pair.underlay)})")


def _reasons(failed: Sequence[str], verdicts: Mapping[str, Verdict]) -> str:
    """What the failed checks saw. Checks that saw the same are shown together."""
    alike: dict[str, list[str]] = {}
    for check in failed:
        alike.setdefault(shown_detail(verdicts.get(check)), []).append(check)
    return "; ".join(f"{', '.join(checks)}: {what}" for what, checks in alike.items())


def _passes_in_spite(result: Matrix) -> Iterator[Text]:
    odd = [pair for pair in result.pairs if pair.green and pair.underlay_failed]
    if odd:
        checks = sorted({check for pair in odd for check in pair.underlay_failed})
        yield Text(
            f"the underlay fails and the overlay passes on {_count_pairs(len(odd))} ({', '.join(checks)}), "
            f"as on {_pair_name(odd[0])}",
            style=ODD,
        )


def _cause_lines(causes: Sequence[Cause]) -> Iterator[Text]:
    """Causes that differ only in their place are shown once."""
    alike: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for cause in causes:
        alike.setdefault((cause.seen, cause.fix, cause.issues), []).append(cause.place)
    for (what, fix, issues), where in list(alike.items())[:SHOWN]:
        known = f" ({one_line(', '.join(issues))})" if issues else ""
        yield Text.assemble(("cause: ", "bold"), f"{one_line(', '.join(where))}: {one_line(what)}{known}")
        yield Text.assemble(("  fix: ", "bold"), one_line(fix, 2000))
    if len(alike) > SHOWN:
        yield Text(f"… and {len(alike) - SHOWN} more causes; all are in --json")


def _left_out(result: Matrix) -> Iterator[Text]:
    counts = ", ".join(
        f"{one_line(check)} on {_count_pairs(count)}" for check, count in result.left_out.items() if count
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
    if len(broken) > SHOWN:
        yield Text(f"… and {len(broken) - SHOWN} more; all are in --json")
    if result.isolation and not broken:
        count = len(result.isolation)
        yield Text(f"isolation: ok ({count} {'probe was' if count == 1 else 'probes were'} blocked)")


def _clear_lines(result: Matrix) -> Iterator[Text]:
    if not result.traffic:
        return
    shown, left = split([(host, sent) for host, sent in result.traffic.items() if sent.wrong])
    for host, sent in shown:
        yield Text.assemble(("NOT ENCRYPTED ", BAD), f"{one_line(host, 100)}: {one_line(sent.wrong)}")
    yield from more_line(len(left), "hosts")
    yield Text(
        f"clear: {_count(result.clear, 'packet')}, {result.encrypted} encrypted ({result.encryption})",
        style=BAD if result.clear or not result.encrypted else "",
    )


def _evidence(result: Matrix) -> Iterator[Text]:
    if result.evidence:
        vnis = sorted({str(e.vni) for e in result.evidence.values()})
        sent = sum(e.sent for e in result.evidence.values())
        received = sum(e.received for e in result.evidence.values())
        yield Text(
            f"through VXLAN: VNI {', '.join(vnis)}, {len(result.evidence)} VTEPs, "
            f"{sent} packets out and {received} in while it was checked"
        )


def _count_pairs(count: int) -> str:
    return _count(count, "pair")


def _count(count: int, what: str) -> str:
    return f"{count} {what}{'' if count == 1 else 's'}"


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
            more = f" and {len(pairs) - 3} more" if len(pairs) > 3 else ""
            yield Text(f"outside, {word}, as may be: {', '.join(pairs[:3])}{more}", style="dim")
