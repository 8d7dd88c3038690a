"""The monitor: repeats the probes of `fab check` on its host, and serves the result. It changes nothing.

One thread measures. Two more answer Prometheus and the other monitors, so that a round that hangs shows.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from .fleet_keys import KeyFiles
from .loop import Loop
from .monitor_output import Output
from .monitor_peers import answer, fetch
from .monitor_rounds import INTERVAL_SECONDS, Prober
from .monitor_state import metrics
from .monitor_surveys import Surveys
from .records import NO_PEER, Host, Listing, Result, Settings, parse
from .server import Server
from .service import end_with_any_thread, notify
from .survey import Surveyor

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

STATE_FILE, TEXTFILE = "state.json", "overweave-monitor.prom"


class Config(NamedTuple):
    """It serves its metrics at ``address`` and ``port``, and writes them into the folder ``textfile``, unless
    that is "". All monitors of a fleet answer each other at ``peer_port``."""

    settings: Settings
    address: str
    port: int
    textfile: str
    peer_port: int


class Monitor:
    def __init__(self, config_path: str, keys: KeyFiles, folder: str) -> None:
        self._config_path, self._keys, self._written = config_path, keys, 0
        self._config = config = _read(config_path)
        self._host = config.settings.host
        self._surveys = Surveys(Surveyor(self._host).survey)
        textfile = config.textfile and os.path.join(config.textfile, TEXTFILE)
        self._output = Output(self._host, os.path.join(folder, STATE_FILE), textfile)
        self._prober = Prober(config.settings, self._surveys, self._output)

    def run(self) -> None:
        config, scraping, peers = self._config, Loop(), Loop()
        _listen(scraping, config.address, config.port, partial(http, lambda: metrics(self._output.state)))
        _listen(peers, config.settings.own.inner_address, config.peer_port, self._answer_peer)
        self._watch_rounds(scraping)
        for loop in (scraping, peers):
            threading.Thread(target=loop.run, daemon=True).start()
        self._output.start()
        notify("READY=1")
        gc.freeze()
        try:
            while True:
                self._follow_settings()
                pause = self._prober.measure(*self._ask(*self._prober.begin()))
                notify("WATCHDOG=1")
                # A round leaves its packets in cycles, which Python would collect only after many rounds.
                gc.collect()
                time.sleep(pause)
        finally:
            self._output.stop()

    def _answer_peer(self, request: bytes) -> bytes | None:
        for key in self._keys.read():
            if reply := answer(key, self._host, self._surveys.listing, request):
                break
        return reply

    def _follow_settings(self) -> None:
        """Hosts come and go without a restart, which would leave a gap in the verdict."""
        if (written := os.stat(self._config_path).st_ctime_ns) != self._written:
            self._written = written
            self._prober.use(_read(self._config_path).settings)

    def _ask(self, hosts: Sequence[Host], seconds: int) -> tuple[dict[str, Listing], list[Result]]:
        """The listings of other hosts, and a result for each. A host reports a dead engine itself."""
        listings: dict[str, Listing | None] = {}
        problems: dict[str, str] = {}

        def ask(host: Host) -> None:
            port = self._config.peer_port
            try:
                listings[host.name] = fetch(self._keys.read()[0], host, port, seconds)
            except (OSError, ValueError) as e:
                why = str(getattr(e, "strerror", None) or e).lower()
                problems[host.name] = f"no answer from its monitor at {host.inner_address}, TCP {port}: {why}"

        threads = [threading.Thread(target=ask, args=(host,), daemon=True) for host in hosts]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        asked = Result(NO_PEER, source_host=self._host)
        names = [host.name for host in hosts]
        results = [asked._replace(target_host=n, target_id=n, problem=problems.get(n, "")) for n in names]
        return {name: listing for name in names if (listing := listings.get(name))}, results

    def _watch_rounds(self, loop: Loop) -> None:
        self._output.notice_a_hang()
        loop.after(INTERVAL_SECONDS / 2, partial(self._watch_rounds, loop))


def http(body: Callable[[], str], request: bytes) -> bytes | None:
    """The answer to ``GET /metrics``, or a refusal; None while the request is incomplete."""
    if not b"GET /".startswith(request[:5]):
        status, text = "400 Bad Request", "Only GET /metrics is served.\n"
    elif b"\n\n" not in request.replace(b"\r", b""):
        return None
    elif request.split()[1].partition(b"?")[0] == b"/metrics":
        status, text = "200 OK", body()
    else:
        status, text = "404 Not Found", "Only GET /metrics is served.\n"
    data = text.encode()
    head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
    return f"{head}Content-Length: {len(data)}\r\nConnection: close\r\n\r\n".encode() + data


def _read(path: str) -> Config:
    with open(path, "rb") as file:
        settings, *rest = parse(file.read())
    return Config(Settings.decode(settings), *rest)


def _listen(loop: Loop, address: str, port: int, answer: Callable[[bytes], bytes | None]) -> None:
    try:
        Server(loop, address, port, answer)
    except OSError as e:
        raise SystemExit(f"can't listen at {address}, TCP {port}: {e.strerror}") from None


def main(config_path: str, key_path: str, folder: str) -> None:
    """``folder`` gets the state after each round, for `fab watch`."""
    end_with_any_thread()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    Monitor(config_path, KeyFiles(key_path), folder).run()
