"""The monitor: repeats the probes of `fab check` on its host, and serves the result. It changes nothing.

One thread measures. Two more answer Prometheus and the other monitors, so that a round that hangs shows.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from .loop import Loop
from .monitor_peers import Neighbours, answer, fetch
from .monitor_state import STOPPED, WARNING, State, changes, metrics
from .records import FAILED, NO_ENGINE, NO_PEER, SUSPECT, Host, Listing, Result, Settings, encode, parse
from .rounds import Rounds
from .server import Server
from .survey import EngineError, Survey, Surveyor

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

INTERVAL_SECONDS, RETRY_SECONDS = 8, 1
"""From the start of a round to the next one; and the pause before a round that confirms a failure."""
STATE_FILE, TEXTFILE = "state.json", "overweave.prom"


class Config(NamedTuple):
    """It serves its metrics at ``address`` and ``port``, and writes them into the folder ``textfile``, unless
    that is "". All monitors of a fleet answer each other at ``peer_port``."""

    settings: Settings
    address: str
    port: int
    textfile: str
    peer_port: int


class Surveys:
    """The host's latest survey, for the rounds and for the other monitors."""

    def __init__(self, host: str) -> None:
        self._surveyor, self._lock = Surveyor(host), threading.Lock()
        self._latest, self._problem, self._time = Survey(), "", float("-inf")

    def get(self, seconds: float) -> tuple[Survey, str]:
        """One of at most this age, and why the engine gave none; "" if it did."""
        with self._lock:
            if time.monotonic() - self._time > seconds:
                try:
                    self._latest, self._problem = self._surveyor.survey(), ""
                except EngineError as e:
                    self._latest, self._problem = Survey(), str(e)
                self._time = time.monotonic()
            return self._latest, self._problem

    def listing(self, seconds: float) -> Listing | None:
        survey, problem = self.get(seconds)
        return None if problem else survey.listing


class Monitor:
    def __init__(self, config: Config, key: bytes, folder: str) -> None:
        self._config, self._key, self._folder = config, key, folder
        self._host = config.settings.host
        self._surveys, self._rounds = Surveys(self._host), Rounds(config.settings)
        self._neighbours = Neighbours(config.settings.others)
        self._state, self._publishing = State(self._host), threading.RLock()
        self._unwritten: set[str] = set()

    def run(self) -> None:
        config, scraping, peers = self._config, Loop(), Loop()
        _listen(scraping, config.address, config.port, self._scraped)
        tell = partial(answer, self._key, self._host, self._surveys.listing)
        _listen(peers, config.settings.own.inner_address, config.peer_port, tell)
        self._watch_rounds(scraping)
        for loop in (scraping, peers):
            threading.Thread(target=loop.run, daemon=True).start()
        self._publish(self._state)
        _notify("READY=1")
        try:
            confirming = False
            while True:
                started = time.monotonic()
                confirming = any(result.state == SUSPECT for result in self._round(confirming))
                _notify("WATCHDOG=1")
                left = 0 if confirming else started + INTERVAL_SECONDS - time.monotonic()
                time.sleep(max(left, RETRY_SECONDS))
        finally:
            self._publish(self._state._replace(why=STOPPED))

    def _round(self, confirming: bool) -> list[Result]:
        started = time.monotonic()
        others, more = self._ask(self._neighbours.now, RETRY_SECONDS if confirming else INTERVAL_SECONDS + 1)
        survey, problem = self._surveys.get(RETRY_SECONDS)
        if problem:
            more.append(Result(NO_ENGINE, source_host=self._host, problem=problem))
        results = self._rounds.run(survey, others, more)
        failing = {result.target_host for result in results if result.state in (SUSPECT, FAILED)}
        self._neighbours.advance(survey.listing, others, failing)
        seconds = time.monotonic() - started
        self._publish(self._state.after(results, len(survey.containers), time.time(), seconds))
        return results

    def _ask(self, hosts: Sequence[Host], seconds: int) -> tuple[dict[str, Listing], list[Result]]:
        """The listings of other hosts, and a result for each. A host reports a dead engine itself."""
        listings: dict[str, Listing | None] = {}
        problems: dict[str, str] = {}

        def ask(host: Host) -> None:
            port = self._config.peer_port
            try:
                listings[host.name] = fetch(self._key, host, port, seconds)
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
        with self._publishing:
            if (current := self._state.at(time.time())) != self._state:
                self._publish(current)
        loop.after(INTERVAL_SECONDS / 2, partial(self._watch_rounds, loop))

    def _publish(self, state: State) -> None:
        with self._publishing:
            for line in changes(self._state, state):
                print(line, flush=True)
            self._state = state
            self._write(os.path.join(self._folder, STATE_FILE), encode(state))
            if self._config.textfile:
                self._write(os.path.join(self._config.textfile, TEXTFILE), metrics(state))

    def _write(self, path: str, text: str) -> None:
        """At once, for those who read it. The folder may belong to node_exporter, so no link is followed."""
        new = f"{path}.new"
        try:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(new)
            with open(new, "x", encoding="utf-8") as file:
                os.fchmod(file.fileno(), 0o644)
                file.write(text)
            os.replace(new, path)
            self._unwritten.discard(path)
        except OSError as e:
            if path not in self._unwritten:
                print(f"{WARNING}can't write {path}: {e.strerror}", flush=True)
            self._unwritten.add(path)

    def _scraped(self, request: bytes) -> bytes | None:
        return http(request, lambda: metrics(self._state.at(time.time())))


def http(request: bytes, body: Callable[[], str]) -> bytes | None:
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


def _listen(loop: Loop, address: str, port: int, answer: Callable[[bytes], bytes | None]) -> None:
    try:
        Server(loop, address, port, answer)
    except OSError as e:
        raise SystemExit(f"can't listen at {address}, TCP {port}: {e.strerror}") from None


def _notify(message: str) -> None:
    """Tell systemd, if it listens."""
    if path := os.environ.get("NOTIFY_SOCKET"):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(message.encode(), "\0" + path[1:] if path[0] == "@" else path)


def main(config_path: str, key_path: str, folder: str) -> None:
    """``folder`` gets the state after each round, for `fab watch`."""

    def crash(arguments: threading.ExceptHookArgs) -> None:
        # Without one of its threads it would be half a monitor. systemd starts a whole one.
        sys.__excepthook__(*arguments[:3])  # type: ignore[arg-type]
        os._exit(1)

    threading.excepthook = crash
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with open(config_path, "rb") as file, open(key_path, "rb") as key:
        settings, *rest = parse(file.read())
        monitor = Monitor(Config(Settings.decode(settings), *rest), key.read().strip(), folder)
    monitor.run()
