"""The restart and the upgrade of the engines, one host after the other."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import field, replace

from overweave.backends.cluster_store.preflight.engine import require_version_with_store
from overweave.checks.gather import gather_facts
from overweave.checks.gather_details import gather_machines
from overweave.checks.preflight.advisories import check_upgrade_advisories
from overweave.checks.proof.matrix import Matrix
from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.deploy import changes
from overweave.fleet.session import Session
from overweave.network.engines.rolling_restart import make_rolling_restart, make_rolling_upgrade
from overweave.projects.daily import downtime
from overweave.remote.steps import Plan, make_plan

from .aftercare import follow_up
from .model import Aftercare, Applied, Confirm, Operation, Proposal
from .services import SurveyProjects

Turns = Sequence[Plan]
"""One plan for each host, in order."""


@frozen
class RestartEngines(Operation[Turns, Turns]):
    """Restart each engine after a yes, and stop at the first red proof. The result has the turns that ran.

    ``show_proof`` gets each host with the proof after its turn, since the next yes depends on it. Hosts with
    a sick member go first, and a turn ends when all that was healthy before it has passed its check again.
    """

    show_proof: Callable[[str, Matrix], object] = lambda host, matrix: None
    survey: SurveyProjects = field(default=dict, kw_only=True)

    def propose(self, session: Session) -> Proposal[Turns]:
        return self._propose_turns(session, make_rolling_restart(session, gather_facts(session)))

    def apply(self, session: Session, proposal: Proposal[Turns], confirm: Confirm) -> Applied[Turns]:
        done: list[Plan] = []
        matrix = None
        for turn in proposal.details:
            host, projects = _get_host(turn), self._survey_projects(session)
            recovery = make_plan(*downtime.plan_recovery(session, projects, host))
            if done:
                confirm(turn, describe_turn(turn))
            changes.apply_plan(session, turn)
            done.append(turn)
            follow_up(session, turn)
            matrix = changes.proven(session, gather_facts(session))
            self.show_proof(host, matrix)
            if matrix.failed:
                break
            if recovery:
                changes.apply_plan(session, recovery)
        return Applied(_join_turns(done), done, matrix)

    def _survey_projects(self, session: Session) -> downtime.Projects:
        return self.survey() if session.found.placements else {}

    def _propose_turns(
        self, session: Session, turns: Turns, findings: Sequence[Finding] = ()
    ) -> Proposal[Turns]:
        """Return a proposal whose question is also that of the first turn. Each turn translates for itself,
        so that no client waits for the last one."""
        if not turns:
            return Proposal(Plan(), turns, aftercare=Aftercare(translates=False))
        projects, by_host = self._survey_projects(session), {_get_host(turn): turn for turn in turns}
        ordered = [by_host[host] for host in downtime.order_sick_first(projects, by_host)]
        plan = _join_turns(ordered)
        return Proposal(
            plan, ordered, describe_turn(ordered[0]), findings, aftercare=Aftercare(translates=False)
        )


@frozen
class UpgradeEngines(RestartEngines):
    """Bring the engines to ``version`` with a shell ``command``. Nothing runs unless the overlay works."""

    version: str = ""
    command: str = ""

    def propose(self, session: Session) -> Proposal[Turns]:
        facts = gather_facts(session)
        if facts.fleet.has_store:
            require_version_with_store(self.version)
        turns = make_rolling_upgrade(session, facts, self.command, self.version)
        if not turns:
            return self._propose_turns(session, turns)
        with_machines = replace(facts, machines=gather_machines(session, facts))
        proposal = self._propose_turns(session, turns, check_upgrade_advisories(with_machines, self.version))
        if all(finding.severity is Severity.NOTE for finding in proposal.findings):
            return proposal
        warning = f"Docker {self.version} brings the changes and faults above."
        return replace(proposal, statement=f"{warning} {proposal.statement}")

    def apply(self, session: Session, proposal: Proposal[Turns], confirm: Confirm) -> Applied[Turns]:
        if proposal.plan and (matrix := changes.proven(session, session.found)).failed:
            return Applied(Plan(), (), matrix)
        return super().apply(session, proposal, confirm)


def describe_turn(turn: Plan) -> str:
    """Return the statement to confirm before a host's turn."""
    first = turn.steps[0]
    return f"Next, on {first.host}: {first}."


def _get_host(turn: Plan) -> str:
    return turn.steps[0].host


def _join_turns(turns: Turns) -> Plan:
    return Plan(tuple(stage for turn in turns for stage in turn.stages))
