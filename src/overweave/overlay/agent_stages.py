"""Programs of the agent that report each stage that they reach, or ``failed WHY``."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TypeVar

from overweave.core.parallel import Cancel
from overweave.core.printable import one_line
from overweave.core.protocols import Clock
from overweave.remote.agent import Program

READY, BYE = "ready", "bye"


@dataclass(kw_only=True)
class StagedReport:
    """A line of a single word is a stage."""

    stages: set[str] = field(default_factory=set)
    failed: str = ""

    def read(self, words: list[str], /) -> None:
        if words[0] == "failed":
            self.failed = one_line(" ".join(words[1:]), 100) or "it gave no reason"
        elif len(words) == 1:
            self.stages.add(words[0])
        else:
            self.read_result(words)

    def read_result(self, words: list[str]) -> None:
        """Take any other line. It is not trusted: ignore one that makes no sense."""


R = TypeVar("R", bound=StagedReport)


def reaches(program: Program[R], stage: str, seconds: float, clock: Clock, cancel: Cancel) -> bool:
    """Wait for a stage, unless the program fails or ends. Raises as `Program.listen` does."""
    program.listen(lambda report: stage in report.stages or bool(report.failed), seconds, clock, cancel)
    return stage in program.report.stages
