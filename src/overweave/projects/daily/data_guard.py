"""Holds `start`, `restart` and `run` to the rules by which `up` guards data."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from shlex import quote

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.placement import DataPlace
from overweave.agent.project.data.copies import inspect_copies
from overweave.core.errors import Refused, raise_refusals
from overweave.fleet.session import Session
from overweave.projects.data.cases import FOUND_BY_STATE, Case, find_situation
from overweave.projects.data.choices import Choices
from overweave.projects.data.copies import VALID_STATES, State, find_copies
from overweave.projects.data.memory import Places, recall_places
from overweave.projects.data.refusals import make_refusals
from overweave.projects.data.rules import Situation
from overweave.projects.survey.facts import DataState, HostState, States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors

Starts = Mapping[str, Collection[str]]
"""The hosts on which each service is about to start."""


def require_valid_data(session: Session, project: str, surveyed: States, starts: Starts) -> None:
    """Raise `Refused` unless each service would start on the valid copy of its data, and beside no writer
    that the release does not intend."""
    has_data = any(s.record["data"] or s.record["placement"]["data"] for s in surveyed.values())
    if not (starts and has_data):
        return

    def inspect_host(host: str) -> HostState:
        answer = RemoteProject(project).call(session, host, inspect_copies)
        with translate_parse_errors("its list of data can't be read", host=host):
            return replace(surveyed[host], data={key: DataState.decode(row) for key, row in answer.items()})

    states = session.each(surveyed, inspect_host).all()
    places = recall_places(states, {})
    raise_refusals(
        [
            *_refuse_invalid_copies(project, states, places, starts),
            *_refuse_writers(project, states, places, starts),
        ]
    )


def _list_writers(place: DataPlace) -> set[str]:
    return {service for service, _ in place["mounts"]}


def _refuse_invalid_copies(project: str, states: States, places: Places, starts: Starts) -> Iterator[Refused]:
    found = (
        _find_case(states, key, place, service, hosts)
        for service, hosts in starts.items()
        for key, place in places.items()
    )
    cases = [case for case in found if case]
    for case in (case for case in cases if case.decide(()) is not None):
        # The copy is verified, so `up` needs no answer. Only it records the move, though.
        yield Refused(
            f"the move of {describe_data(case.key)} of {case.services[0]} is unfinished",
            hint=f"`overweave up -p {project}` finishes it",
        )
    for refusal in make_refusals([case for case in cases if case.decide(()) is None], Choices(), places):
        # The ways on are options of `up`.
        refusal.hint = refusal.hint.replace("`--", f"`overweave up -p {project} --")
        yield refusal


def _find_case(
    states: States, key: str, place: DataPlace, service: str, hosts: Collection[str]
) -> Case | None:
    """Return what `up` would ask of some data before it starts a service on these hosts; None for nothing."""
    own = [user for host in hosts for user in states[host].get_data(key).users if user.service == service]
    if not (own or service in _list_writers(place)):
        return None
    is_writable = bool(place["mounts"]) or any(user.can_write for user in own)
    copies = find_copies(states, key, place, is_writable=is_writable)
    arriving = [
        copy
        for copy in (copies[host] for host in hosts)
        if copy.state not in (State.VALID, State.EMPTY) and not copy.data.is_shared
    ]
    placed = {*find_placement(states)["services"].get(service, ()), *hosts}
    holders = [copy for copy in copies.values() if copy.state in VALID_STATES]
    leaving = [copy for copy in holders if copy.host not in placed]
    spares = [copy for copy in copies.values() if copy.state in FOUND_BY_STATE and copy.host not in placed]
    situation = find_situation(holders, leaving, arriving, spares, is_writable=is_writable)
    if not arriving or situation is Situation.FINE:
        return None
    return Case(situation, (service,), key, key, holders, leaving, arriving, spares)


def _refuse_writers(project: str, states: States, places: Places, starts: Starts) -> Iterator[Refused]:
    """Refuse a second writer, as the old container of a renamed service is, unless the release has both."""
    for key, place in places.items():
        for service, host in ((service, host) for service, hosts in starts.items() for host in hosts):
            writers = [user for user in states[host].get_data(key).users if user.can_write]
            own, intended = [user for user in writers if user.service == service], _list_writers(place)
            if not (own or service in intended) or any(user.is_running for user in own):
                continue
            strangers = [u for u in writers if u.service != service and not {service, u.service} <= intended]
            if others := sorted({user.service for user in strangers if user.is_running}):
                hint = f"`overweave stop -p {project} {' '.join(map(quote, others))}` makes way for it"
            elif service not in intended and (
                others := sorted({user.service for user in strangers if host in starts.get(user.service, ())})
            ):
                hint = f"start only one of them, as in `overweave start -p {project} {quote(others[0])}`"
            else:
                continue
            yield Refused(
                f"{service} would write to {describe_data(key)} beside {', '.join(others)}, and the running "
                "release does not share it between them",
                host=host,
                hint=hint,
            )
