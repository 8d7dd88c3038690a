"""Surveys a project's addresses on all hosts, decides, and writes the result to them."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from overweave.agent.model.addresses import SPARE_SECONDS, AddressSurvey, Grants, Question, make_empty_survey
from overweave.agent.project.addresses.holders import hold_addresses, remove_holders
from overweave.agent.project.addresses.requests import survey_addresses, write_addresses
from overweave.projects.survey.remote import NoPython, RemoteProject
from overweave.remote.steps.context import StepContext

from .decisions import AddressDecisions, AddressScope
from .fleet import FleetAddresses
from .holds import get_ledger, hide_held


@dataclass(eq=False)
class _Errand:
    context: StepContext
    project: str
    question: Question | None
    grants: Grants | None = None


_WAITING: list[_Errand] = []
_PUBLISHING = threading.Lock()


def publish_addresses(
    context: StepContext, project: RemoteProject, scope: AddressScope, question: Question | None = None
) -> Grants:
    """Bring all hosts' books, translations, holds and holders in line with the containers that exist now.
    Return the addresses for the claims of a host's ``question``, and those for the keepers of names.

    Hosts work in parallel, and one publication serves all that are waiting.
    """
    _WAITING.append(own := _Errand(context, project.name, question))
    try:
        with _PUBLISHING:
            if own.grants is None:
                waiting = (errand for errand in _WAITING[:] if errand.grants is None)
                errands = [e for e in waiting if e.context is context and e.project == project.name]
                grants = _publish(context, project, scope, [e.question for e in errands if e.question])
                for errand in errands:
                    errand.grants = grants
    finally:
        _WAITING.remove(own)
    return own.grants or {}


def _publish(
    context: StepContext, project: RemoteProject, scope: AddressScope, questions: Sequence[Question]
) -> Grants:
    claimed = (claim["network"] for question in questions for claim in question["claims"])
    fleet = _survey_hosts(context, project, {*scope.fixed, *claimed})
    if not fleet.networks.keys() <= {*scope.fixed, *fleet.books.get(project.name, {})}:
        # A host that has only clients learns of a network from the book.
        fleet = _survey_hosts(context, project, fleet.networks.keys())
    ledger = get_ledger(context.cancel, project.name)
    holds = ledger.standing[:]
    hide_held(fleet, project.name, holds)
    decided = AddressDecisions(fleet, project.name, scope, questions, holds=holds)
    ledger.clients = {host: [*own["clients"]] for host, own in decided.holds.items() if own["clients"]}

    def write_to_host(host: str) -> None:
        project.call(
            context,
            host,
            write_addresses,
            book=decided.book,
            networks=[*fleet.networks],
            translations=decided.translations,
            seconds=scope.seconds + SPARE_SECONDS,
            holds=decided.holds[host],
        )

    # A translation would cut off the container that gets an unheld address, so holders come first, and go
    # last. One that has failed may have taken long, and is not tried again in the middle of an update.
    lacking = [host for host in fleet.surveys if decided.lacks_holders(host, retries=not questions)]
    context.each(lacking, lambda host: project.call(context, host, hold_addresses, decided.held[host]))
    context.each(decided.list_outdated_hosts(), write_to_host)
    surplus = filter(decided.has_surplus_holders, fleet.surveys)
    context.each(surplus, lambda h: project.call(context, h, remove_holders, decided.list_staying_holders(h)))
    return decided.grants


def _survey_hosts(context: StepContext, project: RemoteProject, networks: Collection[str]) -> FleetAddresses:
    def survey_host(host: str) -> AddressSurvey:
        with contextlib.suppress(NoPython):
            return project.call(context, host, survey_addresses, sorted(networks))
        return make_empty_survey()

    return FleetAddresses(context.each(context.writers, survey_host), time.time())
