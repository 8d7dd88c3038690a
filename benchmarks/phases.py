"""Divides a deployment into phases by its progress messages, and counts its requests to hosts in each."""

from __future__ import annotations

import re
from collections import Counter

START, CHANGES, FACTS, FACTS_AGAIN = "start", "changes", "facts", "facts again"
FIRST_MESSAGES = {
    "connect": re.compile("connecting to "),
    # The second wordings are those of 5f140571.
    FACTS: re.compile("gathering facts|looking at all hosts"),
    "preflight and plan": re.compile("running preflight checks|looking at what would break"),
    "proof": re.compile("proof: "),
}
LOG_ENTRY = re.compile(r"^ *\d+\.\d{3} s  (?P<host>\S+)  (?P<text>.*)", re.MULTILINE)
COMMAND, API_CALL = "$ ", "engine: "


def advance_phase(phase: str, host: str, message: str) -> str:
    """Return the phase after a progress message. ``host`` is empty if the message is about the fleet."""
    if host:
        return phase if message.startswith("warning: ") else CHANGES
    begun = next((name for name, pattern in FIRST_MESSAGES.items() if pattern.match(message)), phase)
    return FACTS_AGAIN if begun == FACTS and phase in (CHANGES, FACTS_AGAIN) else begun


def count_requests(log: str, kind: str) -> Counter[str]:
    """Count the requests of a kind, `COMMAND` or `API_CALL`, in a run's log, by phase and over all hosts."""
    phase, counts = START, Counter[str]()
    for host, text in LOG_ENTRY.findall(log):
        if text.startswith("# "):
            phase = advance_phase(phase, "" if host == "-" else host, text[2:])
        elif text.startswith(kind):
            counts[phase] += 1
    return counts
