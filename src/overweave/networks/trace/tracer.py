"""The part of a data path's interface that `trace` uses for networks that are not of Docker's own drivers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from functools import cache
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from overweave.agent.model.policy import Ports
from overweave.core.command import CommandResult, Query
from overweave.overlay.interface.lookup import load_data_paths
from overweave.overlay.session import Session
from overweave.remote.facts.docker.containers import ContainerFact

from .model import ForbiddenPacket, Hop, TracedNetwork

if TYPE_CHECKING:
    from .ends import PathEnd


class Carrier(ABC):
    """Describes how one host carries the packets of the traced network."""

    driver: str
    """What reports show as the network's driver."""

    @property
    @abstractmethod
    def vtep(self) -> str:
        """Return the address at which the other hosts reach this one."""

    @property
    @abstractmethod
    def port(self) -> int:
        """Return the UDP port of VXLAN."""

    @abstractmethod
    def list_route_targets(self, peers: Sequence[ContainerFact], network_id: str) -> list[str]:
        """Return the addresses, besides VTEPs, whose routes `list_hops` needs for these remote containers."""

    @abstractmethod
    def list_hops(
        self, source: PathEnd, target: PathEnd, network: TracedNetwork, known: Mapping[str, str]
    ) -> list[Hop]:
        """Return the hops between the bridges of two hosts. ``known`` has the names of hosts by address."""

    @abstractmethod
    def find_denial(
        self, client: PathEnd, server: PathEnd, packet: Ports, *, dropped: bool
    ) -> ForbiddenPacket | None:
        """Return why this host's policy forbids a packet, or None if it allows the packet."""


class Tracer(ABC):
    """Recognizes the networks of one data path. A trace gathers no facts of the fleet that could tell."""

    queries: tuple[Query, ...]
    """What to ask each of the two hosts."""

    @abstractmethod
    def parse_carrier(self, results: Sequence[CommandResult], network: str) -> Carrier | None:
        """Read a host's answers to the `queries`. Return None if the network has another data path."""

    @abstractmethod
    def align_network_ids(
        self, session: Session, first: ContainerFact, second: ContainerFact
    ) -> ContainerFact:
        """Return ``second`` with the ids that the host of ``first`` has for the networks that they share."""


@cache
def load_tracers() -> tuple[Tracer, ...]:
    """Import the tracer of each data path that has one."""
    return tuple(resolve_name(path.tracer) for path in load_data_paths() if path.tracer)
