"""The path of a packet as an SVG that needs no other file. Hosts are side by side, namespaces are boxes in
them, and devices are nodes. The path is a line, down on the left and up on the right."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise
from textwrap import wrap
from xml.sax.saxutils import escape

from overweave.cli.report.svg import build_svg_document, escape_svg_text
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.traffic.trace.model import Hop, HopKind, NamespaceRef, Trace, TracedPath

from .trace_policy import describe_forbidden_packet
from .trace_port import describe_alias, describe_port_check, describe_translations
from .trace_text import describe_capture, describe_ping, describe_service_calls, format_trace_verdict

NODE_WIDTH, NODE_HEIGHT, GAP = 330, 50, 16
PAD, TITLE_HEIGHT = 14, 26
"""Pixels around the nodes in a box, and for the title of a box."""
COLUMN_WIDTH = NODE_WIDTH + 4 * PAD
LINE_HEIGHT = 22
NO_PATH_WIDTH = 900
TOP_MARGIN = 104
HOST_GAP = 90
"""Pixels between the two hosts."""
CHARACTER_WIDTH = 7.4
"""The maximum width of a character in the footer, in pixels."""

STYLE = """\
.page { fill: var(--page); } .host { fill: var(--host); stroke: var(--edge); }
.space { fill: var(--space); stroke: var(--edge); stroke-dasharray: 5 4; }
.node { fill: var(--node); stroke: var(--edge); } .bad.node { fill: var(--bad-node); stroke: var(--bad);
  stroke-width: 2; }
.title { font-size: 17px; font-weight: 600; } .name { font-weight: 600; }
.soft { fill: var(--soft); font-size: 12px; } .small { fill: var(--soft); font-size: 11px; }
.good { fill: var(--good); } text.bad { fill: var(--bad); }
.way { stroke: var(--way); stroke-width: 3; fill: none; stroke-linejoin: round; }
.lost { stroke: var(--bad); stroke-dasharray: 3 6; }
.dot { fill: var(--way); stroke: var(--node); stroke-width: 2; } .bad.dot { fill: var(--bad); }
.off.dot { fill: var(--node); stroke: var(--edge); }
"""


@frozen
class PlacedHop:
    """One hop of a packet's path, with its position in the SVG drawing.

    - ``x``, ``y``: the coordinates of its upper left corner.
    """

    hop: Hop
    x: float
    y: float


def render_trace_svg(result: Trace) -> str:
    """Return the SVG document of a trace. If there is no path, the picture says why."""
    if result.there is None:
        lines = list(_list_no_path_lines(result))
        return build_svg_document(
            STYLE,
            NO_PATH_WIDTH,
            TOP_MARGIN + LINE_HEIGHT * len(lines),
            [*_draw_header(result), *_draw_text_lines(lines, TOP_MARGIN)],
        )
    left, right, turning_hop = _split_into_columns(result.there)
    hosts = [left[0].space.host, right[0].space.host]
    gap = HOST_GAP if turning_hop is None else 2 * PAD
    column_height = max(_compute_column_height(left), _compute_column_height(right))
    nodes = [
        *_place_hops(left, 3 * PAD, column_height),
        *_place_hops(right[::-1], 3 * PAD + COLUMN_WIDTH + gap, column_height)[::-1],
    ]
    bottom = max(node.y for node in nodes) + NODE_HEIGHT
    if turning_hop is not None:
        middle = PAD + (2 * COLUMN_WIDTH + gap - NODE_WIDTH) / 2
        nodes.insert(len(left), PlacedHop(turning_hop, middle, bottom + GAP))
        bottom += GAP + NODE_HEIGHT
    bottom += 2 * PAD
    width = 2 * COLUMN_WIDTH + gap + 2 * PAD
    parts = [*_draw_header(result)]
    if turning_hop is None:
        parts += [
            _draw_host(host, PAD + n * (COLUMN_WIDTH + gap), COLUMN_WIDTH, bottom)
            for n, host in enumerate(hosts)
        ]
    else:
        parts.append(_draw_host(hosts[0], PAD, 2 * COLUMN_WIDTH + gap, bottom))
    parts += [*_draw_namespaces(nodes, turning_hop), *_draw_path_line(nodes, result.there.broken)]
    broken = result.there.broken
    broken_index = next((n for n, node in enumerate(nodes) if node.hop is broken), len(nodes))
    for number, node in enumerate(nodes):
        parts += _draw_node(node, nodes, lost=number > broken_index)
    line_length = int((width - 2 * PAD) / CHARACTER_WIDTH)
    footer = [
        (style, line)
        for style, paragraph in _list_footer_paragraphs(result)
        for line in wrap(paragraph, line_length)
    ]
    height = bottom + 2 * PAD + LINE_HEIGHT * len(footer) + PAD
    return build_svg_document(STYLE, width, height, [*parts, *_draw_text_lines(footer, bottom + 2 * PAD + 4)])


def _split_into_columns(path: TracedPath) -> tuple[list[Hop], list[Hop], Hop | None]:
    """Split a path for its U-shaped drawing into the left column's hops, the right column's, and the hop at
    the bottom; that is None if the path crosses hosts."""
    first_host = path.hops[0].space.host
    if any(hop.space.host != first_host for hop in path.hops):
        split_index = next(n for n, hop in enumerate(path.hops) if hop.space.host != first_host)
        return list(path.hops[:split_index]), list(path.hops[split_index:]), None
    # A path through a balancer passes the bridge twice, and turns at the virtual address.
    turns = (
        n for kind in (HopKind.VIRTUAL, HopKind.BRIDGE) for n, hop in enumerate(path.hops) if hop.kind is kind
    )
    turn_index = next(turns, len(path.hops) // 2)
    return list(path.hops[:turn_index]), list(path.hops[turn_index + 1 :]), path.hops[turn_index]


def _group_by_namespace(hops: Iterable[Hop]) -> list[tuple[NamespaceRef, list[Hop]]]:
    return [(space, list(in_space)) for space, in_space in groupby(hops, key=lambda hop: hop.space)]


def _compute_column_height(hops: list[Hop]) -> float:
    return sum(
        TITLE_HEIGHT + len(in_space) * (NODE_HEIGHT + GAP) - GAP + 2 * PAD
        for _, in_space in _group_by_namespace(hops)
    )


def _place_hops(hops: list[Hop], x: float, column_height: float) -> list[PlacedHop]:
    """Give the hops of one column their coordinates, from the top down, spreading their namespaces over
    ``column_height``."""
    nodes: list[PlacedHop] = []
    y: float = TOP_MARGIN + TITLE_HEIGHT
    groups = _group_by_namespace(hops)
    spare = (column_height - _compute_column_height(hops)) / max(1, len(groups) - 1)
    for _, in_space in groups:
        y += TITLE_HEIGHT
        for hop in in_space:
            nodes.append(PlacedHop(hop, x, y))
            y += NODE_HEIGHT + GAP
        y += 2 * PAD - GAP + spare
    return nodes


def _draw_namespaces(nodes: list[PlacedHop], turning_hop: Hop | None) -> Iterator[str]:
    """Yield a box around the hops of each network namespace. ``turning_hop`` is the hop that joins the two
    columns on a single host."""
    right = max(node.x for node in nodes)
    for (space, x), group in groupby(nodes, key=lambda node: (node.hop.space, node.x)):
        members = list(group)
        if turning_hop is not None and members[0].hop.space == turning_hop.space:
            continue
        y, last_y = min(n.y for n in members), max(n.y for n in members)
        title_offset = PAD + 36 if x == right else PAD
        yield _draw_namespace(space, x - PAD, y, NODE_WIDTH + 2 * PAD, last_y, title_offset=title_offset)
    if turning_hop is not None:
        members = [node for node in nodes if node.hop.space == turning_hop.space]
        left, right = min(n.x for n in members), max(n.x for n in members)
        y, last_y = min(n.y for n in members), max(n.y for n in members)
        yield _draw_namespace(turning_hop.space, left - PAD, y, right - left + NODE_WIDTH + 2 * PAD, last_y)


def _draw_namespace(
    space: NamespaceRef, x: float, first_y: float, width: float, last_y: float, *, title_offset: float = PAD
) -> str:
    """Return the SVG box of a network namespace, around the hops whose top edges run from ``first_y`` to
    ``last_y``.

    ``title_offset`` indents the title, to keep it clear of the packet's line.
    """
    height = last_y - first_y + NODE_HEIGHT + TITLE_HEIGHT + PAD
    y = first_y - TITLE_HEIGHT
    return (
        f'<rect class="space" x="{x:g}" y="{y:g}" width="{width:g}" height="{height:g}" rx="8"/>'
        f'<text class="soft" x="{x + title_offset:g}" y="{y + 17:g}">{escape_svg_text(space.name, 50)}</text>'
    )


def _draw_host(name: str, x: float, width: float, bottom: float) -> str:
    size = f'width="{width:g}" height="{bottom - TOP_MARGIN + 10:g}"'
    return (
        f'<rect class="host" x="{x:g}" y="{TOP_MARGIN - 10}" {size} rx="12"/>'
        f'<text class="name" x="{x + PAD:g}" y="{TOP_MARGIN + 12:g}">{escape_svg_text(name, 40)}</text>'
    )


def _draw_path_line(nodes: list[PlacedHop], broken: Hop | None) -> Iterator[str]:
    """Draw a line from node to node, behind the nodes. After the first broken hop it is dotted."""
    lost = False
    for previous, node in pairwise(nodes):
        lost = lost or previous.hop is broken
        (x, y), (to_x, to_y) = _find_connection_point(previous, nodes), _find_connection_point(node, nodes)
        # Down from a column to the nodes below both, or up from them.
        corner = f"L{x:g},{to_y:g} " if to_y > y else f"L{to_x:g},{y:g} "
        yield f'<path class="way{" lost" if lost else ""}" d="M{x:g},{y:g} {corner}L{to_x:g},{to_y:g}"/>'
        if previous.hop.space.host != node.hop.space.host:
            middle = (x + to_x) / 2
            yield f'<text class="small" text-anchor="middle" x="{middle:g}" y="{y - 10:g}">the wire</text>'


def _find_connection_point(node: PlacedHop, nodes: list[PlacedHop]) -> tuple[float, float]:
    """Return the coordinates at which the packet's line meets a hop's box, on the side that faces the other
    column."""
    y = node.y + NODE_HEIGHT / 2
    if node.x == min(n.x for n in nodes):
        return node.x + NODE_WIDTH - 18, y
    return (node.x + 18, y) if node.x == max(n.x for n in nodes) else (node.x + NODE_WIDTH / 2, y)


def _draw_node(node: PlacedHop, nodes: list[PlacedHop], *, lost: bool) -> Iterator[str]:
    """Yield the SVG box of one hop. ``nodes`` are all hops of the drawing, and ``lost`` means that the
    packet does not get this far."""
    hop, x, y = node.hop, node.x, node.y
    bad_class = "" if hop.ok else " bad"
    dot_x, dot_y = _find_connection_point(node, nodes)
    text_x = x + (36 if dot_x == x + 18 else 12)
    kind = f'<tspan class="soft">{escape_svg_text(hop.kind.label, 20)}</tspan>'
    name = f'<tspan class="name{bad_class}">{escape_svg_text(hop.name, 26)}</tspan>'
    yield (
        f"<g><title>{escape(_format_tooltip(hop))}</title>"
        f'<rect class="node{bad_class}" x="{x:g}" y="{y:g}" width="{NODE_WIDTH}" height="{NODE_HEIGHT}" '
        f'rx="7"/><text x="{text_x:g}" y="{y + 21:g}">{kind} {name}</text>'
        f'<text class="small" x="{text_x:g}" '
        f'y="{y + 39:g}">{escape_svg_text(_fit_hop_details(hop), 46)}</text>'
    )
    if dot_x != x + NODE_WIDTH / 2:
        yield (
            f'<circle class="dot{bad_class or (" off" if lost else "")}" cx="{dot_x:g}" '
            f'cy="{dot_y:g}" r="7"/>'
        )
    yield "</g>"


def _fit_hop_details(hop: Hop) -> str:
    """Join as many of the hop's details as fit on one line of its box in the drawing."""
    details = ""
    for detail in hop.shows:
        longer = f"{details} · {detail}" if details else detail
        details = longer if len(longer) <= 46 else details
    return details.replace("->", "→")


def _format_tooltip(hop: Hop) -> str:
    shows = "   ".join(hop.shows).replace("->", "→")
    lines = [f"{hop.kind.label} {hop.name}", hop.what, shows, describe_capture(hop)]
    lines += [f"BROKEN: {problem.seen}. {problem.fix}" for problem in hop.problems]
    return "\n".join(to_safe_line(line, 400) for line in lines if line)


def _draw_header(result: Trace) -> Iterator[str]:
    network = f"network {result.network} ({result.driver})" if result.network else "no network in common"
    style = "good" if result.ok else "bad"
    ends = f"{escape_svg_text(result.source, 40)} → {escape_svg_text(result.target, 40)}"
    yield (
        f'<text class="title" x="{PAD}" y="34">{ends}</text>'
        f'<text class="soft" x="{PAD}" y="56">{escape_svg_text(network, 90)}</text>'
        f'<text class="{style}" x="{PAD}" y="78">{escape_svg_text(format_trace_verdict(result), 110)}</text>'
    )


def _list_footer_paragraphs(result: Trace) -> Iterator[tuple[str, str]]:
    """Yield the CSS class and the text of each paragraph below the picture."""
    for path in result.ways:
        yield (
            "soft" if path.is_blocked_by_policy else "good" if path.arrives else "bad",
            f"ping {path.source} → {path.target}: {describe_ping(path)}",
        )
    if calls := result.calls:
        yield "good" if calls.verdict.ok else "bad", describe_service_calls(calls)
    if alias := result.alias:
        yield from (("soft" if alias.ok else "bad", line) for line in describe_alias(alias))
    yield from (("soft", line) for line in describe_translations(result.translations))
    if port := result.port:
        yield "good" if port.ok else "bad", describe_port_check(port)
    yield from (
        ("soft" if forbidden.dropped else "bad", describe_forbidden_packet(forbidden))
        for forbidden in result.forbidden
    )
    if cause := result.cause:
        yield "bad", f"{cause.where}: {cause.seen}"
        yield "soft", f"fix: {cause.fix}"
    elif broken := result.broken:
        for problem in broken.problems:
            yield "bad", f"{broken.where}: {problem.seen}"
            yield "soft", f"fix: {problem.fix}"


def _list_no_path_lines(result: Trace) -> Iterator[tuple[str, str]]:
    """Yield the CSS class and text of the lines shown if the containers have no path: the fix, and their
    networks."""
    if result.stopped is not None:
        yield from (("soft", line) for line in wrap(f"fix: {result.stopped.fix}", 120))
        yield from (("soft", f"{container}: {networks}") for container, networks in result.stopped.networks)


def _draw_text_lines(lines: list[tuple[str, str]], y: float) -> Iterator[str]:
    for number, (style, text) in enumerate(lines):
        yield (
            f'<text class="{style}" x="{PAD}" '
            f'y="{y + LINE_HEIGHT * number:g}">{escape_svg_text(text, 300)}</text>'
        )
