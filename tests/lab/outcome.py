"""What a command has printed, and what its reports say."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LOG_LINE_PREFIX = "log: "
NOTHING_TO_DO = "nothing to do: everything is as wanted, and proven since the engines last started\n"
ALL_PAIRS_GREEN = "6 of 6 directed pairs green on overweave"


@dataclass(frozen=True)
class CommandOutcome:
    """The exit status and output of a command."""

    status: int
    out: str
    err: str

    @property
    def said(self) -> str:
        """The error message: stderr without progress lines and the log's path."""
        return "".join(
            line
            for line in self.err.splitlines(keepends=True)
            if not _is_progress(line) and not line.startswith(LOG_LINE_PREFIX)
        ).rstrip("\n")

    @property
    def story(self) -> Path | None:
        """The log that the last line of stderr names."""
        *_, last = self.err.splitlines() or [""]
        return Path(last.removeprefix(LOG_LINE_PREFIX)) if last.startswith(LOG_LINE_PREFIX) else None

    def ok(self) -> CommandOutcome:
        assert self.status == 0, f"{self}\n{self._last_of_story()}"
        return self

    def _last_of_story(self) -> str:
        story = self.story
        return story.read_text()[-6000:] if story is not None and story.exists() else ""


def _is_progress(line: str) -> bool:
    number, _, rest = line.lstrip().partition(" ")
    return rest.startswith("s  ") and number.replace(".", "", 1).isdigit()


def make_directed_pairs(*hosts: str) -> set[tuple[str, str]]:
    return {(a, b) for a in hosts for b in hosts if a != b}


def find_red_pairs(proof: Mapping[str, Any]) -> dict[tuple[str, str], set[str]]:
    """Return the red pairs of a proof's JSON, each with its failed checks."""
    return {
        (p["from"], p["to"]): {name for name, check in p["checks"].items() if not check["ok"]}
        for p in proof["pairs"]
        if not p["green"]
    }


def load_json_report(path: Path) -> dict[str, Any]:
    found = json.loads(path.read_text())
    assert isinstance(found, dict)
    return found
