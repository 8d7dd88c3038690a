"""A timeline as an SVG: a lane for each host, and below them what took longest."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.cli.execution.timeline import Span

from .svg import build_svg_document, escape_svg_text

WIDTH, LEFT_MARGIN, RIGHT_MARGIN, TOP_MARGIN, LANE_HEIGHT, LINE_HEIGHT = 1100, 150, 24, 84, 28, 22
CHARACTER_WIDTH = 6.4
"""The maximum width of a character in a bar, in pixels."""
MAX_HOST_LANES, MAX_LONGEST_STEPS = 20, 10
"""How many lanes of hosts are drawn, and how many steps are listed."""
STYLE = """\
.page { fill: var(--page); } .lane { fill: var(--host); } line { stroke: var(--edge); }
.bar { fill: var(--way); stroke: var(--page); } .all .bar { fill: var(--soft); }
.title { font-size: 17px; font-weight: 600; } .soft { fill: var(--soft); font-size: 12px; }
.in { fill: var(--page); font-size: 11px; pointer-events: none; } .number { text-anchor: end; }
"""


def render_timeline_svg(task: str, lanes: Mapping[str, Sequence[Span]]) -> str:
    """Return an SVG chart of what each host did when during a task. ``lanes`` has the activities by host."""
    seconds = max((span.end for lane in lanes.values() for span in lane), default=0) or 1
    scale = (WIDTH - LEFT_MARGIN - RIGHT_MARGIN) / seconds
    hosts = sorted(filter(None, lanes), key=lambda host: -sum(span.seconds for span in lanes[host]))
    shown = ["", *hosts[:MAX_HOST_LANES]]
    bottom = TOP_MARGIN + LANE_HEIGHT * len(shown)
    omitted_note = (
        f" {len(hosts) - MAX_HOST_LANES} faster ones are left out." if hosts[MAX_HOST_LANES:] else ""
    )
    parts = [
        f'<text class="title" x="16" y="28">{escape_svg_text(task, 60)}: {seconds:.1f} s</text>',
        f'<text class="soft" x="16" y="48">The slowest host comes first.{omitted_note} In a gap, '
        "a host waits for "
        "others or for the store. Point at a bar to read it.</text>",
        *_draw_time_axis(seconds, scale, bottom),
    ]
    for row, host in enumerate(shown):
        parts += _draw_lane(host, lanes[host], TOP_MARGIN + LANE_HEIGHT * row, scale)
    y = bottom + LINE_HEIGHT // 2
    for host, span in _find_longest_steps(lanes):
        y += LINE_HEIGHT
        parts.append(
            f'<text x="16" y="{y}">{escape_svg_text(host or "all hosts", 16)}</text>'
            f'<text class="number" x="{LEFT_MARGIN + 44}" y="{y}">{span.seconds:.1f} s</text>'
            f'<text x="{LEFT_MARGIN + 60}" y="{y}">{escape_svg_text(span.what, 120)}</text>'
        )
    return build_svg_document(STYLE, WIDTH, y + LINE_HEIGHT, parts)


def _draw_time_axis(seconds: float, scale: float, bottom: int) -> Iterator[str]:
    step = next((s for s in (1, 2, 5, 10, 30, 60, 300) if seconds / s <= 16), 3600)
    for tick in range(0, int(seconds) + 1, step):
        x = LEFT_MARGIN + tick * scale
        yield f'<line x1="{x:.1f}" x2="{x:.1f}" y1="{TOP_MARGIN - 6}" y2="{bottom}"/>'
        yield f'<text class="soft" text-anchor="middle" x="{x:.1f}" y="{TOP_MARGIN - 10}">{tick} s</text>'


def _draw_lane(host: str, spans: Sequence[Span], y: int, scale: float) -> Iterator[str]:
    """Yield the SVG elements of one host's row of activity bars. ``scale`` is in pixels per second."""
    size = f'y="{y}" height="{LANE_HEIGHT - 4}"'
    yield f'<g class="{"one" if host else "all"}">'
    yield f'<text x="16" y="{y + 17}">{escape_svg_text(host or "all hosts", 16)}</text>'
    yield f'<rect class="lane" x="{LEFT_MARGIN}" width="{WIDTH - LEFT_MARGIN - RIGHT_MARGIN}" {size}/>'
    strip, busy_until = f'y="{y + LANE_HEIGHT - 9}" height="5"', 0.0
    for span in spans:
        # What runs beside an upload must not cover its words.
        overlaps = span.start < busy_until
        if span.done and not overlaps:
            busy_until = span.end
        x, width = LEFT_MARGIN + span.start * scale, span.seconds * scale
        calls = f", calls: {span.calls}" if span.calls else ""
        title = f"<title>{escape_svg_text(span.what, 200)}: {span.seconds:.2f} s{calls}</title>"
        yield (
            f'<rect class="bar" x="{x:.1f}" width="{width:.1f}" {strip if overlaps else size}>{title}</rect>'
        )
        if not overlaps and (max_characters := int((width - 12) / CHARACTER_WIDTH)) > 4:
            yield (
                f'<text class="in" x="{x + 4:.1f}" '
                f'y="{y + 16}">{escape_svg_text(span.what, max_characters)}</text>'
            )
    yield "</g>"


def _find_longest_steps(lanes: Mapping[str, Sequence[Span]]) -> list[tuple[str, Span]]:
    """Return the slowest steps. Each kind of step appears once, with the host where it took longest."""
    spans = ((host, span) for host, lane in lanes.items() for span in lane)
    kinds: dict[str, tuple[str, Span]] = {}
    for host, span in sorted(spans, key=lambda host_span: -host_span[1].seconds):
        kinds.setdefault(span.what.replace(f"-{host} ", " ") if host else span.what, (host, span))
    return list(kinds.values())[:MAX_LONGEST_STEPS]
