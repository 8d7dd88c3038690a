"""The base classes of steps. A step that lacks its text, its action or its undo can't be made."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from typing import ClassVar

from overweave.core.command import Change
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.frozen import frozen
from overweave.remote.undo import UndoRecord

from .context import StepContext


@frozen
class BaseStep(ABC):
    """``restarts`` names what is down for a moment. ``destructive`` steps lose data or state."""

    host: str
    why: str
    destructive: ClassVar[bool] = False

    @abstractmethod
    def __str__(self) -> str:
        """The step's line in a plan."""

    @property
    def restarts(self) -> tuple[str, ...]:
        return ()

    @property
    def asks(self) -> str:
        """A question that the user has to confirm by name, whatever else was confirmed; "" without one."""
        return ""


@frozen
class HostStep(BaseStep):
    """A step that changes its ``host``."""

    @abstractmethod
    def run(self, context: StepContext) -> None: ...

    @abstractmethod
    def undo(self) -> UndoRecord | None:
        """How the host rolls the step back; None if there is nothing to roll back. See also `no_undo`."""

    def undo_elsewhere(self) -> tuple[str, UndoRecord] | None:
        """Another host that has to roll something back for this step, and its undo record."""
        return None

    def undone_by(self, earlier: BaseStep) -> bool:
        """Whether the undo of an earlier step of the run makes this one's needless."""
        return False

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        """The command that sets aside what the step replaces, and the record that removes it once the changes
        are committed."""
        return None


@frozen
class MeshStep(BaseStep):
    """A step that changes its ``hosts`` together: its ``host`` is ""."""

    @property
    @abstractmethod
    def hosts(self) -> tuple[str, ...]: ...

    @abstractmethod
    def run(self, context: StepContext) -> None: ...

    @abstractmethod
    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """How one host rolls back its part."""


def no_undo(reason: str) -> Callable[[HostStep], None]:
    """``undo = no_undo("why not")`` in the class of a step that is never rolled back, or in a base class
    of several."""
    return lambda step: None


class Removal(HostStep):
    undo = no_undo("the next run goes on with the removal")


class Repair(HostStep):
    undo = no_undo("nobody wants the fault back")


class MoveStep(HostStep):
    undo = no_undo("the same command goes on with the move")


class QuorumChange(HostStep):
    undo = no_undo("a host that rolled back alone would split the quorum")


class SwarmChange(HostStep):
    undo = no_undo("a new swarm ends anyway, and on any other the next run goes on from here")


SHOWN = 3


def some(names: Iterable[str]) -> str:
    """The first few names, and the number of the others."""
    listed = list(names)
    more = f" and {len(listed) - SHOWN} more" if len(listed) > SHOWN else ""
    return ", ".join(listed[:SHOWN]) + more


def does_not_start(what: str, failed: CommandFailed, host: str, hint: str) -> OverweaveError:
    lines = "\n".join(f"    {line}" for line in failed.output.splitlines()[-8:])
    return OverweaveError(f"{what} does not start:\n{lines}", host=host, hint=hint)
