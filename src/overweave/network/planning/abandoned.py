"""Lets a lost host in again, once it is rid of the old copies of services that have failed over, or
are held."""

from __future__ import annotations

import contextlib
import math

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.placement import Placement
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.remote.agent import AgentProgram
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveContainer, Stage, make_plan
from overweave.remote.steps.context import StepContext

from .fence import plan_fence_opening


class _Answer(list[str]):
    """The words of the one line that the program `rescue` prints."""

    def read(self, words: list[str], /) -> None:
        self[:] = words


@frozen
class RemoveOldCopy(RemoveContainer):
    """A container that is only stopped would start again with its engine, if it has `restart: always`."""

    def __str__(self) -> str:
        return f"stop and remove {self.name}, and keep its data"

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)
        engine.stop_container(self.name)
        self._rescue_files(context)
        engine.remove_container(self.name, keeps_volumes=True)

    def _rescue_files(self, context: StepContext) -> None:
        """Copy what the container has written outside its mounts into a volume."""
        answer, writer = _Answer(), context.writers[self.host]
        with contextlib.closing(
            AgentProgram(writer, "rescue", "-", [self.name], answer, seconds=0)
        ) as program:
            program.listen(bool, math.inf, context.clock, context.cancel)
        if answer[:1] != ["done"]:
            raise OverweaveError(
                to_safe_line(" ".join(answer[1:]), 2000) or f"what {self.name} has written can't be kept",
                host=self.host,
                hint="it is stopped. Correct the cause, and run the same command again",
            )
        for volume in answer[1:]:
            context.progress(
                self.host, to_safe_line(f"what {self.name} has written stays in the volume {volume}")
            )


def _explain_removal(placement: Placement, service: str) -> str:
    return (
        f"{service} is held" if service in placement["held"] else f"{service} has failed over to another host"
    )


def plan_readmission(facts: FleetFacts) -> Plan:
    steps = (
        RemoveOldCopy(host, _explain_removal(placement, service), container.name)
        for project, placement in facts.placements.items()
        for service, hosts in placement["abandoned"].items()
        for host in hosts
        for container in (facts.hosts[host].containers if host in facts.hosts else ())
        if (container.labels.get(PROJECT_LABEL), container.labels.get(SERVICE_LABEL)) == (project, service)
    )
    return make_plan(Stage("old copies", tuple(steps)), Stage("fence", tuple(plan_fence_opening(facts))))
