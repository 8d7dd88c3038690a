"""Has the tool visit the sites while the first new containers serve, and their predecessors stand by."""

from __future__ import annotations

from typing import TYPE_CHECKING

from overweave.agent.model.visits import AFTER_SWITCH, BEFORE_SWITCH, StandbyVerdict
from overweave.agent.project.addresses.pins import send_question
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.readiness.waiting import read_log
from overweave.agent.project.readiness.watching import WatchFailure

if TYPE_CHECKING:
    from collections.abc import Mapping


class StandbyVisits:
    """The visits around one switch, which must follow their creation. ``new`` has the service of each new
    container, by its ID; without any, there are no visits. Raises `EOFError` if the tool is gone."""

    def __init__(self, project: HostProject, new: Mapping[str, str]) -> None:
        self._project, self._new = project, new
        self.is_pending = bool(new) and StandbyVerdict(*send_question(BEFORE_SWITCH)).is_pending

    def have_passed(self) -> bool:
        """Return whether the sites answer as they did before the switch. Raises `WatchFailure`."""
        if self.is_pending:
            self.is_pending, problem, hint = StandbyVerdict(*send_question(AFTER_SWITCH))
            if problem:
                inspected = (self._project.engine.get(f"/containers/{key}/json") for key in self._new)
                log = "\n".join(read_log(container, None) for container in inspected if container)
                raise WatchFailure(min(self._new.values()), Failure(problem, log, hint))
        return not self.is_pending
