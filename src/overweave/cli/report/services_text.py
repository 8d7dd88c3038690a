"""A proof of services on a terminal."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.backends.swarm.services.matrix import (
    LARGE,
    MESH_PORT,
    ExistingProof,
    PathResult,
    Proven,
    ServiceProof,
)
from overweave.core.wording import counted
from overweave.overlay.proof.matrix import Verdict, shown_detail
from overweave.overlay.syn_verdicts import NotChecked, is_red, some

from .terminal import plain_table

ONLY_SMALL = "note: these calls are small; --get PORT/PATH fetches a large answer through the routing mesh"


def services(result: ServiceProof) -> RenderableType:
    """A row for each host and a column for each path, then what was seen where it is not green, and why."""
    table = plain_table("from", *result.kinds)
    for host in result.hosts:
        table.add_row(Text(host, style="bold"), *(_cell(result.verdict(host, kind)) for kind in result.kinds))
    count = f"{result.passed} of {len(result.verdicts)}"
    parts = [_summary(result, f"{count} paths to a service green on {result.network}")]
    for host, kind in result.red:
        verdict = result.verdict(host, kind)
        parts.append(_line(verdict, f"{host}  {kind}: {shown_detail(verdict)}"))
    parts += [_line(NotChecked(), f"{host}: {why}") for host, why in result.left_out.items()]
    for kind in result.kinds:
        verdicts = {host: result.verdict(host, kind) for host in result.hosts if host not in result.left_out}
        parts += _details(
            [PathResult(kind, "", {h: v for h, v in verdicts.items() if isinstance(v, NotChecked)})]
        )
    return Group(table, *parts, *_causes(result.causes))


def existing(result: ExistingProof) -> RenderableType:
    """For each service a row for each path, which fits any number of hosts."""
    parts = [part for service in result.services for part in _service(service)]
    counts = f"{result.passed} checks green, {result.red} red, {result.not_checked} not checked"
    parts.append(_summary(result, counts))
    kinds = {path.kind for service in result.services for path in service.ways}
    if MESH_PORT in kinds and LARGE not in kinds:
        parts.append(Text(ONLY_SMALL))
    return Group(*parts, *_causes(result.causes))


def _service(proven: Proven) -> Iterator[RenderableType]:
    placed = proven.placed
    tasks = counted(len(placed.service.running), "task")
    port = f"TCP {placed.port}" if placed.listening else "no open TCP port known: only the network is tested"
    yield Text.assemble((placed.service.name, "bold"), f": {tasks}", f", {port}" if proven.ways else "")
    if proven.ways:
        table = plain_table("path", "at", "", "from hosts", "the service sees")
        for path in proven.ways:
            verdicts = path.checks.values()
            sees = some(address for addresses in path.seen_as.values() for address in addresses)
            table.add_row(
                path.kind,
                Text(path.at),
                _cell(min(verdicts, key=lambda verdict: (verdict.ok, not is_red(verdict)))),
                f"{sum(verdict.ok for verdict in verdicts)} of {len(verdicts)}",
                {None: "", True: "the client's address", False: f"not the client: {sees}"}[
                    path.keeps_address
                ],
            )
        yield table
    yield from (_line(verdict, verdict.detail) for verdict in proven.problems)
    yield from _details(proven.ways)
    yield Text()


def _details(paths: Iterable[PathResult]) -> Iterator[Text]:
    """One line for all hosts and paths that had the same result."""
    alike: dict[tuple[Verdict, str], list[str]] = {}
    for path in paths:
        for verdict in dict.fromkeys(its for its in path.checks.values() if not its.ok):
            hosts = some(host for host, its in path.checks.items() if its == verdict)
            alike.setdefault((verdict, hosts), []).append(
                f"{path.kind} ({path.at})" if path.at else path.kind
            )
    for (verdict, hosts), names in alike.items():
        yield _line(verdict, f"{hosts}  {', '.join(names)}: {verdict.detail}")


def _cell(verdict: Verdict | None) -> Text:
    if isinstance(verdict, NotChecked):
        return Text("not checked", style="yellow")
    return Text("RED", style="bold red") if is_red(verdict) else Text("ok", style="green")


def _line(verdict: Verdict | None, words: str) -> Text:
    return Text.assemble("  ", _cell(verdict), f" {words}")


def _summary(result: ServiceProof | ExistingProof, words: str) -> Text:
    colour = "green" if result.green else "red" if result.red else "yellow"
    return Text(f"{words} in {result.seconds:.1f} s", style=f"bold {colour}")


def _causes(causes: Iterable[str]) -> list[Text]:
    return [Text.assemble(("cause: ", "bold"), cause) for cause in causes]
