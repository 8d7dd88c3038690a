"""The path of a packet as a picture on a terminal: a box for each network namespace, a line through them."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator
from itertools import groupby

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderableType
from rich.text import Text

from overweave.checks.probing.syn_verdicts import is_failed_verdict
from overweave.cli.report.terminal import HangingLine
from overweave.core.frozen import frozen
from overweave.traffic.trace.echo import EchoResult
from overweave.traffic.trace.model import Hop, HopKind, NamespaceRef, ServiceCalls, Trace, TracedPath

from .trace_policy import describe_forbidden_packet, format_policy_verdict
from .trace_port import describe_alias, describe_port_check, describe_translations, format_port_verdict

MAX_WIDTH = 80
LABEL_WIDTH = 9


@frozen
class Glyphs:
    """The box-drawing characters and status marks for drawing a trace on a terminal, in Unicode or ASCII."""

    ok: str
    broken: str
    line: str
    side: str
    flat: str
    corners: str
    through: str
    arrow: str


UNICODE_GLYPHS = Glyphs("✓", "✗", "│", "│", "─", "┌┐└┘", "┼", "→")
ASCII_GLYPHS = Glyphs("+", "X", "|", "|", "-", "++++", "+", "->")


@frozen
class TraceReport:
    """A renderable of a trace: the picture, what happened to the real packets, and the first broken hop with
    its fix.

    The output is ASCII if the terminal supports nothing else.
    """

    trace: Trace

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        glyphs = ASCII_GLYPHS if options.ascii_only else UNICODE_GLYPHS
        for line in _render_trace_lines(self.trace, glyphs, max(40, min(MAX_WIDTH, options.max_width))):
            if options.ascii_only:
                # A link may have any name.
                line.plain = line.plain.encode("ascii", "replace").decode()
            yield line if "\n" in line.plain else HangingLine(line, LABEL_WIDTH)


def render_trace(result: Trace) -> RenderableType:
    return TraceReport(result)


def _render_trace_lines(result: Trace, glyphs: Glyphs, width: int) -> Iterator[Text]:
    network = f", network {result.network} ({result.driver})" if result.network else ""
    yield Text.assemble((f"{result.source} -> {result.target}", "bold"), network)
    if result.stopped is not None:
        yield _render_labelled_line("no path", result.stopped.seen, "bold red")
        yield _render_labelled_line("fix", result.stopped.fix)
        yield from (
            _render_labelled_line("", f"{container}: {networks}")
            for container, networks in result.stopped.networks
        )
        return
    yield Text()
    if result.there is not None:
        yield from _draw_path(result.there, glyphs, width)
    if result.back is not None:
        yield from _render_return_path(result.back, glyphs, width)
    for number, path in enumerate(result.ways):
        if path.echo is not None:
            ping_text = f"{path.source} -> {path.target}: {describe_ping(path)}"
            yield _render_labelled_line(
                "ping" if number == 0 else "",
                ping_text,
                "yellow" if path.is_blocked_by_policy else _choose_result_style(path.arrives),
            )
    if result.calls is not None:
        yield _render_labelled_line(
            "calls", describe_service_calls(result.calls), _choose_result_style(result.calls.verdict.ok)
        )
    if result.alias is not None:
        style = "bold red" if not result.alias.ok else "yellow" if len(result.alias.projects) > 1 else ""
        for index, line in enumerate(describe_alias(result.alias)):
            yield _render_labelled_line("name" if index == 0 else "", line, style)
    for index, line in enumerate(describe_translations(result.translations)):
        yield _render_labelled_line("address" if index == 0 else "", line)
    if result.port is not None:
        yield _render_labelled_line(
            "port", describe_port_check(result.port), _choose_result_style(result.port.ok)
        )
    for index, forbidden in enumerate(result.forbidden):
        yield _render_labelled_line(
            "policy" if index == 0 else "",
            describe_forbidden_packet(forbidden),
            "yellow" if forbidden.dropped else "bold red",
        )
    yield from (_render_labelled_line("note", note) for note in result.notes)
    yield from _render_broken_hops(result)
    yield _render_labelled_line(
        "verdict", format_trace_verdict(result), "bold green" if result.ok else "bold red"
    )


def _render_broken_hops(result: Trace) -> Iterator[Text]:
    """Yield lines that say why a packet trace failed, and how to fix it.

    The diagnosed root cause comes first or, without one, the first broken hop. The remaining problems
    follow.
    """
    hops = [hop for path in result.ways for hop in path.hops]
    if cause := result.cause:
        yield _render_labelled_line("cause", f"{cause.where}: {cause.seen}", "bold red")
        yield _render_labelled_line("fix", cause.fix)
        yield from _render_other_problems(hops)
        return
    first = result.broken
    if first is None:
        return
    yield _render_labelled_line("broken", first.where, "bold red")
    for problem in first.problems:
        yield _render_labelled_line("", problem.seen, "red")
        yield _render_labelled_line("fix", problem.fix)
    first_key = (first.space, first.name, first.problems)
    yield from _render_other_problems(hop for hop in hops if (hop.space, hop.name, hop.problems) != first_key)


def _render_other_problems(hops: Iterable[Hop]) -> Iterator[Text]:
    """Yield a line labelled "also" for each distinct problem of these hops."""
    problems = dict.fromkeys(f"{hop.where}: {problem.seen}" for hop in hops for problem in hop.problems)
    return (_render_labelled_line("also", line) for line in problems)


def format_trace_verdict(result: Trace) -> str:
    """Return the result of the trace in one sentence."""
    if result.stopped is not None:
        return result.stopped.seen
    if by_policy := format_policy_verdict(result):
        return by_policy
    if result.ok:
        listens = f", and a program listens at {result.port.port}" if result.port else ""
        project_count = len(result.alias.projects) if result.alias else 0
        project_warning = "; but the name leads into more than one project" if project_count > 1 else ""
        return f"the packet arrives in both directions{listens}{project_warning}"
    if result.passes and result.broken is None:
        if result.port and result.cause:
            return f"{result.port.port} does not arrive: the cause is on {result.cause.where}"
        if result.port and not result.port.ok:
            return format_port_verdict(
                result.port, pinged=not (result.there and result.there.is_blocked_by_policy)
            )
        return "the packet arrives, but the client's DNS does not know the name: run `overweave doctor`"
    if result.broken is not None and result.passes:
        return "the packet arrives, but a hop on its path is misconfigured"
    unanswered = [
        path for path in result.ways if path.echo and not (path.echo.answered or path.is_blocked_by_policy)
    ]
    if result.calls is not None and all(path.arrives for path in result.ways):
        if not is_failed_verdict(result.calls.verdict):
            return "not every task was checked: the hosts of all tasks must be given, and have Python"
        if result.broken is None:
            return (
                "calls fail although pings pass: look for a rule that drops TCP in the sandboxes on the path"
            )
        outcome = "calls to the service fail"
    elif not unanswered:
        outcome = "small packets arrive and large ones are lost"
    elif len(unanswered) == 1:
        outcome = f"{unanswered[0].source} does not reach {unanswered[0].target}"
    else:
        outcome = "the packet does not arrive"
    if result.cause is not None:
        return f"{outcome}: the cause is on {result.cause.where}"
    if result.broken is not None:
        return f"{outcome}: it breaks at the marked hop"
    capture_hint = "" if result.captured else "; --capture shows where it is lost"
    return f"{outcome}, and no hop shows a fault{capture_hint}"


def describe_service_calls(calls: ServiceCalls) -> str:
    """Describe the result of test connections to a swarm service, and the client address that it saw."""
    sees = f"; the service sees the client as {', '.join(calls.seen_as)}" if calls.seen_as else ""
    return f"{calls.address}, TCP {calls.port}: {calls.verdict.detail}{sees}"


def describe_ping(path: TracedPath) -> str:
    return "dropped by the policy" if path.is_blocked_by_policy else describe_echo(path.echo)


def describe_echo(echo: EchoResult | None) -> str:
    """Describe how the small and the full-size pings of a trace were answered."""
    if echo is None:
        return "not sent"
    if echo.problem:
        return f"not sent: {echo.problem}"

    def format_reasons(errno: object) -> str:
        """Format the send error and any rejections as a suffix that explains lost pings."""
        unsent = [f"could not be sent ({errno})"] if errno else []
        return "".join(f"; {line}" for line in (*unsent, *echo.refusals))

    if not echo.answered:
        return f"DEAD: none of {echo.small.sent} answered{format_reasons(echo.small.errno)}"
    trip = f", {echo.small.milliseconds:.2f} ms" if echo.small.milliseconds is not None else ""
    small = f"{echo.small.answered} of {echo.small.sent} answered{trip}"
    if echo.all_sizes_answered:
        return f"ok, {small}; {echo.size} bytes with DF: ok"
    return f"{small}; {echo.size} bytes with DF: LOST{format_reasons(echo.full.errno)}"


def describe_capture(hop: Hop) -> str:
    """Describe what a packet capture saw at a hop, or return "" if there was no capture."""
    seen = hop.seen
    if seen is None:
        return ""
    if not seen.requests and not seen.replies:
        return "on the wire: nothing"

    def format_offset(after: float | None) -> str:
        """Format when a packet was captured, in relative milliseconds; None means that it was not seen."""
        return "NOT seen" if after is None else f"{after:+.3f} ms"

    outer = f"; in UDP {seen.outer}" if seen.outer else ""
    return (
        f"on the wire: request {format_offset(seen.request_after)}, reply {format_offset(seen.reply_after)}, "
        f"TTL {seen.ttl}, {seen.length} bytes{outer}"
    )


def _draw_path(path: TracedPath, glyphs: Glyphs, width: int) -> Iterator[Text]:
    boxes = [(space, list(hops)) for space, hops in groupby(path.hops, key=lambda hop: hop.space)]
    for number, (space, hops) in enumerate(boxes):
        is_first, is_last = number == 0, number == len(boxes) - 1
        if not is_first and boxes[number - 1][0].host != space.host:
            yield Text(f"  {glyphs.line}  the network between the hosts")
        yield _draw_border(space, glyphs, width, top=True, is_crossed=not is_first)
        for index, hop in enumerate(hops):
            is_last_hop = is_last and index == len(hops) - 1
            yield from _draw_hop(hop, glyphs, width, " " if is_last_hop else glyphs.line)
        yield _draw_border(None, glyphs, width, top=False, is_crossed=not is_last)
    yield Text()


def _draw_border(
    space: NamespaceRef | None, glyphs: Glyphs, width: int, *, top: bool, is_crossed: bool
) -> Text:
    """Draw the top or bottom edge of a namespace's box. ``is_crossed``: the packet's line passes through
    it."""
    left, right = tuple(glyphs.corners)[:2] if top else tuple(glyphs.corners)[2:]
    text = Text(left + glyphs.flat + (glyphs.through if is_crossed else glyphs.flat) + glyphs.flat)
    if space is not None:
        title = Text(f"{space.host}: {space.name}", "bold")
        title.truncate(width - 10)
        text += Text.assemble(" ", title, " ")
    text.append(glyphs.flat * (width - 1 - text.cell_len) + right)
    return text


def _draw_hop(hop: Hop, glyphs: Glyphs, width: int, connector: str) -> Iterator[Text]:
    """Yield one hop's lines inside its box. ``connector`` is the character that continues the path to the
    next hop."""
    inner_width = width - 4
    mark = (glyphs.ok, "green") if hop.ok else (glyphs.broken, "bold red")
    title = Text.assemble(mark, " ", (hop.kind.label, ""), " ", (hop.name, "bold"))
    yield _add_side_borders(title, glyphs, inner_width)
    details = [(hop.what, "dim"), ("  ".join(hop.shows).replace("->", glyphs.arrow), "")]
    details.append((describe_capture(hop).replace("->", glyphs.arrow), "cyan"))
    details += [(f"BROKEN: {problem.seen}", "bold red") for problem in hop.problems]
    for detail, style in details:
        for piece in textwrap.wrap(detail, inner_width - 4):
            yield _add_side_borders(Text.assemble(connector, "   ", (piece, style)), glyphs, inner_width)


def _add_side_borders(content: Text, glyphs: Glyphs, inner_width: int) -> Text:
    content.truncate(inner_width, pad=True)
    return Text.assemble(glyphs.side, " ", content, " ", glyphs.side)


def _render_return_path(path: TracedPath, glyphs: Glyphs, width: int) -> Iterator[Text]:
    """Render the reply's path as a compact chain of hops. It needs no full drawing: only its route and its
    FDB and neighbour entries differ from the forward path."""
    pieces: list[tuple[str, bool]] = []
    host = ""
    for hop in path.hops:
        if hop.space.host != host:
            host = hop.space.host
            pieces.append((f"{host}:", True))
        pieces.append((_format_hop_briefly(hop, glyphs), hop.ok))
    text, used = Text(f"{'back':<{LABEL_WIDTH}}", "bold"), LABEL_WIDTH
    for number, (piece, ok) in enumerate(pieces):
        arrow = "" if number == 0 or pieces[number - 1][0].endswith(":") else f"{glyphs.arrow} "
        size = cell_len(f"{arrow}{piece} ")
        if used + size > width:
            text.append("\n" + " " * LABEL_WIDTH)
            used = LABEL_WIDTH
        text.append(arrow, "dim").append(f"{piece} ", "" if ok else "bold red")
        used += size
    yield text


def _format_hop_briefly(hop: Hop, glyphs: Glyphs) -> str:
    mark = "" if hop.ok else f"{glyphs.broken} "
    if hop.kind in (HopKind.NEIGHBOUR, HopKind.FORWARDING):
        shows = next(iter(hop.shows), "missing").removeprefix("-> ")
        return f"{mark}{'mac' if hop.kind is HopKind.NEIGHBOUR else 'vtep'} {shows}"
    return f"{mark}{hop.name}"


def _render_labelled_line(label: str, text: str, style: str = "") -> Text:
    return Text.assemble((f"{label:<{LABEL_WIDTH}}", "bold"), (text, style))


def _choose_result_style(ok: bool) -> str:
    return "green" if ok else "bold red"
