"""A proof of services on a terminal."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.backends.swarm.services.matrix import (
    LARGE_ANSWER,
    MESH_PORT,
    PathResult,
    ServiceProof,
    UserServiceResult,
    UserServicesProof,
)
from overweave.checks.probing.syn_verdicts import NotChecked, format_sorted_names, is_failed_verdict
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import format_verdict_detail
from overweave.cli.report.terminal import create_plain_table
from overweave.core.wording import format_count

SMALL_CALLS_NOTE = (
    "note: these calls are small; --get PORT/PATH fetches a large answer through the routing mesh"
)


def render_service_proof(result: ServiceProof) -> RenderableType:
    """Render a reachability test of swarm services: a row for each host and a column for each way of reaching
    them, then failures and their causes."""
    table = create_plain_table("from", *result.kinds)
    for host in result.hosts:
        table.add_row(
            Text(host, style="bold"),
            *(_render_verdict_cell(result.verdict(host, kind)) for kind in result.kinds),
        )
    count = f"{result.passed} of {len(result.verdicts)}"
    parts = [_render_summary(result, f"{count} paths to a service green on {result.network}")]
    for host, kind in result.red:
        verdict = result.verdict(host, kind)
        parts.append(_render_verdict_line(verdict, f"{host}  {kind}: {format_verdict_detail(verdict)}"))
    parts += [
        _render_verdict_line(NotChecked(), f"{host}: {reason}") for host, reason in result.left_out.items()
    ]
    for kind in result.kinds:
        verdicts = {host: result.verdict(host, kind) for host in result.hosts if host not in result.left_out}
        parts += _render_failure_details(
            [PathResult(kind, "", {h: v for h, v in verdicts.items() if isinstance(v, NotChecked)})]
        )
    return Group(table, *parts, *_render_causes(result.causes))


def render_existing_services(result: UserServicesProof) -> RenderableType:
    """Render a table of test results for each of the user's swarm services. Its rows are the ways of reaching
    the service, so it fits any number of hosts."""
    parts = [part for service in result.services for part in _render_service(service)]
    counts = f"{result.passed} checks green, {result.red} red, {result.not_checked} not checked"
    parts.append(_render_summary(result, counts))
    kinds = {path.kind for service in result.services for path in service.ways}
    if MESH_PORT in kinds and LARGE_ANSWER not in kinds:
        parts.append(Text(SMALL_CALLS_NOTE))
    return Group(*parts, *_render_causes(result.causes))


def _render_service(proven: UserServiceResult) -> Iterator[RenderableType]:
    placed = proven.placed
    tasks = format_count(len(placed.service.running), "task")
    port = f"TCP {placed.port}" if placed.listening else "no open TCP port known: only the network is tested"
    yield Text.assemble((placed.service.name, "bold"), f": {tasks}", f", {port}" if proven.ways else "")
    if proven.ways:
        table = create_plain_table("path", "at", "", "from hosts", "the service sees")
        for path in proven.ways:
            verdicts = path.checks.values()
            seen_addresses = format_sorted_names(
                address for addresses in path.seen_as.values() for address in addresses
            )
            table.add_row(
                path.kind,
                Text(path.at),
                _render_verdict_cell(
                    min(verdicts, key=lambda verdict: (verdict.ok, not is_failed_verdict(verdict)))
                ),
                f"{sum(verdict.ok for verdict in verdicts)} of {len(verdicts)}",
                {None: "", True: "the client's address", False: f"not the client: {seen_addresses}"}[
                    path.keeps_address
                ],
            )
        yield table
    yield from (_render_verdict_line(verdict, verdict.detail) for verdict in proven.problems)
    yield from _render_failure_details(proven.ways)
    yield Text()


def _render_failure_details(paths: Iterable[PathResult]) -> Iterator[Text]:
    """Yield one line for each distinct failed or skipped result, naming the hosts and the tests that had
    it."""
    alike: dict[tuple[Verdict, str], list[str]] = {}
    for path in paths:
        for verdict in dict.fromkeys(
            host_verdict for host_verdict in path.checks.values() if not host_verdict.ok
        ):
            hosts = format_sorted_names(
                host for host, host_verdict in path.checks.items() if host_verdict == verdict
            )
            alike.setdefault((verdict, hosts), []).append(
                f"{path.kind} ({path.at})" if path.at else path.kind
            )
    for (verdict, hosts), names in alike.items():
        yield _render_verdict_line(verdict, f"{hosts}  {', '.join(names)}: {verdict.detail}")


def _render_verdict_cell(verdict: Verdict | None) -> Text:
    if isinstance(verdict, NotChecked):
        return Text("not checked", style="yellow")
    return Text("RED", style="bold red") if is_failed_verdict(verdict) else Text("ok", style="green")


def _render_verdict_line(verdict: Verdict | None, detail: str) -> Text:
    return Text.assemble("  ", _render_verdict_cell(verdict), f" {detail}")


def _render_summary(result: ServiceProof | UserServicesProof, summary: str) -> Text:
    colour = "green" if result.green else "red" if result.red else "yellow"
    return Text(f"{summary} in {result.seconds:.1f} s", style=f"bold {colour}")


def _render_causes(causes: Iterable[str]) -> list[Text]:
    return [Text.assemble(("cause: ", "bold"), cause) for cause in causes]
