"""What a deployment says of Compose projects: their networks, and how to start their services."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.checks.proof.matrix import Matrix
from overweave.cli.report.serialise import JsonObject, pick_attributes
from overweave.cli.report.terminal import summarize
from overweave.core.compose import ComposeProject
from overweave.core.wording import join_first_items


def render_next_commands(projects: Iterable[ComposeProject]) -> Iterator[Text]:
    """Yield the commands that start each project's services, with the reasons why some share a host."""
    for project in projects:
        yield Text.assemble(
            "\n", (f"project {project.name}", "bold"), ": run each line on a host of your choice"
        )
        if names := ", ".join(project.shell_variables):
            yield Text(f"  # first set {names} as in your shell: the networks depend on that", style="yellow")
        for group in project.groups:
            yield from (Text(f"  # on one host: {reason}", style="yellow") for reason in group.reasons)
            yield Text(f"  {group.command}")
        yield from (Text(f"  # {note}", style="yellow") for note in project.notes)


def render_projects(projects: Iterable[ComposeProject]) -> Iterator[Text]:
    """Yield each project's networks, and a line for each group of services that needs one host."""
    for project in projects:
        yield Text(f"project {project.name}", style="bold")
        for network in project.networks:
            flags = (flag for flag in ("internal", "ipv6", "encrypted") if getattr(network, flag))
            yield Text(
                ", ".join(
                    (f"  network {network.name}", *flags, *(str(pool.subnet) for pool in network.subnets))
                )
            )
        yield from (Text(f"  network {name}, external") for name in project.external)
        for group in project.groups:
            names = ", ".join(group.services)
            yield Text(
                f"  services {names} need one host: {'; '.join(group.reasons)}"
                if group.reasons
                else f"  service {names}"
            )
        yield from (Text(f"  {note}", style="yellow") for note in project.notes)


def render_short_proofs(proofs: Mapping[str, Matrix]) -> Iterator[Text]:
    for name, matrix in proofs.items():
        green = len(matrix.pairs) - len(matrix.red)
        verdict = f"{green} of {len(matrix.pairs)} directed pairs green on {name}"
        yield Text(f"{verdict}: {matrix.summary}", style="red") if matrix.failed else Text(verdict)


def summarize_proofs(proofs: Mapping[str, Matrix]) -> RenderableType:
    """Render a line for each further network. In the summary, the green ones share a line."""
    green = [name for name, matrix in proofs.items() if matrix.green]
    others = render_short_proofs({name: matrix for name, matrix in proofs.items() if not matrix.green})
    shared = [Text(f"all directed pairs green on {join_first_items(green, 3)}")] if green else []
    return summarize(Group(*render_short_proofs(proofs)), Group(*shared, *others))


def render_project_notes(projects: Iterable[ComposeProject]) -> Iterator[Text]:
    """Yield the projects' notes, and the one command that starts their services."""
    for project in projects:
        yield from (Text(f"project {project.name}: {note}", style="yellow") for note in project.notes)
    yield Text("next: `overweave up` starts the services; --dry-run shows how to do that by hand")


def projects_to_json(projects: Iterable[ComposeProject]) -> JsonObject:
    """Return the entry ``projects`` of a JSON report, or no entry without a project."""
    entries = [
        pick_attributes(
            project,
            "name networks external groups notes",
            networks=[network.name for network in project.networks],
            groups=[pick_attributes(group, "services reasons command") for group in project.groups],
        )
        for project in projects
    ]
    return {"projects": entries} if entries else {}
