"""The values of a deployment: what is asked for, what is planned, and what was done."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field
from typing import TYPE_CHECKING

from overweave.checks.preflight.underlay_choices import UnderlayChoices
from overweave.checks.proof.matrix import Matrix
from overweave.core.compose import ComposeProject
from overweave.core.findings import Preflight
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch, Fleet
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

if TYPE_CHECKING:
    from .declared.plan import Reconciliation


@frozen
class DeploymentRequest:
    """What to deploy: the main network, and as further ones those of ``projects`` and those that the fleet
    has.

    - ``replaces_main``, ``replaces_further``: whether such a network may be made anew if it differs.
    - ``about``: the only hosts that may change, if not all.
    - ``proves_further``: prove also the further networks that have a proof on record.
    """

    projects: tuple[ComposeProject, ...] = ()
    replaces_main: bool = False
    replaces_further: bool = False
    batch: Batch = ALL_AT_ONCE
    about: Collection[str] = ()
    proves_further: bool = False


@frozen
class MainPlan:
    """A plan for the main network. ``first_movers`` are the members alone, with the roles that they have
    among themselves, if the plan moves them into the tunnel before new hosts join."""

    plan: Plan
    first_movers: Fleet | None = None


@frozen
class PlannedDeployment:
    """The first plans of a deployment, with the preflight and the facts that they come from. If the ``main``
    plan has steps, that of the ``further`` networks is only a preview."""

    request: DeploymentRequest
    checked: Preflight
    facts: FleetFacts
    main: MainPlan
    further: Reconciliation | None = None

    @property
    def plan(self) -> Plan:
        """The steps of all networks."""
        return Plan(self.main.plan.stages + (self.further.plan.stages if self.further else ()))


@frozen
class Deployment:
    """The result of a deployment.

    - ``plan``: the stages that installed engines, the first plan after that, and the first of the further
      networks. It is empty if nothing had to change.
    - ``done``: the record of the main network's completed steps.
    - ``matrix``: the main network's proof; None if an earlier one of this exact state still holds. If a
      further network has failed its proof, it is that one, so that no report is green.
    - ``chosen``: what the preflight checks chose for the underlay (the hosts' own network).
    - ``proofs``: the proofs of the further networks, by name.
    """

    plan: Plan
    done: Done
    matrix: Matrix | None
    facts: FleetFacts
    chosen: UnderlayChoices
    proofs: Mapping[str, Matrix] = field(default_factory=dict)
