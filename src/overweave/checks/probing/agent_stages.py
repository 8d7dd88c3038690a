"""Programs of the agent that report each stage that they reach, or ``failed WHY``."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TypeVar

from overweave.core.parallel import CancelFlag
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Clock
from overweave.remote.agent import AgentProgram

READY, BYE = "ready", "bye"


@dataclass(kw_only=True)
class StagedReport:
    """The parsed output of a remote helper program: the progress markers (``stages``) that it has printed,
    such as "ready", and any failure reason. Each line of a single word is a marker."""

    stages: set[str] = field(default_factory=set)
    failed: str = ""

    def read(self, words: list[str], /) -> None:
        """Record one line of the program's output."""
        if words[0] == "failed":
            self.failed = to_safe_line(" ".join(words[1:]), 100) or "it gave no reason"
        elif len(words) == 1:
            self.stages.add(words[0])
        else:
            self.read_result(words)

    def read_result(self, words: list[str]) -> None:
        """Parse a line of results from the remote program; subclasses override this. Lines are untrusted:
        ignore malformed ones."""


R = TypeVar("R", bound=StagedReport)


def wait_for_stage(
    program: AgentProgram[R], stage: str, seconds: float, clock: Clock, cancel: CancelFlag
) -> bool:
    """Wait up to ``seconds`` for a remote program to print the progress marker ``stage``, and return whether
    it did. Stop early if the program fails or ends. Raises as `AgentProgram.listen` does."""
    program.listen(lambda report: stage in report.stages or bool(report.failed), seconds, clock, cancel)
    return stage in program.report.stages
