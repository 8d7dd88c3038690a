"""Asks the hosts what only they can tell of a project's data. An ordinary update has no such question."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from overweave.agent.project.data.requests import MoveSurvey, PlaceSurvey, find_hidden_data, survey_moves
from overweave.agent.project.data.room import RoomSurvey, survey_room
from overweave.agent.project.data.sync import MIN_VERSION
from overweave.agent.project.images.making import list_image_volumes
from overweave.core.grouping import group_by_key
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.projects.data.memory import recall_places
from overweave.projects.data.room import Rooms, list_copied
from overweave.projects.data.transfers import Convoy, Mover
from overweave.projects.data.views import Outlook, Volumes, foresee_volumes, list_covers, list_keepers
from overweave.projects.planning.decisions import Decisions
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States
from overweave.projects.survey.remote import RemoteProject

NO_PLACE = PlaceSurvey(sharers=(), onlookers=(), size=0, name=".", is_small=True)


def find_outlook(session: Session, bundle: Bundle, states: States, intent: Intent) -> Outlook:
    """Return what the services are going to see of their data."""
    places = recall_places(states, bundle.storage)
    volumes = {**foresee_volumes(bundle, states, places, intent.target), **intent.volumes}
    covers = sorted(list_covers(bundle, states, places, volumes))
    asked = group_by_key((host, c) for c in covers for host in places[c.key]["hosts"] if host in states)

    def ask_host(host: str) -> list[bool]:
        changes = [(cover.former, cover.new, cover.is_inside) for cover in asked[host]]
        return bundle.remote.call(session, host, find_hidden_data, changes, states[host].paths)

    answers = session.each([host for host in asked if states[host].machine], ask_host).all()
    hiding = {
        c for host, found in answers.items() for c, hides in zip(asked[host], found, strict=True) if hides
    }
    return Outlook(list_keepers(bundle, places), volumes, sorted(hiding))


def survey_mover(session: Session, decided: Decisions) -> Mover:
    """Ask the hosts on which a project's data moves or is set aside."""
    data, states = decided.data, decided.states
    sources = group_by_key((move.source, move.source_key) for move in data.moves)
    cleared = [(renewal.host, renewal.key) for renewal in data.renewals if renewal.sets_aside]
    targets = group_by_key([*((move.target, move.key) for move in data.moves), *cleared])

    def ask_host(host: str) -> MoveSurvey:
        keys = sources.get(host, []), targets.get(host, [])
        if not states[host].machine:
            # It gets Docker first, and is asked then.
            return MoveSurvey(rsync=MIN_VERSION, has_selinux=False, places=dict.fromkeys(keys[1], NO_PLACE))
        return decided.bundle.remote.call(session, host, survey_moves, *keys, states[host].paths)

    if sources:
        session.progress("", Activity("measuring the data that moves"))
    surveys: Mapping[str, MoveSurvey] = session.each(sources | targets, ask_host).all()
    return Mover(decided.bundle.name, states, decided.hosts, data, surveys)


def survey_rooms(session: Session, movers: Sequence[Mover], convoys: Mapping[str, Convoy]) -> Rooms:
    """Ask the hosts to which data is copied for their room."""
    targets = group_by_key(
        (move.target, (mover, move.key))
        for mover in movers
        for move in list_copied(mover, convoys[mover.name])
        if mover.states[move.target].machine
    )

    def ask_host(host: str) -> dict[tuple[str, str, str], RoomSurvey]:
        paths = {mover.name: mover.states[host].paths for mover, _ in targets[host]}
        return {
            (name, host, key): room
            for name, keys in group_by_key((mover.name, key) for mover, key in targets[host]).items()
            for key, room in RemoteProject(name).call(session, host, survey_room, keys, paths[name]).items()
        }

    return {
        at: room for found in session.each(targets, ask_host).all().values() for at, room in found.items()
    }


def read_new_volumes(session: Session, project: ProjectPlan) -> Volumes:
    """Return what the images declare of which a plan could not be sure, now that the hosts have them."""
    return {
        name: project.bundle.remote.call(session, guess.host, list_image_volumes, guess.image)
        for name, guess in project.guesses.items()
    }
