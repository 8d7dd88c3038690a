"""The part of a data path's interface that `trace` uses for networks that are not of Docker's own drivers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from functools import cache
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from overweave.agent.model.policy import Ports
from overweave.core.command import CommandResult, Query
from overweave.fleet.interface.lookup import load_data_paths
from overweave.fleet.session import Session
from overweave.remote.facts.docker.containers import ContainerFact

from .model import ForbiddenPacket, Hop, TracedNetwork

if TYPE_CHECKING:
    from .ends import PathEnd


class Carrier(ABC):
    """How one host transports a traced network's packets to other hosts when Docker's overlay driver does
    not, as on a routed network."""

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
        """Return the extra addresses to look up with `ip route get` on this host, for a trace to the
        remote containers ``peers``. The remote hosts' addresses are looked up anyway."""

    @abstractmethod
    def list_hops(
        self, source: PathEnd, target: PathEnd, network: TracedNetwork, known: Mapping[str, str]
    ) -> list[Hop]:
        """Return the hops between the bridges of two hosts. ``known`` has the names of hosts by address."""

    @abstractmethod
    def find_denial(
        self, client: PathEnd, server: PathEnd, packet: Ports, *, dropped: bool
    ) -> ForbiddenPacket | None:
        """Return why this host's network policy forbids a packet, or None if it allows the packet.
        ``dropped`` says whether the packet was in fact lost."""


class Tracer(ABC):
    """A plug-in that lets `overweave trace` follow a kind of network that Docker's own drivers don't carry
    between hosts, such as a routed network.

    ``queries`` are the commands that recognise such a network on a host. They are needed because a trace
    does not read the hosts' full state.
    """

    queries: tuple[Query, ...]
    """What to ask each of the two hosts."""

    @abstractmethod
    def parse_carrier(self, results: Sequence[CommandResult], network: str) -> Carrier | None:
        """Parse a host's answers to the `queries` into how it transports ``network`` to other hosts. Return
        None if the network is of another kind."""

    @abstractmethod
    def align_network_ids(
        self, session: Session, first: ContainerFact, second: ContainerFact
    ) -> ContainerFact:
        """Return a copy of the container ``second`` in which each network shared with ``first`` has the
        same ID as in ``first``.

        This makes them comparable: a network of this plug-in's kind may have a different Docker ID on each
        host.
        """


@cache
def load_tracers() -> tuple[Tracer, ...]:
    """Import the plug-ins that let `overweave trace` follow further kinds of networks, such as routed
    ones."""
    return tuple(resolve_name(path.tracer) for path in load_data_paths() if path.tracer)
