"""The hosts' part of `fab check`. Each line of input is a request and its arguments, as JSON. The answer is
``answer JSON``, or ``failed WHY``.
"""

from __future__ import annotations

import contextlib
import glob
import socket
import sys
from typing import Any

from overweave.agent.linux.namespaces import HOST_NAMESPACE, enter_namespace
from overweave.agent.model.records import (
    PEERS,
    Call,
    Hop,
    Listing,
    LookupTrace,
    ProbeSettings,
    Result,
    Route,
    decode_records,
    encode_json_word,
    load_json_text,
)
from overweave.agent.probe.hops import HopCapture
from overweave.agent.probe.sender import Probe, read_syn_arrivals, send_probes
from overweave.agent.probe.syn import open_syn_watcher
from overweave.agent.runtime.engine import EngineError
from overweave.agent.runtime.protocol import report

from .calls import CallReader
from .lookup_trace import trace_lookup
from .namespace_state import NamespaceWatch
from .rounds import RoundRunner
from .route_lookup import look_up_route
from .survey import ContainerSurveyor

ENGINE_SECONDS = 30
"""The timeout for the engine's API.

A busy engine answers late about a container that starts or stops, and a check has no next round.
"""


class CheckRequestHandler:
    """The handler of a check's requests on one host. Each request names the method to call."""

    def start(self, settings: Any, label: str, kinds: list[str]) -> object:
        """Begin a connectivity check by inspecting the host's containers. Return their `Listing`, what will
        not be probed with the reasons, their unanswered calls, and all addresses that are in use here.

        ``settings`` are `ProbeSettings` as JSON data. The check is limited to these ``kinds`` of
        measurement and, unless ``label`` is empty, to the containers with that label.
        """
        decoded = ProbeSettings.decode(settings)
        self._surveyor, self._rounds = (
            ContainerSurveyor(decoded.host, label, ENGINE_SECONDS),
            RoundRunner(decoded, kinds),
        )
        self._survey = self._surveyor.survey()
        self._calls, self._host_count = CallReader(), len(decoded.hosts)
        calls = self._calls.read(self._survey, self._host_count) if PEERS in kinds else []
        return self._survey.listing, self._survey.skipped, calls, self._survey.addresses

    def survey(self) -> Listing:
        """Inspect the host's containers again, and return their current endpoints and published ports.

        Containers that started after the first survey are left out, so that a check comes to an end.
        """
        known = {endpoint.id for endpoint in self._survey.listing.endpoints}
        current = self._surveyor.survey()
        kept = tuple(
            container for container in current.containers if any(e.id in known for e in container.endpoints)
        )
        self._survey = current._replace(containers=kept)
        return self._survey.listing

    def measure(self, others: dict[str, Any]) -> list[Result]:
        """Run one round of probes, and return the results. ``others`` has each other host's endpoints and
        published ports, as JSON data."""
        return self._rounds.run(
            self._survey, {host: Listing.decode(listing) for host, listing in others.items()}
        )

    def retry_calls(self, rows: Any) -> list[Call]:
        """Probe the destinations of these calls, and return the present state of those that get no answer."""
        silent = self._calls.drop_answered(decode_records(Call, rows), self._survey)
        keys = {call.key for call in silent}
        return [c for c in self._calls.read(self._survey, self._host_count, silent, 0) if c.key in keys]

    def capture(self, run: int, paths: list[str]) -> None:
        """Start capturing probe packets tagged with the id ``run``, in the network namespaces at
        ``paths``."""
        self._capture = HopCapture(run, paths)

    def resend(self, probes: list[dict[str, Any]]) -> list[str]:
        """Send probes again so that they can be captured, and return each answer's kind, such as open or
        closed."""
        sent = [Probe(**probe)._replace(watch=()) for probe in probes]
        answers = send_probes(sent, 0.6)
        return [answers[probe].kind for probe in sent]

    def expect(self, run: int) -> None:
        """Start capturing SYN probes to this host's published ports, for `missed` to evaluate.

        A probe is recognised by its TCP sequence number, which is ``run`` plus the published port.
        """
        self._run, self._watchers = run, {}
        for path in (
            HOST_NAMESPACE,
            *(
                container.endpoints[0].namespace
                for container in self._survey.containers
                if container.published
            ),
        ):
            with contextlib.suppress(OSError), enter_namespace(path):
                self._watchers[path] = open_syn_watcher(socket.AF_INET, run)

    def missed(self) -> list[int]:
        """End the capture that `expect` began, and return the published ports whose SYN probe reached
        neither the container nor docker-proxy."""
        seen = {}
        for path, sock in self._watchers.items():
            with sock:
                sock.setblocking(False)
                seen[path] = read_syn_arrivals(sock, self._run)
        return [
            published.port
            for container in self._survey.containers
            for published in container.published
            if published.port not in seen.get(container.endpoints[0].namespace, (published.port,))
            and seen.get(HOST_NAMESPACE, {}).get(published.port) != published.port
        ]

    def hops(self) -> list[Hop]:
        """Return where the capture saw each probe on this host."""
        return self._capture.read_hops()

    def watch_counters(self, patterns: list[str]) -> None:
        """Note the counters of the host's namespace, and of those whose paths match the patterns."""
        self._watches = {}
        for path in {HOST_NAMESPACE, *(path for pattern in patterns for path in glob.glob(pattern))}:
            with contextlib.suppress(OSError):
                self._watches[path] = NamespaceWatch(path)

    def read_namespaces(self) -> dict[str, object]:
        """Return the state of each namespace of `watch_counters` that can still be read, by path."""
        states: dict[str, object] = {}
        for path, watch in self._watches.items():
            with contextlib.suppress(OSError, ValueError):
                states[path] = watch.read_state()
        return states

    def look_up_route(self, path: str, *packet: Any) -> list[Route]:
        """Return a packet's route in a namespace, or nothing if that is gone."""
        with contextlib.suppress(OSError, ValueError), enter_namespace(path):
            return [look_up_route(*packet)]
        return []

    def trace_lookup(self, endpoint_id: str, name: str, peer: str) -> list[LookupTrace]:
        """Repeat a lookup in the container with this endpoint, or return nothing if that is gone."""
        owners = (c for c in self._survey.containers if any(e.id == endpoint_id for e in c.endpoints))
        return [trace_lookup(container, name, peer) for container in owners]


def main(token: str) -> None:
    """Answer each JSON request on stdin with an output line that is marked with ``token``."""
    requests = CheckRequestHandler()
    for line in sys.stdin:
        name, *arguments = load_json_text(line)
        try:
            report(token, "answer", encode_json_word(getattr(requests, name)(*arguments)))
        except EngineError as e:
            report(token, "failed", e)
