"""The monitor: repeats the probes of `fab check` on its host, and serves the result.

One thread measures. Two more answer Prometheus and the other monitors, so that a round that hangs shows.
One exchanges containers for the fleet socket, and one leads clients away from replicas that fail.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING

from overweave.agent.fleet_socket.exchange import ContainerExchange
from overweave.agent.model.monitor_config import TEXTFILE, MonitorConfig
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.record_json import load_json_text
from overweave.agent.model.records import NO_PEER, Host, Result
from overweave.agent.runtime.fleet_keys import KeyFiles
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.server import RequestServer
from overweave.agent.runtime.service import exit_on_thread_crash, notify_systemd

from .detour_watch import DetourWatch
from .output import VerdictPublisher
from .peers import answer_listing_request, fetch_peer_listing
from .project_watch import ProjectWatch
from .replica_reports import REQUEST_WORD, answer_report_request
from .rounds import INTERVAL_SECONDS, RoundScheduler
from .state import format_monitor_metrics
from .surveys import SurveyCache

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

STATE_FILE = "state.json"


class Monitor:
    """The service that probes in rounds, and answers Prometheus and the other monitors."""

    def __init__(self, config_path: str, keys: KeyFiles, folder: str) -> None:
        self._config_path, self._keys, self._written = config_path, keys, 0
        self._config = config = _read_config(config_path)
        self._host = config.settings.host
        projects = ProjectWatch(self._host, keeps_notes=True)
        self._surveys = SurveyCache(projects.survey_host)
        textfile = config.textfile and os.path.join(config.textfile, TEXTFILE)
        self._output = VerdictPublisher(self._host, os.path.join(folder, STATE_FILE), textfile)
        self._prober = RoundScheduler(config.settings, self._surveys, projects, self._output)
        self._exchange = ContainerExchange(config.settings, config.peer_port, keys)
        self._detours = DetourWatch(config.settings, config.peer_port, keys, is_on=config.detours)

    def run(self) -> None:
        """Start serving metrics and the other monitors, then run rounds of probes until the process stops."""
        config, scraping, peers = self._config, EventLoop(), EventLoop()
        _listen_or_exit(
            scraping,
            config.address,
            config.port,
            partial(answer_metrics_request, lambda: format_monitor_metrics(self._output.state)),
        )
        _listen_or_exit(
            peers,
            config.settings.local_host.inner_address,
            config.peer_port,
            self._answer_peer,
            self._exchange.take_over,
        )
        self._watch_for_hung_round(scraping)
        for loop in (self._exchange, self._detours, scraping, peers):
            threading.Thread(target=loop.run, daemon=True).start()
        self._output.start()
        notify_systemd("READY=1")
        gc.freeze()
        try:
            while True:
                self._reload_changed_settings()
                pause = self._prober.finish_round(*self._fetch_peer_listings(*self._prober.begin()))
                notify_systemd("WATCHDOG=1")
                # A round leaves its packets in cycles, which Python would collect only after many rounds.
                gc.collect()
                time.sleep(pause)
        finally:
            self._output.stop()

    def _answer_peer(self, request: bytes) -> bytes | None:
        """Answer another monitor's request for this host's containers, trying each shared key. Return None
        while the request is incomplete."""
        for key in self._keys.read():
            if request.startswith(REQUEST_WORD):
                reply = answer_report_request(key, self._host, self._detours.report, request)
            else:
                reply = answer_listing_request(key, self._host, self._surveys.get_listing, request)
            if reply:
                break
        return reply

    def _reload_changed_settings(self) -> None:
        """Reload the probe settings if the configuration file has changed.

        This lets the host list change without restarting the monitor, which would leave a gap in its
        health reports.
        """
        if (change_time := os.stat(self._config_path).st_ctime_ns) != self._written:
            self._written = change_time
            config = _read_config(self._config_path)
            self._exchange.settings = self._detours.settings = config.settings
            self._detours.is_on = config.detours
            self._prober.apply_settings(config.settings)

    def _fetch_peer_listings(
        self, hosts: Sequence[Host], max_age_seconds: int
    ) -> tuple[dict[str, Listing], list[Result]]:
        """Fetch the other hosts' container lists from their monitors in parallel.

        Return the lists by host, and a result for each host that says whether its monitor answered. A dead
        Docker engine is no failure here: its own host reports that.
        """
        listings: dict[str, Listing | None] = {}
        problems: dict[str, str] = {}

        def fetch_from_host(host: Host) -> None:
            """Store one host's container list, or the reason why its monitor did not answer."""
            port = self._config.peer_port
            try:
                listings[host.name] = fetch_peer_listing(self._keys.read()[0], host, port, max_age_seconds)
            except (OSError, ValueError) as e:
                reason = str(getattr(e, "strerror", None) or e).lower()
                problems[host.name] = (
                    f"no answer from its monitor at {host.inner_address}, TCP {port}: {reason}"
                )

        threads = [threading.Thread(target=fetch_from_host, args=(host,), daemon=True) for host in hosts]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        template = Result(NO_PEER, source_host=self._host)
        names = [host.name for host in hosts]
        results = [template._replace(target_host=n, target_id=n, problem=problems.get(n, "")) for n in names]
        return {name: listing for name in names if (listing := listings.get(name))}, results

    def _watch_for_hung_round(self, loop: EventLoop) -> None:
        """Mark the monitor unhealthy if a round of probes is overdue, and schedule this check again."""
        self._output.report_if_hung()
        loop.call_later(INTERVAL_SECONDS / 2, partial(self._watch_for_hung_round, loop))


def answer_metrics_request(render_body: Callable[[], str], request: bytes) -> bytes | None:
    """Return the HTTP response to ``GET /metrics``, an error response to any other request, or None while the
    request is incomplete."""
    if not b"GET /".startswith(request[:5]):
        status, text = "400 Bad Request", "Only GET /metrics is served.\n"
    elif b"\n\n" not in request.replace(b"\r", b""):
        return None
    elif request.split()[1].partition(b"?")[0] == b"/metrics":
        status, text = "200 OK", render_body()
    else:
        status, text = "404 Not Found", "Only GET /metrics is served.\n"
    data = text.encode()
    head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
    return f"{head}Content-Length: {len(data)}\r\nConnection: close\r\n\r\n".encode() + data


def _read_config(path: str) -> MonitorConfig:
    with open(path, "rb") as file:
        settings, *rest = load_json_text(file.read())
    return MonitorConfig(ProbeSettings.decode(settings), *rest)


def _listen_or_exit(
    loop: EventLoop,
    address: str,
    port: int,
    answer: Callable[[bytes], bytes | None],
    take_over: Callable[..., bool] | None = None,
) -> None:
    """Serve TCP requests with the ``answer`` callback, or exit with a message if the port can't be opened."""
    try:
        RequestServer(loop, address, port, answer, take_over=take_over)
    except OSError as e:
        raise SystemExit(f"can't listen at {address}, TCP {port}: {e.strerror}") from None


def main(config_path: str, key_path: str, folder: str) -> None:
    """Run the monitor daemon. After each round of probes, it writes its state into ``folder`` for `fab
    watch`."""
    exit_on_thread_crash()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    Monitor(config_path, KeyFiles(key_path), folder).run()
