"""Reads the projects and the options of a change, and says what the planner is to do with each."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from pathlib import Path

from overweave.agent.model.host_health import name_service
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.projects.hosts.members import advise_on_found_sets
from overweave.projects.hosts.placement import Wishes
from overweave.projects.hosts.staying import advise_on_staying, find_staying
from overweave.projects.planning.intent import Intent
from overweave.projects.reading.line_files import require_readable_line_files
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.updates import parse_watch_option
from overweave.projects.steps.services import choose_wait
from overweave.projects.survey.facts import (
    find_placement,
)

from .answers import read_choices, read_typed_members, read_typed_places
from .model import Change, Checkout, Kept
from .sources import read_checkout, read_kept


@frozen
class Order:
    """A project, and what the planner is to do with it. A kept one has no ``source``."""

    bundle: Bundle = field(repr=False)
    intent: Intent
    source: ComposeSource | None = None

    @property
    def is_second(self) -> bool:
        """Whether the user has given it a name of its own, so that it may look like another."""
        return bool(self.source and self.source.is_named_by_user)


def list_away(session: Session) -> list[str]:
    """Return the hosts that the run skips."""
    return [name for name in session.wanted.names if name not in session.fleet.names]


def read_orders(session: Session, change: Change, work: Path, who: str) -> tuple[Change, list[Order]]:
    """Read the projects and the options of a change, and complete it with what they show. Kept files go into
    the private folder ``work``. Raises `UsageError` and `Refused`."""
    typed, away = read_typed_places(change, session.wanted), list_away(session)
    wishes: dict[str, Wishes] = {p.name: {**p.places, **typed[p.name]} for p in change.projects}
    read: list[tuple[Checkout | Kept, Bundle]] = []
    for project in change.projects:
        if isinstance(project, Checkout):
            bundle, wishes[project.name] = read_checkout(session, project, typed[project.name], away)
            if bundle:
                require_readable_line_files(bundle)
        else:
            assert project.target, "the first release is recorded before this"
            bundle = read_kept(
                session, project, project.target, wishes[project.name], away, work / project.name
            )
        read += [(project, bundle)] if bundle else []
    if change.projects and not read:
        raise Refused(
            "all services are on hosts that don't answer", hint="`--place SERVICE=HOST` starts one elsewhere"
        )
    if reasons := _find_staying(change, read, typed):
        for name, places in wishes.items():
            moving = {n: hosts for n, hosts in places.items() if name_service(name, n) not in reasons}
            wishes[name] = {**moving, **typed[name]}
        notes = [f"{name} stays on {change.cause.host}, because {why}" for name, why in reasons.items()]
        notes += advise_on_staying(reasons)
        for project in (project for project in change.projects if isinstance(project, Kept)):
            notes += advise_on_found_sets(
                project.name, project.states, reasons.keys() & change.staying.members.keys()
            )
        change = replace(change, stays=reasons, notes=[*change.notes, *notes])
    present = [project for project, _ in read]
    skipped = {project.name: project.services for project in change.projects if project not in present}
    choices = read_choices(
        replace(change, projects=present, bystanders={**change.bystanders, **skipped}),
        [bundle for _, bundle in read],
        typed,
    )
    common = Intent(
        reopened=change.reopened,
        away=away,
        restore=change.restore,
        one_off=change.one_off,
        pull=change.pull,
        builders=change.builders,
        moves_tags_back=change.moves_tags_back,
        remove_orphans=change.instructions.remove_orphans,
        kept_releases=change.kept_releases,
        seconds=choose_wait(change.instructions.timeout),
        drain=max(0, change.instructions.drain),
        watch=parse_watch_option(change.instructions.watch_for),
        cause=change.cause,
        who=who,
        time=time.time(),
    )
    orders = []
    for project, bundle in read:
        name = project.name
        intent = replace(common, wishes=wishes[name], typed=typed[name].keys(), choices=choices[name])
        if isinstance(project, Checkout):
            intent = replace(
                intent,
                forced=project.forced,
                spreads=project.spreads,
                members=project.source.members,
                detours=project.source.detours,
                holds=project.source.holds,
                drops_settings=project.drops_settings,
            )
            orders.append(Order(bundle, intent, project.source))
        else:
            orders.append(Order(bundle, _aim_at_release(intent, project, bundle)))
    return change, orders


def _find_staying(
    change: Change, read: Sequence[tuple[Checkout | Kept, Bundle]], typed: Mapping[str, Wishes]
) -> dict[str, str]:
    """Return why services stay on a drained host. A member or a port goes where the user has ``typed``."""
    kept = [(project, bundle) for project, bundle in read if isinstance(project, Kept)]
    moved = {name_service(project, name) for project, places in typed.items() for name in places}
    free = {
        name_service(p.name, name) for p, _ in kept for name in read_typed_members(change, p.name).exceptions
    }
    members = {name: why for name, why in change.staying.members.items() if name not in moved | free}
    if not (change.staying.named or change.staying.keeps_ports or members):
        return {}
    host = change.cause.host
    staying = change.staying._replace(members=members, placed=moved)
    reasons = find_staying(staying, [(bundle, project.states) for project, bundle in kept], host)
    placed = ((project.name, find_placement(project.states)["services"]) for project, _ in kept)
    local = {
        name_service(name, n) for name, services in placed for n, hosts in services.items() if host in hosts
    }
    return {name: why for name, why in reasons.items() if name in local}


def _aim_at_release(intent: Intent, project: Kept, bundle: Bundle) -> Intent:
    placed = find_placement(project.states)["services"]
    return replace(
        intent,
        target=project.target,
        stopped=project.stopped,
        wishes={name: hosts for name, hosts in intent.wishes.items() if name in bundle.services},
        # The only host with their image may be lost.
        refetched=[name for name in bundle.services if name in placed and {*placed[name]} <= {*intent.away}]
        + ([intent.restore.service] if intent.restore else []),
    )
