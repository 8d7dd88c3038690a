"""The base classes of steps. A step that lacks its text, its action or its undo can't be made."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from typing import ClassVar, Self

from overweave.core.command import Change
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.frozen import frozen
from overweave.remote.undo import UndoRecord

from .context import StepContext
from .remedy import Phase, Remedy


@frozen
class BaseStep(ABC):
    """One action in a plan of changes to the hosts.

    - ``host``: the name of the host on which the step runs.
    - ``why``: the reason why the step is needed.
    - ``destructive``: whether the step loses data or state.
    - ``stops_user_containers``: whether `restarts` are the user's containers, which needs consent.
    - ``starts_containers``: whether the step needs an engine that can write to its data root.
    - ``affects``: the fields of `HostFacts` that the step can change, besides the engine, its unit and the
      interfaces; None for all. Subclasses don't inherit it.
    """

    host: str
    why: str
    destructive: ClassVar[bool] = False
    stops_user_containers: ClassVar[bool] = False
    starts_containers: ClassVar[bool] = False
    affects: ClassVar[tuple[str, ...] | None] = None

    @abstractmethod
    def __str__(self) -> str:
        """The step's line in a plan."""

    @property
    def restarts(self) -> tuple[str, ...]:
        """The names of what the step takes down for a moment, such as the engine or containers."""
        return ()

    @property
    def is_announced(self) -> bool:
        """Whether a pipe gets a line at the step's start, because it disturbs something or may take long."""
        return self.destructive or bool(self.restarts)

    @property
    def endangers(self) -> tuple[str, ...]:
        """The members of a cluster that the step lets stop while another is away, which needs consent."""
        return ()

    @property
    def asks(self) -> str:
        """A statement that the user must confirm separately before this step may run, such as that a host is
        gone for good; "" if there is none."""
        return ""

    @property
    def remedy(self) -> Remedy:
        """The step's place in a repair, if a fault has it as a remedy."""
        return Remedy(Phase.OTHER, (self.host, str(self)), interrupts=self.destructive or bool(self.restarts))

    def merge_duplicates(self, duplicates: Sequence[Self]) -> Self:
        """Return the step that a repair runs in place of this one and its duplicates."""
        return self


@frozen
class HostStep(BaseStep):
    """A step that changes its ``host``."""

    @abstractmethod
    def run(self, context: StepContext) -> None:
        """Carry out the step on its host."""

    @abstractmethod
    def undo(self) -> UndoRecord | None:
        """Return the rollback script to save on the host before the step runs, or None if there is nothing to
        roll back. See also `no_undo`."""

    def undo_elsewhere(self) -> tuple[str, UndoRecord] | None:
        """Return the name of a second host that takes part in rolling this step back, and the script that it
        must run; None if there is none."""
        return None

    def undone_by(self, earlier: BaseStep) -> bool:
        """Return whether rolling back an earlier step of the run makes this step's undo unnecessary."""
        return False

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        """Return the command that backs up what the step replaces, and the cleanup script that deletes the
        backup once the changes are committed. Return None if nothing needs a backup."""
        return None


@frozen
class MeshStep(BaseStep):
    """A plan step that changes several ``hosts`` together instead of one, so its ``host`` is ""."""

    @property
    @abstractmethod
    def hosts(self) -> tuple[str, ...]:
        """The names of the hosts that the step changes."""

    @abstractmethod
    def run(self, context: StepContext) -> None:
        """Carry out the step on all its hosts."""

    @abstractmethod
    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """Return the scripts by which one host rolls back its part of this multi-host step."""


def no_undo(reason: str) -> Callable[[HostStep], None]:
    """Return an undo method for a step that is never rolled back; ``reason`` only documents why.

    Write ``undo = no_undo("why not")`` in the class of the step, or in a base class of several.
    """
    return lambda step: None


class Removal(HostStep):
    """A step that removes something. It is never rolled back."""

    undo = no_undo("the next run goes on with the removal")


class AgentUpdate(HostStep):
    """A step that installs a program which knows all hosts, or updates it if it is ``there``. A change of one
    host may therefore update it on the others."""

    there: bool


class Repair(HostStep):
    """A step that fixes a fault. It is never rolled back."""

    undo = no_undo("nobody wants the fault back")


class MoveStep(HostStep):
    """A step of migrating hosts to a swarm, or of rejoining a host to its swarm. It is never rolled back:
    running the same command again resumes the operation."""

    undo = no_undo("the same command goes on with the move")


class QuorumChange(HostStep):
    """A step that changes who is in a raft quorum. It is never rolled back."""

    undo = no_undo("a host that rolled back alone would split the quorum")


class SwarmChange(HostStep):
    """A step that changes a swarm's shared state. It is never rolled back."""

    undo = no_undo("a new swarm ends anyway, and on any other the next run goes on from here")

    @property
    def adds_manager(self) -> bool:
        return False


MAX_LISTED_NAMES = 3


def abbreviate_names(names: Iterable[str]) -> str:
    """Join the first few names with commas, and add the number of the others."""
    listed = list(names)
    more = f" and {len(listed) - MAX_LISTED_NAMES} more" if len(listed) > MAX_LISTED_NAMES else ""
    return ", ".join(listed[:MAX_LISTED_NAMES]) + more


def make_start_error(service: str, failure: CommandFailed, host: str, hint: str) -> OverweaveError:
    """Return the error for a service that does not start, with the last lines of its output."""
    lines = "\n".join(f"    {line}" for line in failure.output.splitlines()[-8:])
    return OverweaveError(f"{service} does not start:\n{lines}", host=host, hint=hint)
