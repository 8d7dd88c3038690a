"""Tells a restart what `up` learns from its inspection: whether the callers of a service can wait."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

from overweave.agent.model.addresses import AddressSurvey
from overweave.agent.project.addresses.requests import survey_addresses
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label
from overweave.agent.project.containers.ports import is_listening

if TYPE_CHECKING:
    from collections.abc import Sequence


class Callees(TypedDict):
    """The services that take TCP connections, and who is on the project's networks."""

    listening: list[str]
    addresses: AddressSurvey


def survey_callees(project: HostProject, services: Sequence[str]) -> Callees:
    running = (entry for entry in project.list_entries(services) if entry["State"] == "running")
    listening = {get_label(entry, "service") for entry in running if is_listening(project, entry["Id"])}
    return Callees(listening=sorted(listening), addresses=survey_addresses(project))
