"""Changes to what the projects keep of their data: `data --prune` and `data --forget-disk`."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from overweave.core.frozen import frozen
from overweave.core.wording import format_count, format_size
from overweave.fleet.session import Session
from overweave.projects.data.listing import DataRow, discard_copies, plan_forgetting, plan_pruning
from overweave.projects.survey.facts import group_by_project, survey_host

from .model import NO_AFTERCARE, Proposal
from .services import ProjectsPlan


@frozen
class Pruning:
    """All ``rows`` of the data. Those that nothing keeps are removed."""

    rows: Sequence[DataRow]

    @property
    def removed(self) -> list[DataRow]:
        return [row for row in self.rows if not row.kept_because]

    def format_amount(self) -> str:
        size = format_size(sum(row.size or 0 for row in self.removed))
        return f"{size} in {format_count(len(self.removed), 'path')}"


@frozen
class PruneData(ProjectsPlan[Pruning]):
    """Delete the outdated copies among the ``rows``, and the ``discarded`` ones, which are given as
    HOST:PATH. The rows are measured once: a host refuses to delete a copy that has changed since."""

    rows: Sequence[DataRow]
    discarded: Collection[str] = ()

    def propose(self, session: Session) -> Proposal[Pruning]:
        pruning = Pruning(discard_copies(self.rows, self.discarded))
        statement = f"This deletes {pruning.format_amount()} for good."
        return Proposal(plan_pruning(pruning.rows), pruning, statement, aftercare=NO_AFTERCARE)


@frozen
class GiveUpDisk(ProjectsPlan[None]):
    """Make all projects forget the disk at a mount ``point``, so that data may go into its bare folder."""

    host: str
    point: str

    def propose(self, session: Session) -> Proposal[None]:
        projects = group_by_project({self.host: survey_host(session, self.host)})
        statement = f"This gives up the disk at {self.point} of {self.host}."
        return Proposal(
            plan_forgetting(projects, self.host, self.point), None, statement, aftercare=NO_AFTERCARE
        )
