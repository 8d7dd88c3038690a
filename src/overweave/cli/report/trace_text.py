"""The path of a packet as a picture on a terminal: a box for each network namespace, a line through them."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator
from itertools import groupby

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderableType
from rich.text import Text

from overweave.core.frozen import frozen
from overweave.networks.trace.echo import Echo
from overweave.networks.trace.model import Calls, Hop, Kind, Space, Trace, TracedPath
from overweave.overlay.syn_verdicts import is_red

from .terminal import Hanging
from .trace_policy import policy_verdict, policy_words
from .trace_port import alias_lines, port_verdict, port_words

WIDTH = 80
LABEL = 9


@frozen
class Signs:
    """The characters that the picture is made of."""

    ok: str
    broken: str
    line: str
    side: str
    flat: str
    corners: str
    through: str
    arrow: str


FANCY = Signs("✓", "✗", "│", "│", "─", "┌┐└┘", "┼", "→")
PLAIN = Signs("+", "X", "|", "|", "-", "++++", "+", "->")


@frozen
class Report:
    """The picture, what happened to the real packets, and the first broken hop with its remedy. It is in
    ASCII if the terminal supports nothing else."""

    trace: Trace

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        signs = PLAIN if options.ascii_only else FANCY
        for line in _trace_lines(self.trace, signs, max(40, min(WIDTH, options.max_width))):
            if options.ascii_only:
                # A link may have any name.
                line.plain = line.plain.encode("ascii", "replace").decode()
            yield line if "\n" in line.plain else Hanging(line, LABEL)


def trace(result: Trace) -> RenderableType:
    return Report(result)


def _trace_lines(result: Trace, signs: Signs, width: int) -> Iterator[Text]:
    network = f", network {result.network} ({result.driver})" if result.network else ""
    yield Text.assemble((f"{result.source} -> {result.target}", "bold"), network)
    if result.stopped is not None:
        yield _labelled("no path", result.stopped.seen, "bold red")
        yield _labelled("fix", result.stopped.fix)
        yield from (_labelled("", f"{who}: {networks}") for who, networks in result.stopped.networks)
        return
    yield Text()
    if result.there is not None:
        yield from _draw(result.there, signs, width)
    if result.back is not None:
        yield from _back(result.back, signs, width)
    for number, path in enumerate(result.ways):
        if path.echo is not None:
            words = f"{path.source} -> {path.target}: {ping_words(path)}"
            yield _labelled(
                "ping" * (number == 0), words, "yellow" if path.is_closed else _style(path.arrives)
            )
    if result.calls is not None:
        yield _labelled("calls", calls_words(result.calls), _style(result.calls.verdict.ok))
    if result.alias is not None:
        style = "bold red" if not result.alias.ok else "yellow" if len(result.alias.projects) > 1 else ""
        for at, line in enumerate(alias_lines(result.alias)):
            yield _labelled("name" * (at == 0), line, style)
    if result.port is not None:
        yield _labelled("port", port_words(result.port), _style(result.port.ok))
    for at, one in enumerate(result.forbidden):
        yield _labelled("policy" * (at == 0), policy_words(one), "yellow" if one.dropped else "bold red")
    yield from (_labelled("note", note) for note in result.notes)
    yield from _broken(result)
    yield _labelled("verdict", verdict(result), "bold green" if result.ok else "bold red")


def _broken(result: Trace) -> Iterator[Text]:
    """The cause, or else the first broken hop with all its problems; then one line for each other one."""
    hops = [hop for path in result.ways for hop in path.hops]
    if cause := result.cause:
        yield _labelled("cause", f"{cause.where}: {cause.seen}", "bold red")
        yield _labelled("fix", cause.fix)
        yield from _also(hops)
        return
    first = result.broken
    if first is None:
        return
    yield _labelled("broken", first.where, "bold red")
    for problem in first.problems:
        yield _labelled("", problem.seen, "red")
        yield _labelled("fix", problem.fix)
    same = (first.space, first.name, first.problems)
    yield from _also(hop for hop in hops if (hop.space, hop.name, hop.problems) != same)


def _also(hops: Iterable[Hop]) -> Iterator[Text]:
    problems = dict.fromkeys(f"{hop.where}: {problem.seen}" for hop in hops for problem in hop.problems)
    return (_labelled("also", line) for line in problems)


def verdict(result: Trace) -> str:
    """The result in one sentence."""
    if result.stopped is not None:
        return result.stopped.seen
    if words := policy_verdict(result):
        return words
    if result.ok:
        listens = f", and a program listens at {result.port.port}" if result.port else ""
        several = len(result.alias.projects) if result.alias else 0
        astray = "; but the name leads into more than one project" if several > 1 else ""
        return f"the packet arrives in both directions{listens}{astray}"
    if result.passes and result.broken is None:
        if result.port and result.cause:
            return f"{result.port.port} does not arrive: the cause is on {result.cause.where}"
        if result.port and not result.port.ok:
            return port_verdict(result.port, pinged=not (result.there and result.there.is_closed))
        return "the packet arrives, but the client's DNS does not know the name: run `fab doctor`"
    if result.broken is not None and result.passes:
        return "the packet arrives, but a hop on its path is misconfigured"
    dead = [path for path in result.ways if path.echo and not (path.echo.answered or path.is_closed)]
    if result.calls is not None and all(path.arrives for path in result.ways):
        if not is_red(result.calls.verdict):
            return "not every task was checked: the hosts of all tasks must be given, and have Python"
        if result.broken is None:
            return (
                "calls fail although pings pass: look for a rule that drops TCP in the sandboxes on the path"
            )
        outcome = "calls to the service fail"
    elif not dead:
        outcome = "small packets arrive and large ones are lost"
    elif len(dead) == 1:
        outcome = f"{dead[0].source} does not reach {dead[0].target}"
    else:
        outcome = "the packet does not arrive"
    if result.cause is not None:
        return f"{outcome}: the cause is on {result.cause.where}"
    if result.broken is not None:
        return f"{outcome}: it breaks at the marked hop"
    more = "" if result.captured else "; --capture shows where it is lost"
    return f"{outcome}, and no hop shows a fault{more}"


def calls_words(calls: Calls) -> str:
    sees = f"; the service sees the client as {', '.join(calls.seen_as)}" if calls.seen_as else ""
    return f"{calls.address}, TCP {calls.port}: {calls.verdict.detail}{sees}"


def ping_words(path: TracedPath) -> str:
    return "dropped by the policy" if path.is_closed else echo_words(path.echo)


def echo_words(echo: Echo | None) -> str:
    if echo is None:
        return "not sent"
    if echo.problem:
        return f"not sent: {echo.problem}"

    def why(errno: object) -> str:
        unsent = [f"could not be sent ({errno})"] if errno else []
        return "".join(f"; {line}" for line in (*unsent, *echo.refusals))

    if not echo.answered:
        return f"DEAD: none of {echo.small.sent} answered{why(echo.small.errno)}"
    trip = f", {echo.small.milliseconds:.2f} ms" if echo.small.milliseconds is not None else ""
    small = f"{echo.small.answered} of {echo.small.sent} answered{trip}"
    if echo.whole:
        return f"ok, {small}; {echo.size} bytes with DF: ok"
    return f"{small}; {echo.size} bytes with DF: LOST{why(echo.full.errno)}"


def seen_words(hop: Hop) -> str:
    """What a capture saw at a hop, "" if there was none."""
    seen = hop.seen
    if seen is None:
        return ""
    if not seen.requests and not seen.replies:
        return "on the wire: nothing"

    def at(after: float | None) -> str:
        return "NOT seen" if after is None else f"{after:+.3f} ms"

    outer = f"; in UDP {seen.outer}" if seen.outer else ""
    return (
        f"on the wire: request {at(seen.request_after)}, reply {at(seen.reply_after)}, TTL {seen.ttl}, "
        f"{seen.length} bytes{outer}"
    )


def _draw(path: TracedPath, signs: Signs, width: int) -> Iterator[Text]:
    boxes = [(space, list(hops)) for space, hops in groupby(path.hops, key=lambda hop: hop.space)]
    for number, (space, hops) in enumerate(boxes):
        first, last = number == 0, number == len(boxes) - 1
        if not first and boxes[number - 1][0].host != space.host:
            yield Text(f"  {signs.line}  the network between the hosts")
        yield _border(space, signs, width, top=True, through=not first)
        for at, hop in enumerate(hops):
            end = last and at == len(hops) - 1
            yield from _hop(hop, signs, width, " " if end else signs.line)
        yield _border(None, signs, width, top=False, through=not last)
    yield Text()


def _border(space: Space | None, signs: Signs, width: int, *, top: bool, through: bool) -> Text:
    left, right = tuple(signs.corners)[:2] if top else tuple(signs.corners)[2:]
    text = Text(left + signs.flat + (signs.through if through else signs.flat) + signs.flat)
    if space is not None:
        title = Text(f"{space.host}: {space.name}", "bold")
        title.truncate(width - 10)
        text += Text.assemble(" ", title, " ")
    text.append(signs.flat * (width - 1 - text.cell_len) + right)
    return text


def _hop(hop: Hop, signs: Signs, width: int, line: str) -> Iterator[Text]:
    inside = width - 4
    mark = (signs.ok, "green") if hop.ok else (signs.broken, "bold red")
    title = Text.assemble(mark, " ", (hop.kind.label, ""), " ", (hop.name, "bold"))
    yield _boxed(title, signs, inside)
    details = [(hop.what, "dim"), ("  ".join(hop.shows).replace("->", signs.arrow), "")]
    details.append((seen_words(hop).replace("->", signs.arrow), "cyan"))
    details += [(f"BROKEN: {problem.seen}", "bold red") for problem in hop.problems]
    for words, style in details:
        for piece in textwrap.wrap(words, inside - 4):
            yield _boxed(Text.assemble(line, "   ", (piece, style)), signs, inside)


def _boxed(content: Text, signs: Signs, inside: int) -> Text:
    content.truncate(inside, pad=True)
    return Text.assemble(signs.side, " ", content, " ", signs.side)


def _back(path: TracedPath, signs: Signs, width: int) -> Iterator[Text]:
    """The return path, briefly: only its route and its FDB and neighbour entries differ."""
    pieces: list[tuple[str, bool]] = []
    host = ""
    for hop in path.hops:
        if hop.space.host != host:
            host = hop.space.host
            pieces.append((f"{host}:", True))
        pieces.append((_short(hop, signs), hop.ok))
    text, used = Text(f"{'back':<{LABEL}}", "bold"), LABEL
    for number, (piece, ok) in enumerate(pieces):
        arrow = "" if number == 0 or pieces[number - 1][0].endswith(":") else f"{signs.arrow} "
        size = cell_len(f"{arrow}{piece} ")
        if used + size > width:
            text.append("\n" + " " * LABEL)
            used = LABEL
        text.append(arrow, "dim").append(f"{piece} ", "" if ok else "bold red")
        used += size
    yield text


def _short(hop: Hop, signs: Signs) -> str:
    mark = "" if hop.ok else f"{signs.broken} "
    if hop.kind in (Kind.NEIGHBOUR, Kind.FORWARDING):
        shows = next(iter(hop.shows), "missing").removeprefix("-> ")
        return f"{mark}{'mac' if hop.kind is Kind.NEIGHBOUR else 'vtep'} {shows}"
    return f"{mark}{hop.name}"


def _labelled(label: str, words: str, style: str = "") -> Text:
    return Text.assemble((f"{label:<{LABEL}}", "bold"), (words, style))


def _style(ok: bool) -> str:
    return "green" if ok else "bold red"
