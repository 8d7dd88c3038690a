"""What apply works with, and what it has done."""

from __future__ import annotations

from dataclasses import dataclass, field

from overweave.core.frozen import frozen
from overweave.remote.steps import Step
from overweave.remote.steps.context import StepContext

__all__ = ["Done", "RunningContainer", "StepContext"]


@frozen
class RunningContainer:
    """A container that ran. ``started`` is its start time, as the engine writes it."""

    name: str
    started: str = ""
    paused: bool = False


@dataclass
class Done:
    """What apply has done.

    - ``islands``: the groups into which the gossip was split, if it was. They have been merged.
    - ``ran``: by host and name, the containers that ran when its engine restarted, until they run again.
    - ``uncommitted``: hosts whose changes can still be rolled back.
    """

    steps: list[Step] = field(default_factory=list)
    islands: list[tuple[str, ...]] = field(default_factory=list)
    uncommitted: set[str] = field(default_factory=set)
    ran: dict[str, dict[str, RunningContainer]] = field(default_factory=dict)
