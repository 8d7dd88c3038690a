"""The hosts' part of `fab watch`. It reads the host's monitor, or measures as a monitor would.

Answers have the host's time, by which their age is judged.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import ClassVar

from overweave.agent.linux.commands import run_command
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.record_json import load_json_text
from overweave.agent.runtime.requests import serve_requests

from .main import STATE_FILE
from .output import VerdictPublisher
from .project_watch import ProjectWatch
from .rounds import RoundScheduler
from .state import MonitorState
from .surveys import SurveyCache

MAX_JOURNAL_LINES = 500
IDLE_SECONDS = 300
"""The program ends if no request arrives for this long. sshd may take hours to notice that a laptop is
gone."""


class WatchRequestHandler:
    """The handler of the requests of `fab watch` on one host. Each public method is a request."""

    PROGRAM: ClassVar[str] = "watch"

    def __init__(self, host: str, unit_file: str, folder: str) -> None:
        """Set up the handler with the paths of the monitor's systemd unit and state folder, which may not
        exist."""
        self._unit_file, self._unit, self._folder = unit_file, os.path.basename(unit_file), folder
        self._projects = ProjectWatch(host)
        # What the output prints for a journal has no token, so the tool ignores it.
        self._surveys, self._output = (
            SurveyCache(self._projects.survey_host),
            VerdictPublisher(host, "", ""),
        )
        self._sent = ""

    def monitor(self) -> tuple[float, bool, str | None]:
        """Return the host's time, whether a monitor is installed, and the text of its state: "" if it has
        none, None if it is unchanged."""
        text = ""
        with contextlib.suppress(FileNotFoundError), open(f"{self._folder}/{STATE_FILE}", "rb") as file:
            text = file.read().decode(errors="replace")
        same, self._sent = text == self._sent, text
        return time.time(), os.path.exists(self._unit_file), None if same else text

    def journal(self, seconds: float) -> tuple[list[tuple[float, int, str]], str]:
        """Return the monitor's journal entries of the last ``seconds`` as (time, priority, message),
        newest first, and a text that says why some are missing, or "" if none are."""
        # With --since, older versions of journalctl take the first lines, and newer ones the last.
        options = ("--priority=notice", f"--lines={MAX_JOURNAL_LINES + 1}", "--reverse", "--output=json")
        try:
            output = run_command("journalctl", f"--unit={self._unit}", *options)
        except OSError as e:
            return [], f"journalctl failed: {e}"
        entries, lines, when, since = output.splitlines(), [], 0.0, time.time() - seconds
        for line in entries:
            with contextlib.suppress(ValueError, LookupError, TypeError):
                entry = load_json_text(line)
                when = int(entry["__REALTIME_TIMESTAMP"]) / 1e6
                # systemd gives an id to its lines that say why the monitor died, and none to its chatter.
                if when >= since and (entry.get("_PID") != "1" or "MESSAGE_ID" in entry):
                    lines.append((when, int(entry["PRIORITY"]), str(entry["MESSAGE"])))
        more = f"older changes are left out: `journalctl -u {self._unit}` has them"
        return lines[:MAX_JOURNAL_LINES], more if len(entries) > MAX_JOURNAL_LINES and when >= since else ""

    def survey(self, seconds: float) -> tuple[Listing, str]:
        """Return the host's container endpoints and published ports, at most ``seconds`` old, and Docker's
        error, if any."""
        survey, problem = self._surveys.get(seconds)
        return survey.listing, problem

    def find_engine_problem(self) -> str:
        """Return why Docker does not list the containers now, or "" if it does."""
        return self._surveys.get(0)[1]

    def start(self, settings: ProbeSettings) -> None:
        """Prepare to run rounds of probes with these settings, as a monitor would."""
        self._prober = RoundScheduler(
            ProbeSettings.decode(settings), self._surveys, self._projects, self._output
        )

    def begin(self) -> tuple[list[str], int]:
        """Start a round of probes. Return the names of the hosts whose container lists it needs, and how many
        seconds old those lists may be."""
        hosts, seconds = self._prober.begin()
        return [host.name for host in hosts], seconds

    def measure(self, listings: dict[str, Listing]) -> tuple[float, MonitorState, bool, float]:
        """Send the round's probes, given the other hosts' container lists. Return the host's time, the new
        health state, whether a failure is still unconfirmed, and the seconds until the next round."""
        pause = self._prober.finish_round(
            {host: Listing.decode(listing) for host, listing in listings.items()}
        )
        return time.time(), self._output.state, bool(self._prober.suspects), pause


def main(token: str, *arguments: str) -> None:
    serve_requests(token, WatchRequestHandler(*arguments), idle_seconds=IDLE_SECONDS)
