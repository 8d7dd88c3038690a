"""The curves of `growth` as SVG. Both axes are logarithmic, so a slope is an exponent."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import ceil, log10
from typing import NamedTuple

from overweave.cli.report import svg


class Cost(NamedTuple):
    seconds: float
    megabytes: float


Curves = dict[str, dict[str, list[Cost]]]
"""By backend and work, a cost for each size of the fleet."""
AXES = (("processor time, s", -3), ("added memory, MB", 0))
"""For each field of a cost: its title, and the power of ten at the bottom."""
COLOURS = ("#d55e00", "#0072b2", "#56b4e9", "#cc79a7", "#009e73", "#e69f00", "#8c6bb1")
WIDTH, HEIGHT = 260, 200
STYLE = """\
.page { fill: var(--page); } .grid { stroke: var(--edge); } .soft { fill: var(--soft); }
polyline { fill: none; stroke-width: 2; } .guide { stroke: var(--soft); stroke-dasharray: 3 4; }
"""


def picture(counts: Sequence[int], curves: Curves) -> str:
    parts = ["<title>Time and memory by the number of hosts, with 20 containers each</title>"]
    for row, (axis, low) in enumerate(AXES):
        most = max(cost[row] for works in curves.values() for costs in works.values() for cost in costs)
        powers = range(low, ceil(log10(max(most, 10 ** (low + 1)))) + 1)
        for column, (backend, works) in enumerate(curves.items()):
            parts.append(f'<g transform="translate({60 + column * 350} {40 + row * 275})">')
            parts.append(f'<text y="-14" font-weight="600">{backend}: {axis}</text>')
            parts += _panel(counts, [[cost[row] for cost in costs] for costs in works.values()], powers)
            parts.append("</g>")
    for at, (title, colour) in enumerate(zip(next(iter(curves.values())), COLOURS, strict=True)):
        parts.append(f'<circle cx="710" cy="{46 + at * 24}" r="5" fill="{colour}"/>')
        parts.append(f'<text x="722" y="{50 + at * 24}">{title}</text>')
    notes = ("dashed slopes: as hosts,", "and as pairs of hosts", "", "less than 1 MB is", "drawn as 1 MB")
    parts += (
        f'<text class="soft" x="705" y="{230 + at * 18}">{note}</text>' for at, note in enumerate(notes)
    )
    return svg.build_svg_document(STYLE, 880, 550, parts)


def _panel(counts: Sequence[int], lines: Sequence[Sequence[float]], powers: range) -> Iterator[str]:
    bottom, span = 10.0 ** powers[0], counts[-1] / counts[0]

    def x(count: float) -> int:
        return round(WIDTH * log10(count / counts[0]) / log10(span))

    def y(value: float) -> int:
        return round(HEIGHT * (1 - log10(max(value / bottom, 1)) / (len(powers) - 1)))

    for value in (10.0**power for power in powers):
        yield f'<path class="grid" d="M0 {y(value)}H{WIDTH}"/>'
        yield f'<text class="soft" x="-8" y="{y(value) + 4}" text-anchor="end">{value:g}</text>'
    for count in counts:
        yield f'<text class="soft" x="{x(count)}" y="{HEIGHT + 20}" text-anchor="middle">{count} hosts</text>'
    for exponent in (1, 2):
        factor = min(span, 10 ** ((len(powers) - 1) / exponent))
        yield f'<path class="guide" d="M0 {HEIGHT}L{x(counts[0] * factor)} {y(bottom * factor**exponent)}"/>'
    for values, colour in zip(lines, COLOURS, strict=True):
        points = [(x(count), y(value)) for count, value in zip(counts, values, strict=True)]
        yield f'<polyline stroke="{colour}" points="{" ".join(f"{a},{b}" for a, b in points)}"/>'
        yield from (f'<circle cx="{a}" cy="{b}" r="3" fill="{colour}"/>' for a, b in points)
