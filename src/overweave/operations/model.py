"""What an operation is, and the values that pass between its stages."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from typing import Any, Generic, Protocol, TypeVar

from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import OverweaveError
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.remote.steps import Plan

Details = TypeVar("Details")
Result = TypeVar("Result")


@frozen
class Aftercare:
    """What the projects are owed after an operation.

    - ``translates``: whether to update the translations. Off if the steps do that, or change no address.
    - ``visits``: whether to visit the sites if containers are disturbed. Off if they are meant to go down.
    - ``started``: each project and service that the plan starts. Their sites are visited in any case.
    - ``timeout``: how long the user wants to wait for those.
    """

    translates: bool = True
    visits: bool = True
    started: Collection[tuple[str, str]] = ()
    timeout: float | None = None


USUAL_AFTERCARE = Aftercare()
NO_AFTERCARE = Aftercare(translates=False, visits=False)


@frozen
class Proposal(Generic[Details]):
    """What an operation would do.

    - ``details``: what else the operation has found out, for its own `apply` and for reports.
    - ``statement``: what the user must confirm whatever the steps are, such as "This removes the overlay."
    - ``warnings``: sentences to show beside the plan.
    - ``refusal``: why the plan must not run. A dry run still reports what was found.
    - ``is_requested``: whether the command itself asks for the plan's disturbances, as `stop` does.
    """

    plan: Plan
    details: Details
    statement: str = ""
    findings: Sequence[Finding] = ()
    warnings: Sequence[str] = ()
    refusal: OverweaveError | None = None
    is_requested: bool = False
    aftercare: Aftercare = USUAL_AFTERCARE


@frozen
class Applied(Generic[Result]):
    """What an operation has done.

    - ``plan``: the stages to report. Empty if nothing had to change.
    - ``proof``: the last proof, if the operation proves on its way.
    - ``remaining``: the hosts that still belong to the fleet; None for all of the session.
    """

    plan: Plan
    result: Result
    proof: Matrix | None = None
    remaining: Collection[str] | None = None


@frozen
class Outcome(Generic[Details, Result]):
    """An operation that has run, with its proof and the ``findings`` of the visits after it."""

    proposal: Proposal[Details]
    applied: Applied[Result]
    proof: Matrix | None = None
    findings: Sequence[Finding] = ()


class Confirm(Protocol):
    """Has the user confirm what an operation plans on its way."""

    def __call__(self, plan: Plan, statement: str = "") -> bool:
        """Show the steps of a further plan that the user has not seen, and ask about what is not confirmed
        yet. Return whether a person had to answer. Raises `UsageError` if the user declines."""

    def confirm_proposal(self, proposal: Proposal[Any]) -> bool:
        """Do the same for a proposal that the operation has made anew."""


class Operation(ABC, Generic[Details, Result]):
    """A change to the fleet. Its fields are what the user has asked for, and `run_operation` runs it."""

    @abstractmethod
    def propose(self, session: Session) -> Proposal[Details]:
        """Look at the hosts, and plan. It changes nothing, and may be called again."""

    @abstractmethod
    def apply(self, session: Session, proposal: Proposal[Details], confirm: Confirm) -> Applied[Result]:
        """Apply the confirmed plan, which may be empty, and then the plans that could only be made after it.

        None of these can disturb a container unasked, because applying a plan asks first. ``confirm`` also
        shows a plan that needs no question.
        """

    def prove(self, session: Session, applied: Applied[Result]) -> Matrix | None:
        """Test the networks after the change. None if there is nothing to test."""
        return applied.proof


class OnePlan(Operation[Details, None]):
    """An operation that is done when its first plan has run."""

    def apply(self, session: Session, proposal: Proposal[Details], confirm: Confirm) -> Applied[None]:
        # Imported late: a deployment with nothing to do would wait for sixty modules.
        from overweave.deploy.changes import apply_plan

        if proposal.plan:
            apply_plan(session, proposal.plan)
        return Applied(proposal.plan, None)
