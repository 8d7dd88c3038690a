"""The check by which a runbook makes sure that it can undo a drain."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.core.errors import OverweaveError
from overweave.core.protocols import Activity
from overweave.operations.change import read_change
from overweave.projects.change.kinds import find_present_host, for_drain, for_undrain
from overweave.projects.change.model import Instructions, Kept, Networks
from overweave.projects.change.way_back import foresee_return
from overweave.projects.hosts.drain import survey_sharing
from overweave.projects.hosts.staying import Staying, should_keep_ports
from overweave.projects.survey.facts import survey_started_projects

from .changes import survey_releases
from .executor import FleetContext
from .options import HOSTS
from .projects import Selection
from .runner import start_run


def require_way_back(
    c: FleetContext,
    host: str,
    inventory: str | None = None,
    *,
    move_data: Sequence[str] | bool = (),
    to: str = "",
    stay: Sequence[str] = (),
    stay_published: bool = False,
    has_drained: bool = False,
    stay_members: bool = False,
    move_published: bool = False,
    stay_unvisited: bool = False,
) -> None:
    """Raise `Refused` unless `drain --undo` could bring the data back: after a drain with these options, or
    now, if the runbook ``has_drained`` the host. It changes nothing."""
    keeps_ports = should_keep_ports(stay_published=stay_published, move_published=move_published)
    with start_run(c, replace(HOSTS, inventory=inventory)) as run:
        run.progress("", Activity("checking the way back"))
        session, instructions = run.session, Instructions(move_data=move_data)
        survey = survey_releases(run, survey_started_projects(session), Selection(None, "", None))
        name = find_present_host(survey, host)
        if has_drained:
            change = for_undrain(survey, name, instructions)
        else:
            staying = Staying(stay, keeps_ports, survey_sharing(session, name), stay_members, stay_unvisited)
            change = for_drain(survey, name, to, staying, instructions)
        if any(isinstance(project, Kept) and not project.target for project in change.projects):
            return  # Only the drain itself records a first release. The check before the reboot remains.
        try:
            with read_change(session, replace(change, networks=Networks.LEAVE)) as operation:
                planned = operation.propose(session).details.whole
        except OverweaveError as e:
            if has_drained:
                e.also.append(f"{name} was not rebooted, because its services could not come back")
            raise
        for warning in foresee_return(session, planned, name):
            run.progress(name, f"warning: {warning}")
