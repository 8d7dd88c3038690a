"""The hosts' part of `fab watch`. It reads the host's monitor, or measures as a monitor would.

Requests and answers are those of `check`. Answers have the host's time, by which their age is judged.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import time
from typing import Any

from .commands import run
from .monitor import STATE_FILE
from .monitor_output import Output
from .monitor_rounds import Prober
from .monitor_state import State
from .monitor_surveys import Surveys
from .protocol import report
from .records import Listing, Settings, encode, parse
from .survey import Surveyor

MOST_LINES = 500
IDLE_SECONDS = 300
"""It ends if no request comes for so long. sshd may take hours to notice that a laptop is gone."""


class Requests:
    def __init__(self, host: str, unit_file: str, folder: str) -> None:
        """``unit_file`` and ``folder`` are those of the monitor, which may not be installed."""
        self._unit_file, self._unit, self._folder = unit_file, os.path.basename(unit_file), folder
        # What the output prints for a journal has no token, so the tool ignores it.
        self._surveys, self._output = Surveys(Surveyor(host).survey), Output(host, "", "")
        self._sent = ""

    def monitor(self) -> tuple[float, bool, str | None]:
        """Whether a monitor is installed, and its state: "" if it has none, None if it is the same again."""
        text = ""
        with contextlib.suppress(FileNotFoundError), open(f"{self._folder}/{STATE_FILE}", "rb") as file:
            text = file.read().decode(errors="replace")
        same, self._sent = text == self._sent, text
        return time.time(), os.path.exists(self._unit_file), None if same else text

    def journal(self, seconds: float) -> tuple[list[tuple[float, int, str]], str]:
        """The monitor's lines of the last ``seconds``, the newest first; and why some are missing, or ""."""
        # With --since, older versions of journalctl take the first lines, and newer ones the last.
        options = ("--priority=notice", f"--lines={MOST_LINES + 1}", "--reverse", "--output=json")
        try:
            output = run("journalctl", f"--unit={self._unit}", *options)
        except OSError as e:
            return [], f"journalctl failed: {e}"
        entries, lines, when, since = output.splitlines(), [], 0.0, time.time() - seconds
        for line in entries:
            with contextlib.suppress(ValueError, LookupError, TypeError):
                entry = parse(line)
                when = int(entry["__REALTIME_TIMESTAMP"]) / 1e6
                # systemd gives an id to its lines that say why the monitor died, and none to its chatter.
                if when >= since and (entry.get("_PID") != "1" or "MESSAGE_ID" in entry):
                    lines.append((when, int(entry["PRIORITY"]), str(entry["MESSAGE"])))
        more = f"older changes are left out: `journalctl -u {self._unit}` has them"
        return lines[:MOST_LINES], more if len(entries) > MOST_LINES and when >= since else ""

    def survey(self, seconds: float) -> tuple[Listing, str]:
        """A listing of at most this age, and why the engine gave none."""
        survey, problem = self._surveys.get(seconds)
        return survey.listing, problem

    def start(self, settings: Any) -> None:
        self._prober = Prober(Settings.decode(settings), self._surveys, self._output)

    def begin(self) -> tuple[list[str], int]:
        hosts, seconds = self._prober.begin()
        return [host.name for host in hosts], seconds

    def measure(self, listings: dict[str, Any]) -> tuple[float, State, bool, float]:
        """The state after the round, whether a failure has yet to last, and the pause until the next one."""
        pause = self._prober.measure({host: Listing.decode(one) for host, one in listings.items()})
        return time.time(), self._output.state, bool(self._prober.suspects), pause


def main(token: str, *arguments: str) -> None:
    requests = Requests(*arguments)
    for line in sys.stdin:
        signal.alarm(IDLE_SECONDS)
        name, *values = parse(line)
        report(token, "answer", encode(getattr(requests, name)(*values)))
