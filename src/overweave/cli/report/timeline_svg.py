"""A timeline as an SVG: a lane for each host, and below them what took longest."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.cli.timeline import Span

from .svg import escaped, picture

WIDTH, LEFT, RIGHT, TOP, LANE, LINE = 1100, 150, 24, 84, 28, 22
CHARACTER = 6.4
"""The most pixels that a character in a bar takes."""
HOSTS, LONGEST = 20, 10
"""How many lanes of hosts are drawn, and how many steps are listed."""
STYLE = """\
.page { fill: var(--page); } .lane { fill: var(--host); } line { stroke: var(--edge); }
.bar { fill: var(--way); stroke: var(--page); } .all .bar { fill: var(--soft); }
.title { font-size: 17px; font-weight: 600; } .soft { fill: var(--soft); font-size: 12px; }
.in { fill: var(--page); font-size: 11px; pointer-events: none; } .number { text-anchor: end; }
"""


def timeline(task: str, lanes: Mapping[str, Sequence[Span]]) -> str:
    seconds = max((span.end for lane in lanes.values() for span in lane), default=0) or 1
    scale = (WIDTH - LEFT - RIGHT) / seconds
    hosts = sorted(filter(None, lanes), key=lambda host: -sum(span.seconds for span in lanes[host]))
    shown = ["", *hosts[:HOSTS]]
    bottom = TOP + LANE * len(shown)
    more = f" {len(hosts) - HOSTS} faster ones are left out." if hosts[HOSTS:] else ""
    parts = [
        f'<text class="title" x="16" y="28">{escaped(task, 60)}: {seconds:.1f} s</text>',
        f'<text class="soft" x="16" y="48">The slowest host comes first.{more} In a gap, a host waits for '
        "others or for the store. Point at a bar to read it.</text>",
        *_axis(seconds, scale, bottom),
    ]
    for row, host in enumerate(shown):
        parts += _lane(host, lanes[host], TOP + LANE * row, scale)
    y = bottom + LINE // 2
    for host, span in _longest(lanes):
        y += LINE
        parts.append(
            f'<text x="16" y="{y}">{escaped(host or "all hosts", 16)}</text>'
            f'<text class="number" x="{LEFT + 44}" y="{y}">{span.seconds:.1f} s</text>'
            f'<text x="{LEFT + 60}" y="{y}">{escaped(span.what, 120)}</text>'
        )
    return picture(STYLE, WIDTH, y + LINE, parts)


def _axis(seconds: float, scale: float, bottom: int) -> Iterator[str]:
    step = next((s for s in (1, 2, 5, 10, 30, 60, 300) if seconds / s <= 16), 3600)
    for at in range(0, int(seconds) + 1, step):
        x = LEFT + at * scale
        yield f'<line x1="{x:.1f}" x2="{x:.1f}" y1="{TOP - 6}" y2="{bottom}"/>'
        yield f'<text class="soft" text-anchor="middle" x="{x:.1f}" y="{TOP - 10}">{at} s</text>'


def _lane(host: str, spans: Sequence[Span], y: int, scale: float) -> Iterator[str]:
    size = f'y="{y}" height="{LANE - 4}"'
    yield f'<g class="{"one" if host else "all"}">'
    yield f'<text x="16" y="{y + 17}">{escaped(host or "all hosts", 16)}</text>'
    yield f'<rect class="lane" x="{LEFT}" width="{WIDTH - LEFT - RIGHT}" {size}/>'
    strip, busy_until = f'y="{y + LANE - 9}" height="5"', 0.0
    for span in spans:
        # What runs beside an upload must not cover its words.
        beside = span.start < busy_until
        if span.done and not beside:
            busy_until = span.end
        x, width = LEFT + span.start * scale, span.seconds * scale
        calls = f", calls: {span.calls}" if span.calls else ""
        title = f"<title>{escaped(span.what, 200)}: {span.seconds:.2f} s{calls}</title>"
        yield f'<rect class="bar" x="{x:.1f}" width="{width:.1f}" {strip if beside else size}>{title}</rect>'
        if not beside and (room := int((width - 12) / CHARACTER)) > 4:
            yield f'<text class="in" x="{x + 4:.1f}" y="{y + 16}">{escaped(span.what, room)}</text>'
    yield "</g>"


def _longest(lanes: Mapping[str, Sequence[Span]]) -> list[tuple[str, Span]]:
    """Each kind of step once, where it took longest."""
    spans = ((host, span) for host, lane in lanes.items() for span in lane)
    kinds: dict[str, tuple[str, Span]] = {}
    for host, span in sorted(spans, key=lambda both: -both[1].seconds):
        kinds.setdefault(span.what.replace(f"-{host} ", " ") if host else span.what, (host, span))
    return list(kinds.values())[:LONGEST]
