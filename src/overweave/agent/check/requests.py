"""What the tool can ask of the program `check`.

`main.py` has the code. It stands apart so that a deployment, which sends some of these requests, need not
load the code that measures.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.records import Call, Hop, LookupTrace, Result, Route

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from overweave.agent.probe.sender import Probe


class FirstSurvey(NamedTuple):
    """What a host finds when a check starts.

    - ``skipped``: the name of each container that will not be probed, with the reason.
    - ``calls``: the containers' own unanswered calls.
    - ``addresses``: all that are in use on the host.
    """

    listing: Listing
    skipped: tuple[tuple[str, str], ...]
    calls: list[Call]
    addresses: tuple[str, ...]


class CheckRequests(ABC):
    """The requests of a check to one host. `start` comes first."""

    PROGRAM: ClassVar[str] = "check"

    @abstractmethod
    def start(self, settings: ProbeSettings, label: str, kinds: list[str]) -> FirstSurvey:
        """Begin a connectivity check by inspecting the host's containers.

        The check is limited to these ``kinds`` of measurement and, unless ``label`` is empty, to the
        containers with that label.
        """

    @abstractmethod
    def survey(self) -> Listing:
        """Inspect the host's containers again, and return their current endpoints and published ports.

        Containers that started after the first survey are left out, so that a check comes to an end.
        """

    @abstractmethod
    def measure(self, others: Mapping[str, Listing]) -> list[Result]:
        """Run one round of probes against the listings of other hosts, and return the results."""

    @abstractmethod
    def retry_calls(self, calls: Sequence[Call]) -> list[Call]:
        """Probe the destinations of these calls, and return the present state of those that get no answer."""

    @abstractmethod
    def capture(self, paths: Sequence[str], run: int) -> None:
        """Start capturing probe packets tagged with the id ``run``, in the network namespaces at
        ``paths``."""

    @abstractmethod
    def resend(self, probes: Sequence[Probe]) -> list[str]:
        """Send probes again so that they can be captured, and return each answer's kind, such as open or
        closed."""

    @abstractmethod
    def hops(self) -> list[Hop]:
        """Return where the capture saw each probe on this host."""

    @abstractmethod
    def expect(self, run: int) -> None:
        """Start capturing SYN probes to this host's published ports, for `missed` to evaluate.

        A probe is recognised by its TCP sequence number, which is ``run`` plus the published port.
        """

    @abstractmethod
    def missed(self) -> list[int]:
        """End the capture that `expect` began, and return the published ports whose SYN probe reached
        neither the container nor docker-proxy."""

    @abstractmethod
    def watch_counters(self, paths: Sequence[str]) -> None:
        """Note the counters of the host's namespace, and of those at ``paths``."""

    @abstractmethod
    def read_namespaces(self) -> dict[str, object]:
        """Return the state of each namespace of `watch_counters` that can still be read, by path."""

    @abstractmethod
    def look_up_route(
        self, path: str, source: str, target: str, protocol: str, port: int, incoming: str
    ) -> list[Route]:
        """Return a packet's route in a namespace, or nothing if that is gone."""

    @abstractmethod
    def trace_lookup(self, endpoint_id: str, name: str, peer: str) -> list[LookupTrace]:
        """Repeat a lookup in the container with this endpoint, or return nothing if that is gone."""
