"""The hosts' part of `fab check`. Each line of input is a request and its arguments, as JSON. The answer is
``answer JSON``, or ``failed WHY``.
"""

from __future__ import annotations

import contextlib
import socket
import sys
from typing import Any

from .engine import EngineError
from .hops import Capture
from .namespaces import HOST, inside
from .protocol import report
from .records import Hop, Listing, Result, Settings, encode, parse
from .rounds import Rounds
from .sender import Probe, arrivals, send, watcher
from .survey import Surveyor

ENGINE_SECONDS = 30
"""A busy engine answers late about a container that starts or stops, and a check has no next round."""


class Requests:
    def start(self, settings: Any, label: str, kinds: list[str]) -> object:
        """Measure only these ``kinds``, from the containers that have this ``label``."""
        decoded = Settings.decode(settings)
        self._surveyor, self._rounds = Surveyor(decoded.host, label, ENGINE_SECONDS), Rounds(decoded, kinds)
        self._survey = self._surveyor.survey()
        return self._survey.listing, self._survey.skipped

    def survey(self) -> Listing:
        """Containers that started after the first survey are left out, so that a check comes to an end."""
        known = {endpoint.id for endpoint in self._survey.listing.endpoints}
        now = self._surveyor.survey()
        kept = tuple(one for one in now.containers if any(e.id in known for e in one.endpoints))
        self._survey = now._replace(containers=kept)
        return self._survey.listing

    def measure(self, others: dict[str, Any]) -> list[Result]:
        return self._rounds.run(self._survey, {host: Listing.decode(one) for host, one in others.items()})

    def capture(self, run: int, paths: list[str]) -> None:
        self._capture = Capture(run, paths)

    def resend(self, probes: list[dict[str, Any]]) -> list[str]:
        """The kind of each answer."""
        sent = [Probe(**probe)._replace(watch=()) for probe in probes]
        answers = send(sent, 0.6)
        return [answers[probe].kind for probe in sent]

    def expect(self, run: int) -> None:
        """Watch for SYNs to the published ports. The number of each is its port."""
        self._run, self._watchers = run, {}
        for path in (HOST, *(one.endpoints[0].namespace for one in self._survey.containers if one.published)):
            with contextlib.suppress(OSError), inside(path):
                self._watchers[path] = watcher(socket.AF_INET, run)

    def missed(self) -> list[int]:
        """The published ports whose SYN has reached neither their container nor docker-proxy."""
        seen = {}
        for path, sock in self._watchers.items():
            with sock:
                sock.setblocking(False)
                seen[path] = arrivals(sock, self._run)
        return [
            published.port
            for one in self._survey.containers
            for published in one.published
            if published.port not in seen.get(one.endpoints[0].namespace, (published.port,))
            and seen.get(HOST, {}).get(published.port) != published.port
        ]

    def hops(self) -> list[Hop]:
        return self._capture.last_hops()


def main(token: str) -> None:
    requests = Requests()
    for line in sys.stdin:
        name, *arguments = parse(line)
        try:
            report(token, "answer", encode(getattr(requests, name)(*arguments)))
        except EngineError as e:
            report(token, "failed", e)
