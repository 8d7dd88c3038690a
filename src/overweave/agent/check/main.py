"""The hosts' part of `fab check`. `requests.py` says what each request does."""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING

from overweave.agent.linux.namespaces import HOST_NAMESPACE, enter_namespace
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.record_json import decode_records
from overweave.agent.model.records import PEERS, Call, Hop, LookupTrace, Result, Route
from overweave.agent.probe.hops import HopCapture
from overweave.agent.probe.sender import Probe, read_syn_arrivals, send_probes
from overweave.agent.probe.syn import open_syn_watcher
from overweave.agent.runtime.engine import EngineError
from overweave.agent.runtime.requests import serve_requests

from .calls import CallReader
from .lookup_trace import trace_lookup
from .namespace_state import NamespaceWatch
from .requests import CheckRequests, FirstSurvey
from .rounds import RoundRunner
from .route_lookup import look_up_route
from .survey import ContainerSurveyor

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

ENGINE_SECONDS = 30
"""The timeout for the engine's API.

A busy engine answers late about a container that starts or stops, and a check has no next round.
"""


class CheckRequestHandler(CheckRequests):
    """The handler of a check's requests on one host. It restores the records in their arguments from JSON."""

    def start(self, settings: ProbeSettings, label: str, kinds: list[str]) -> FirstSurvey:
        decoded = ProbeSettings.decode(settings)
        self._surveyor, self._rounds = (
            ContainerSurveyor(decoded.host, label, ENGINE_SECONDS),
            RoundRunner(decoded, kinds),
        )
        self._survey = self._surveyor.survey()
        self._calls, self._host_count = CallReader(), len(decoded.hosts)
        calls = self._calls.read(self._survey, self._host_count) if PEERS in kinds else []
        return FirstSurvey(self._survey.listing, self._survey.skipped, calls, self._survey.addresses)

    def survey(self) -> Listing:
        known = {endpoint.id for endpoint in self._survey.listing.endpoints}
        current = self._surveyor.survey()
        kept = tuple(
            container for container in current.containers if any(e.id in known for e in container.endpoints)
        )
        self._survey = current._replace(containers=kept)
        return self._survey.listing

    def measure(self, others: Mapping[str, Listing]) -> list[Result]:
        return self._rounds.run(
            self._survey, {host: Listing.decode(listing) for host, listing in others.items()}
        )

    def retry_calls(self, calls: Sequence[Call]) -> list[Call]:
        silent = self._calls.drop_answered(decode_records(Call, calls), self._survey)
        keys = {call.key for call in silent}
        return [c for c in self._calls.read(self._survey, self._host_count, silent, 0) if c.key in keys]

    def capture(self, paths: Sequence[str], run: int) -> None:
        self._capture = HopCapture(run, paths)

    def resend(self, probes: Sequence[Probe]) -> list[str]:
        sent = [Probe(*probe)._replace(watch=()) for probe in probes]
        answers = send_probes(sent, 0.6)
        return [answers[probe].kind for probe in sent]

    def expect(self, run: int) -> None:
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
        return self._capture.read_hops()

    def watch_counters(self, paths: Sequence[str]) -> None:
        self._watches = {}
        for path in {HOST_NAMESPACE, *paths}:
            with contextlib.suppress(OSError):
                self._watches[path] = NamespaceWatch(path)

    def read_namespaces(self) -> dict[str, object]:
        states: dict[str, object] = {}
        for path, watch in self._watches.items():
            with contextlib.suppress(OSError, ValueError):
                states[path] = watch.read_state()
        return states

    def look_up_route(
        self, path: str, source: str, target: str, protocol: str, port: int, incoming: str
    ) -> list[Route]:
        with contextlib.suppress(OSError, ValueError), enter_namespace(path):
            return [look_up_route(source, target, protocol, port, incoming)]
        return []

    def trace_lookup(self, endpoint_id: str, name: str, peer: str) -> list[LookupTrace]:
        owners = (c for c in self._survey.containers if any(e.id == endpoint_id for e in c.endpoints))
        return [trace_lookup(container, name, peer) for container in owners]


def main(token: str) -> None:
    serve_requests(token, CheckRequestHandler(), (EngineError,))
