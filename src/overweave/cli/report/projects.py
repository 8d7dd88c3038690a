"""What `up` prints."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line, to_safe_text
from overweave.core.wording import format_count, join_first_items
from overweave.projects.check.survival import foresee_survival
from overweave.projects.planning.outcomes import FILE_STATES, UNCHANGED, Outcomes
from overweave.projects.planning.starts import ADOPTED, NEW_HERE, OTHER_SHARE
from overweave.projects.releases.moves import list_former_hosts

from .holds import outlook_to_json, render_outlook
from .serialise import JsonObject
from .survival import render_survivals
from .terminal import HANGING_INDENT, HangingLine, create_plain_table, limit_width, summarize
from .truncation import MAX_HOSTS_LENGTH, format_host_names, summarize_hosts

if TYPE_CHECKING:
    from overweave.projects.planning.model import ProjectPlan

MAX_PLACES, MAX_NOTE_LENGTH, MAX_SERVICE_NAMES, MAX_REMEDIES = 6, 600, 12, 3


def render_placements(projects: Sequence[ProjectPlan]) -> Iterator[RenderableType]:
    for project in projects:
        table = create_plain_table(f"project {project.name}", "runs on", "because", overflow="fold")
        placed = ((place, _count_replicas(project, name)) for name, place in project.places.items())
        for place, names in group_by_key(placed).items():
            hosts = format_host_names(place.hosts)
            table.add_row(Text(", ".join(names)), Text(hosts), Text(place.why, style="dim"))
        yield from (Text(), limit_width(table))
        yield from render_survivals([foresee_survival(project)] if project.is_spread else [])
        yield from _render_notes(project, explains=True)
    yield from _render_empty_hosts(projects)


def _render_empty_hosts(projects: Sequence[ProjectPlan]) -> Iterator[RenderableType]:
    """Yield a line for the hosts that get no service of any of these projects."""
    used = {host for project in projects for hosts in project.hosts.values() for host in hosts}
    empty = [*dict.fromkeys(h for project in projects for h in project.empty_hosts.hosts if h not in used)]
    if empty:
        can_spread = any(host in empty for project in projects for host in project.empty_hosts.would_use)
        way = "`--spread` places the services apart" if can_spread else "`--place SERVICE=HOST` uses one"
        names = join_first_items([project.name for project in projects], 5)
        yield _render_list(f"no service of {names} runs on {format_host_names(empty)}: {way}")


def summarize_placements(projects: Sequence[ProjectPlan]) -> RenderableType:
    """Render where the services run. The summary has a line for each project, unless `--spread` has chosen
    the hosts."""
    if any(project.is_spread for project in projects):
        return Group(*render_placements(projects))
    lines: list[RenderableType] = []
    for project in projects:
        by_hosts = group_by_key(
            (hosts, _count_replicas(project, name)) for name, hosts in project.hosts.items()
        )
        if projects[1:] or len(by_hosts) > MAX_PLACES:
            hosts = tuple(dict.fromkeys(h for place in project.places.values() for h in place.hosts))
            by_hosts = {hosts: [format_count(len(project.places), "service")]}
        places = (
            f"{join_first_items(names, 5)} on {summarize_hosts(hosts, MAX_HOSTS_LENGTH)}"
            for hosts, names in by_hosts.items()
        )
        lines.append(_render_list(f"{project.name}: {'; '.join(places)}"))
        lines += _render_notes(project)
    return summarize(Group(*render_placements(projects)), Group(*lines, *_render_empty_hosts(projects)))


def list_project_warnings(projects: Sequence[ProjectPlan]) -> list[str]:
    """Return the notes of all plans, each with its project's name if there are several."""
    return [
        (f"{project.name}: " if projects[1:] else "") + to_safe_line(note, MAX_NOTE_LENGTH)
        for project in projects
        for note in project.notes
    ]


def _count_replicas(project: ProjectPlan, name: str) -> str:
    count, has_several_hosts = project.bundle.services[name].replicas, bool(project.hosts[name][1:])
    return name if count == 1 else f"{name} ({count}{' each' if has_several_hosts else ''})"


def _render_list(line: str, style: str = "") -> RenderableType:
    return limit_width(HangingLine(Text(to_safe_text(line), style=style), HANGING_INDENT))


def _render_notes(project: ProjectPlan, *, explains: bool = False) -> list[RenderableType]:
    """Render what changes. With ``explains``, also why services that run start anew, and how they could
    start first."""
    lines: list[RenderableType] = []
    if VERBOSITY.get() is Verbosity.VERBOSE:
        lines += (
            Text(to_safe_line(f"  {FILE_STATES[found.action]} on {found.host}: {path}"))
            for found in project.files
            for path in found.paths
        )
    elif project.files:
        lines.append(Text("--verbose names these files", style="dim"))
    if project.variables:
        lines.append(_render_list(f"variables that change in {project.name}: {', '.join(project.variables)}"))
    if project.attachments:
        files = ", ".join(project.attachments)
        lines.append(_render_list(f"secrets and configs that change in {project.name}: {files}"))
    if project.changes and any(state.containers for state in project.states.values()):
        if explains or project.outcomes.keys() - {UNCHANGED}:
            lines += render_outcomes({project.name: _leave_out_moves(project)}, "to be ")
        lines += _render_differences(project)
        lines += _render_reasons(project) if explains else ()
    lines += _render_adoption(project)
    if project.changes or explains:
        lines += _render_sets(project)
        lines += _render_detours(project)
    lines += _render_strategies(project)
    lines += _render_remedies(project, MAX_REMEDIES if explains else 0)
    if moved := project.images.moved_tags:
        by_hosts = group_by_key((tuple(hosts), image) for image, hosts in moved.items())
        tags = (
            f"{', '.join(images)} on {summarize_hosts(hosts, MAX_HOSTS_LENGTH)}"
            for hosts, images in by_hosts.items()
        )
        lines.append(_render_list(f"tags that may move: {'; '.join(tags)}"))
    return lines


def _render_sets(project: ProjectPlan) -> Iterator[RenderableType]:
    """Yield a line for each set, with the hosts of those members that the run knows."""
    for services in project.members:
        hosts = {name: summarize_hosts(project.hosts.get(name, ()), MAX_HOSTS_LENGTH) for name in services}
        members = "; ".join(f"{name} on {own}" if own else name for name, own in hosts.items())
        yield _render_list(f"members of one cluster in {project.name}: {members}")


def _render_detours(project: ProjectPlan) -> Iterator[RenderableType]:
    services, clients = project.detours
    if services:
        named = join_first_items([f"{name} ({why})" for name, why in clients.items()], MAX_SERVICE_NAMES)
        others = "containers that run only a proxy; the inventory's `detours:` adds other clients"
        failed = join_first_items(services, MAX_SERVICE_NAMES)
        yield _render_list(f"detours around a failed replica of {failed}: for {named or others}")


def render_outcomes(outcomes: Mapping[str, Outcomes], tense: str = "") -> Iterator[RenderableType]:
    """Yield a line for each project, with its services by what a run has done to them, or else is to do."""
    for project, names_by_outcome in outcomes.items():
        parts = (
            f"{tense if outcome != UNCHANGED else ''}{outcome}: {join_first_items(names, MAX_SERVICE_NAMES)}"
            for outcome, names in names_by_outcome.items()
        )
        yield _render_list(f"{project}: {'; '.join(parts)}".rstrip())


def _render_differences(project: ProjectPlan) -> Iterator[RenderableType]:
    """Yield a line for the services whose images change alike, and one for all that move."""
    images = project.new_images
    by_tags = group_by_key((_describe_tags(*pair), name) for name, pair in images.items())
    for tags, names in by_tags.items():
        change = tags if len({*map(images.get, names)}) > 1 else " -> ".join(images[names[0]])
        line = f"{join_first_items(names, MAX_SERVICE_NAMES)}: {change}"
        yield _render_list(f"  {to_safe_line(line, MAX_NOTE_LENGTH)}")
    ways = group_by_key(((tuple(old), tuple(new)), n) for n, (old, new) in _find_moves(project).items())
    if ways:
        yield _render_list(f"  {'; '.join(_describe_move(names, *hosts) for hosts, names in ways.items())}")


def _describe_tags(old: str, new: str) -> str:
    """Return the change of an image without its repository, if that stays. Services often share a tag."""
    (before, _, old_tag), (after, _, new_tag) = old.rpartition(":"), new.rpartition(":")
    is_retagged = before and before == after and "/" not in old_tag + new_tag
    return f"tag {old_tag} -> {new_tag}" if is_retagged else f"{old} -> {new}"


def _describe_move(names: Sequence[str], old: Sequence[str], new: Sequence[str]) -> str:
    source, target = (summarize_hosts(hosts, MAX_HOSTS_LENGTH) for hosts in (old, new))
    verb = "move" if names[1:] else "moves"
    return f"{join_first_items(names, 5)} {verb} from {source} to {target}"


def _leave_out_moves(project: ProjectPlan) -> Outcomes:
    """Return the outcomes of a plan without the services that do nothing but move."""
    changing = {name for (name, _), why in project.reasons.items() if why not in (NEW_HERE, OTHER_SHARE)}
    moving = _find_moves(project).keys() - changing - project.new_images.keys()
    updated = [name for name in project.outcomes.get("updated", ()) if name not in moving]
    return {outcome: names for outcome, names in {**project.outcomes, "updated": updated}.items() if names}


def _find_moves(project: ProjectPlan) -> dict[str, tuple[list[str], list[str]]]:
    """Return the hosts that each service leaves, and those that it gets for them."""
    before, moves = list_former_hosts(project.states), {}
    for name, hosts in project.hosts.items():
        former = before.get(name, [])
        left, gained = [h for h in former if h not in hosts], [h for h in hosts if h not in former]
        if left and gained:
            moves[name] = left, gained
    return moves


def _render_reasons(project: ProjectPlan) -> Iterator[RenderableType]:
    pairs = dict.fromkeys(
        (reason, name)
        for (name, _), reason in project.reasons.items()
        if reason not in (NEW_HERE, ADOPTED) and name not in project.new_images
    )
    for reason, names in group_by_key(pairs).items():
        yield _render_list(f"  because {'each of ' if names[1:] else ''}{', '.join(names)} {reason}", "dim")


def _render_adoption(project: ProjectPlan) -> Iterator[RenderableType]:
    if project.adoption:
        yield from (_render_list(f"  {line}") for line in project.adoption.describe())


def _describe_group(names: Sequence[str], why: str) -> str:
    """Name some services, with the reason that each of them has."""
    why = re.sub("^it ", "each ", why) if names[1:] else why
    return ", ".join(names) + (f" ({why})" if why else "")


def _render_strategies(project: ProjectPlan) -> Iterator[RenderableType]:
    groups = group_by_key(
        (_describe_downtime(project, name), (found.why, name)) for name, found in project.strategies.items()
    )
    for heading, pairs in groups.items():
        parts = (_describe_group(names, why) for why, names in group_by_key(pairs).items())
        yield _render_list(f"{heading}: {', '.join(parts)}")
    yield from render_outlook(project.holds)


def _render_remedies(project: ProjectPlan, limit: int) -> Iterator[RenderableType]:
    """Yield some edits that let services start first. Those whose callers all wait have less need of them."""
    is_verbose = VERBOSITY.get() is Verbosity.VERBOSE
    remedies = {name: found.remedy for name, found in project.strategies.items() if found.remedy}
    urgent = group_by_key(
        (own, n) for n, own in remedies.items() if is_verbose or not project.holds.covers(n)
    )
    shown = dict([*urgent.items()][: None if is_verbose else limit])
    for remedy, names in shown.items():
        yield _render_list(f"to start {join_first_items(names, 5)} first: {remedy}", "dim")
    if others := [name for name, remedy in remedies.items() if name not in shown.get(remedy, ())]:
        yield _render_list(f"--verbose says how to start {join_first_items(others, 5)} first", "dim")


def _describe_downtime(project: ProjectPlan, name: str) -> str:
    if project.strategies[name].starts_first:
        return "started first" if name in project.unfollowed else "updated without downtime"
    if name in project.in_turns:
        return "stopped in turns"
    return "stopped first" if name in project.holds.services else "down for a moment"


def placements_to_json(projects: Sequence[ProjectPlan]) -> list[JsonObject]:
    return [
        {
            "project": project.name,
            "services": {
                name: place._asdict() | {"replicas": project.bundle.services[name].replicas}
                for name, place in project.places.items()
            },
            "members": project.members,
            "detours": project.detours._asdict(),
            "holds": outlook_to_json(project.holds),
            "empty_hosts": project.empty_hosts.hosts,
            "images": project.new_images,
            "moves": {name: {"from": old, "to": new} for name, (old, new) in _find_moves(project).items()},
            "moved_tags": project.images.moved_tags,
            "updates": {
                name: {"order": found.order, "why": found.why, "remedy": found.remedy}
                for name, found in project.strategies.items()
            },
            "notes": project.notes,
            "files": [
                {"host": found.host, "state": FILE_STATES[found.action], "paths": found.paths}
                for found in project.files
            ],
            "changed_variables": project.variables,
            "changed_secrets": project.attachments,
            "last_deployed": project.last_deployed,
            "adoption": project.adoption and project.adoption.to_json(),
        }
        for project in projects
    ]
