"""The path of a packet as an SVG that needs no other file. Hosts are side by side, namespaces are boxes in
them, and devices are nodes. The path is a line, down on the left and up on the right."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise
from textwrap import wrap
from xml.sax.saxutils import escape

from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.networks.trace.model import Hop, Kind, Space, Trace, TracedPath

from .svg import escaped, picture
from .trace_policy import policy_words
from .trace_port import alias_lines, port_words
from .trace_text import calls_words, ping_words, seen_words, verdict

NODE_WIDTH, NODE_HEIGHT, GAP = 330, 50, 16
PAD, TITLE = 14, 26
"""Pixels around the nodes in a box, and for the title of a box."""
COLUMN = NODE_WIDTH + 4 * PAD
LINE = 22
NARROW = 900
TOP = 104
BETWEEN = 90
"""Pixels between the two hosts."""
CHARACTER = 7.4
"""The most pixels that a character of the text below takes."""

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
class Node:
    """A hop and its place: ``x`` and ``y`` are its upper left corner."""

    hop: Hop
    x: float
    y: float


def trace(result: Trace) -> str:
    """The whole file. If there is no path, it says why."""
    if result.there is None:
        lines = list(_stopped(result))
        return picture(STYLE, NARROW, TOP + LINE * len(lines), [*_head(result), *_draw_lines(lines, TOP)])
    left, right, across = _columns(result.there)
    hosts = [left[0].space.host, right[0].space.host]
    gap = BETWEEN if across is None else 2 * PAD
    rows = max(_height(left), _height(right))
    nodes = [*_place(left, 3 * PAD, rows), *_place(right[::-1], 3 * PAD + COLUMN + gap, rows)[::-1]]
    bottom = max(node.y for node in nodes) + NODE_HEIGHT
    if across is not None:
        middle = PAD + (2 * COLUMN + gap - NODE_WIDTH) / 2
        nodes.insert(len(left), Node(across, middle, bottom + GAP))
        bottom += GAP + NODE_HEIGHT
    bottom += 2 * PAD
    width = 2 * COLUMN + gap + 2 * PAD
    parts = [*_head(result)]
    if across is None:
        parts += [_draw_host(host, PAD + n * (COLUMN + gap), COLUMN, bottom) for n, host in enumerate(hosts)]
    else:
        parts.append(_draw_host(hosts[0], PAD, 2 * COLUMN + gap, bottom))
    parts += [*_spaces(nodes, across), *_line(nodes, result.there.broken)]
    broken = result.there.broken
    at = next((n for n, node in enumerate(nodes) if node.hop is broken), len(nodes))
    for number, node in enumerate(nodes):
        parts += _draw_node(node, nodes, lost=number > at)
    letters = int((width - 2 * PAD) / CHARACTER)
    foot = [(style, line) for style, words in _foot(result) for line in wrap(words, letters)]
    height = bottom + 2 * PAD + LINE * len(foot) + PAD
    return picture(STYLE, width, height, [*parts, *_draw_lines(foot, bottom + 2 * PAD + 4)])


def _columns(path: TracedPath) -> tuple[list[Hop], list[Hop], Hop | None]:
    """The hops down on the left, the hops up on the right, and the hops below both columns."""
    first = path.hops[0].space.host
    if any(hop.space.host != first for hop in path.hops):
        cut = next(n for n, hop in enumerate(path.hops) if hop.space.host != first)
        return list(path.hops[:cut]), list(path.hops[cut:]), None
    # A path through a balancer passes the bridge twice, and turns at the virtual address.
    turns = (n for kind in (Kind.VIRTUAL, Kind.BRIDGE) for n, hop in enumerate(path.hops) if hop.kind is kind)
    at = next(turns, len(path.hops) // 2)
    return list(path.hops[:at]), list(path.hops[at + 1 :]), path.hops[at]


def _groups(hops: Iterable[Hop]) -> list[tuple[Space, list[Hop]]]:
    return [(space, list(in_space)) for space, in_space in groupby(hops, key=lambda hop: hop.space)]


def _height(hops: list[Hop]) -> float:
    return sum(TITLE + len(in_space) * (NODE_HEIGHT + GAP) - GAP + 2 * PAD for _, in_space in _groups(hops))


def _place(hops: list[Hop], x: float, rows: float) -> list[Node]:
    """Places the hops from the top down. The last namespace, next to the other column, is at the bottom."""
    nodes: list[Node] = []
    y: float = TOP + TITLE
    groups = _groups(hops)
    spare = (rows - _height(hops)) / max(1, len(groups) - 1)
    for _, in_space in groups:
        y += TITLE
        for hop in in_space:
            nodes.append(Node(hop, x, y))
            y += NODE_HEIGHT + GAP
        y += 2 * PAD - GAP + spare
    return nodes


def _spaces(nodes: list[Node], across: Hop | None) -> Iterator[str]:
    right = max(node.x for node in nodes)
    for (space, x), group in groupby(nodes, key=lambda node: (node.hop.space, node.x)):
        members = list(group)
        if across is not None and members[0].hop.space == across.space:
            continue
        y, last = min(n.y for n in members), max(n.y for n in members)
        title = PAD + 36 if x == right else PAD
        yield _space(space, x - PAD, y, NODE_WIDTH + 2 * PAD, last, title=title)
    if across is not None:
        members = [node for node in nodes if node.hop.space == across.space]
        left, right = min(n.x for n in members), max(n.x for n in members)
        y, last = min(n.y for n in members), max(n.y for n in members)
        yield _space(across.space, left - PAD, y, right - left + NODE_WIDTH + 2 * PAD, last)


def _space(space: Space, x: float, first: float, width: float, last: float, *, title: float = PAD) -> str:
    """``title`` is where the namespace's name begins, next to the line."""
    height = last - first + NODE_HEIGHT + TITLE + PAD
    y = first - TITLE
    return (
        f'<rect class="space" x="{x:g}" y="{y:g}" width="{width:g}" height="{height:g}" rx="8"/>'
        f'<text class="soft" x="{x + title:g}" y="{y + 17:g}">{escaped(space.name, 50)}</text>'
    )


def _draw_host(name: str, x: float, width: float, bottom: float) -> str:
    size = f'width="{width:g}" height="{bottom - TOP + 10:g}"'
    return (
        f'<rect class="host" x="{x:g}" y="{TOP - 10}" {size} rx="12"/>'
        f'<text class="name" x="{x + PAD:g}" y="{TOP + 12:g}">{escaped(name, 40)}</text>'
    )


def _line(nodes: list[Node], broken: Hop | None) -> Iterator[str]:
    """A line from node to node, behind them. After the first broken one it is dotted."""
    lost = False
    for previous, node in pairwise(nodes):
        lost = lost or previous.hop is broken
        (x, y), (to_x, to_y) = _anchor(previous, nodes), _anchor(node, nodes)
        # Down from a column to the nodes below both, or up from them.
        corner = f"L{x:g},{to_y:g} " if to_y > y else f"L{to_x:g},{y:g} "
        yield f'<path class="way{" lost" if lost else ""}" d="M{x:g},{y:g} {corner}L{to_x:g},{to_y:g}"/>'
        if previous.hop.space.host != node.hop.space.host:
            middle = (x + to_x) / 2
            yield f'<text class="small" text-anchor="middle" x="{middle:g}" y="{y - 10:g}">the wire</text>'


def _anchor(node: Node, nodes: list[Node]) -> tuple[float, float]:
    """Where the line meets a node: on the side towards the other column."""
    y = node.y + NODE_HEIGHT / 2
    if node.x == min(n.x for n in nodes):
        return node.x + NODE_WIDTH - 18, y
    return (node.x + 18, y) if node.x == max(n.x for n in nodes) else (node.x + NODE_WIDTH / 2, y)


def _draw_node(node: Node, nodes: list[Node], *, lost: bool) -> Iterator[str]:
    """``lost``: the packet does not come this far."""
    hop, x, y = node.hop, node.x, node.y
    bad = "" if hop.ok else " bad"
    at, middle = _anchor(node, nodes)
    words = x + (36 if at == x + 18 else 12)
    kind = f'<tspan class="soft">{escaped(hop.kind.label, 20)}</tspan>'
    name = f'<tspan class="name{bad}">{escaped(hop.name, 26)}</tspan>'
    yield (
        f"<g><title>{escape(_tooltip(hop))}</title>"
        f'<rect class="node{bad}" x="{x:g}" y="{y:g}" width="{NODE_WIDTH}" height="{NODE_HEIGHT}" rx="7"/>'
        f'<text x="{words:g}" y="{y + 21:g}">{kind} {name}</text>'
        f'<text class="small" x="{words:g}" y="{y + 39:g}">{escaped(_fitting(hop), 46)}</text>'
    )
    if at != x + NODE_WIDTH / 2:
        yield f'<circle class="dot{bad or " off" * lost}" cx="{at:g}" cy="{middle:g}" r="7"/>'
    yield "</g>"


def _fitting(hop: Hop) -> str:
    """As many of the hop's details as fit into a node."""
    words = ""
    for shown in hop.shows:
        more = f"{words} · {shown}" if words else shown
        words = more if len(more) <= 46 else words
    return words.replace("->", "→")


def _tooltip(hop: Hop) -> str:
    shows = "   ".join(hop.shows).replace("->", "→")
    lines = [f"{hop.kind.label} {hop.name}", hop.what, shows, seen_words(hop)]
    lines += [f"BROKEN: {problem.seen}. {problem.fix}" for problem in hop.problems]
    return "\n".join(one_line(line, 400) for line in lines if line)


def _head(result: Trace) -> Iterator[str]:
    network = f"network {result.network} ({result.driver})" if result.network else "no network in common"
    style = "good" if result.ok else "bad"
    ends = f"{escaped(result.source, 40)} → {escaped(result.target, 40)}"
    yield (
        f'<text class="title" x="{PAD}" y="34">{ends}</text>'
        f'<text class="soft" x="{PAD}" y="56">{escaped(network, 90)}</text>'
        f'<text class="{style}" x="{PAD}" y="78">{escaped(verdict(result), 110)}</text>'
    )


def _foot(result: Trace) -> Iterator[tuple[str, str]]:
    """The class and the words of each paragraph below the picture."""
    for path in result.ways:
        yield (
            "soft" if path.is_closed else "good" if path.arrives else "bad",
            f"ping {path.source} → {path.target}: {ping_words(path)}",
        )
    if calls := result.calls:
        yield "good" if calls.verdict.ok else "bad", calls_words(calls)
    if alias := result.alias:
        yield from (("soft" if alias.ok else "bad", line) for line in alias_lines(alias))
    if port := result.port:
        yield "good" if port.ok else "bad", port_words(port)
    yield from (("soft" if one.dropped else "bad", policy_words(one)) for one in result.forbidden)
    if cause := result.cause:
        yield "bad", f"{cause.where}: {cause.seen}"
        yield "soft", f"fix: {cause.fix}"
    elif broken := result.broken:
        for problem in broken.problems:
            yield "bad", f"{broken.where}: {problem.seen}"
            yield "soft", f"fix: {problem.fix}"


def _stopped(result: Trace) -> Iterator[tuple[str, str]]:
    if result.stopped is not None:
        yield from (("soft", line) for line in wrap(f"fix: {result.stopped.fix}", 120))
        yield from (("soft", f"{who}: {networks}") for who, networks in result.stopped.networks)


def _draw_lines(lines: list[tuple[str, str]], y: float) -> Iterator[str]:
    for number, (style, words) in enumerate(lines):
        yield f'<text class="{style}" x="{PAD}" y="{y + LINE * number:g}">{escaped(words, 300)}</text>'
