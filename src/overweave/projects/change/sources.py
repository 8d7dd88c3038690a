"""Reads the projects of a change, as far as their services have hosts that answer, and are not held."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from overweave.agent.model.releases import compare_versions
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.projects.hosts.held import describe_hold, make_held_refusal
from overweave.projects.hosts.placement import Wishes
from overweave.projects.hosts.skipping import list_absent_services, list_stale_places
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.parts import merge_parts
from overweave.projects.reading.read import read_bundle
from overweave.projects.releases.history import Target, find_history
from overweave.projects.releases.parts import PartReader
from overweave.projects.survey.facts import States, find_placement, survey_project

from .model import Checkout, Kept
from .substitutes import fit_network_names


def read_checkout(
    session: Session, project: Checkout, typed: Wishes, away: Collection[str]
) -> tuple[Bundle | None, Wishes]:
    """Return the project without the services whose hosts are all ``away``, or None if none is left, and the
    places that the inventory and the command line wish."""
    bundle = fit_network_names(session, project.bundle)
    listed = {name: hosts for name, hosts in project.places.items() if name not in typed}
    if not away:
        return bundle, {**listed, **typed}
    last = find_placement(survey_project(session, bundle.name))
    for name in list_stale_places(last, listed, away):
        hosts = ", ".join(last["services"][name])
        session.progress("", f"warning: {name} stays on {hosts}; the inventory places it on a skipped host")
        del listed[name]
    wishes = {**listed, **typed}
    if not (absent := list_absent_services(bundle, last, wishes, away)):
        return bundle, wishes
    _warn_of_absent(session, bundle.name, absent)
    if not (others := [name for name in bundle.services if name not in absent]):
        return None, wishes
    return _read_part(session, project, bundle, others), wishes


def leave_out_held(
    session: Session, project: Checkout, bundle: Bundle, typed: Collection[str], states: States
) -> Bundle:
    """Return a project without the held services that the user has neither named nor placed. Raises `Refused`
    if none is left."""
    named = {*typed, *(word.removeprefix(f"{bundle.name}/") for word in project.reading.services)}
    held = [name for name in find_placement(states)["held"] if name in bundle.services and name not in named]
    if not held:
        return bundle
    if not (others := [name for name in bundle.services if name not in held]):
        raise make_held_refusal(bundle.name, held)
    part = _read_part(session, project, bundle, others)
    return replace(part, notes=[*part.notes, *(describe_hold(bundle.name, name) for name in held)])


def _read_part(session: Session, project: Checkout, bundle: Bundle, services: Collection[str]) -> Bundle:
    reading = replace(project.reading, services=services, adds_dependencies=False)
    part = fit_network_names(session, read_bundle(project.source, session.wanted.names, reading))
    return replace(part, fleet_socket=bundle.fleet_socket, socket_option=bundle.socket_option)


def read_kept(
    session: Session, project: Kept, target: Target, wishes: Wishes, away: Collection[str], work: Path
) -> Bundle | None:
    """Return the whole project at the target's versions, without the services whose hosts are all ``away``;
    None if none is left. The files go into the empty, private folder ``work``. Raises `Refused`."""
    session.progress("", Activity(f"reading what the hosts have kept of {project.name}"))
    history, placed = find_history(project.states), find_placement(project.states)["services"]
    names = [name for name in sorted(target.versions) if name not in project.left]
    absent = {name for name in names if name in placed and {*wishes.get(name, placed[name])} <= {*away}}
    held = {name for name in find_placement(project.states)["held"] if name in names and name not in wishes}
    absent |= held
    changed = {*compare_versions(history["running"], target.versions), *history["unfinished"], *wishes}
    reader = PartReader(session, project.name, history, target.versions, project.source, work)
    parts = reader.read_parts([name for name in names if name not in absent], changed, moving=wishes.keys())
    groups = ({*group.services} for part in parts for group in part.summary.groups)
    if tied := absent.intersection(name for group in groups if group & wishes.keys() for name in group):
        parts += reader.read_parts(sorted(tied), tied, moving=tied)
    for name in sorted((held - tied) & changed):
        session.progress("", f"warning: {describe_hold(project.name, name)}")
    if skipped := sorted((absent - tied - held) & changed):
        _warn_of_absent(session, project.name, skipped)
    if not parts:
        return None
    read = {name for part in parts for name in part.services}
    bundle = merge_parts(parts, unselected=sorted({*names, *project.left} - read))
    bundle = fit_network_names(session, bundle)
    if project.fleet_socket is None:
        return bundle
    return replace(bundle, fleet_socket=tuple(read.intersection(project.fleet_socket)))


def _warn_of_absent(session: Session, project: str, absent: Collection[str]) -> None:
    session.progress(
        "", f"warning: no host of {', '.join(absent)} answers, so {project} is updated without that"
    )
