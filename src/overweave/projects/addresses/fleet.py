"""Puts the hosts' surveys of addresses together. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from overweave.agent.model.addresses import AddressSurvey, Book, Endpoint, HostNetwork, merge_books
from overweave.agent.model.placement import Placement
from overweave.agent.model.record_format import make_empty_record
from overweave.remote.facts.installed.projects import merge_placements


class Attached(NamedTuple):
    """A container on a network, and its host."""

    host: str
    endpoint: Endpoint


class FleetAddresses:
    """The surveys by host, made at the time ``now`` of this machine."""

    def __init__(self, surveys: Mapping[str, AddressSurvey], now: float) -> None:
        self.surveys, self.now = surveys, now

    @cached_property
    def networks(self) -> dict[str, dict[str, HostNetwork]]:
        """Each network on each host that has it."""
        networks: dict[str, dict[str, HostNetwork]] = {}
        for host, survey in self.surveys.items():
            for name, network in survey["networks"].items():
                networks.setdefault(name, {})[host] = network
        return networks

    @cached_property
    def books(self) -> dict[str, Book]:
        """The latest leases of each project."""
        projects = sorted({project for survey in self.surveys.values() for project in survey["books"]})
        return {
            project: merge_books(survey["books"].get(project, {}) for survey in self.surveys.values())
            for project in projects
        }

    def list_projects(self) -> list[str]:
        return sorted({project for survey in self.surveys.values() for project in survey["records"]})

    def find_placement(self, project: str) -> Placement:
        records = {h: s["records"].get(project) or make_empty_record() for h, s in self.surveys.items()}
        return merge_placements(records) if records else make_empty_record()["placement"]

    def list_attached(self, network: str) -> Sequence[Attached]:
        return [
            Attached(host, endpoint)
            for host, found in self.networks.get(network, {}).items()
            for endpoint in found["endpoints"]
        ]

    def iter_clients(self, network: str, started_before: float = float("inf")) -> Iterator[Attached]:
        """Yield the running containers that may remember an address of a network from that time."""
        for attached in self.list_attached(network):
            if attached.endpoint["is_client"] and self.now - attached.endpoint["age"] < started_before:
                yield attached
