"""Plans `down`. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.agent.model.placement import Placement, ProjectRecord, RecordFields, list_started_variables
from overweave.agent.project.one_offs.requests import remove_one_offs
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.projects.addresses.decisions import AddressScope
from overweave.projects.steps.addresses import TranslateAddresses
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.steps.services import RemoveProjectVolumes, RemoveServices, ServiceStep
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage
from overweave.remote.steps.context import StepContext

from .order import list_stop_waves


@frozen
class RemoveOneOffs(ServiceStep):
    def __str__(self) -> str:
        return f"remove the one-off containers of {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_one_offs)


def list_absent_hosts(states: States) -> list[str]:
    """Return the hosts of a project's services that are not among those of this run."""
    placed = {host for hosts in find_placement(states)["services"].values() for host in hosts}
    return sorted(placed - states.keys())


def require_all_hosts(name: str, states: States, option: str) -> None:
    """Raise `Refused` if a host of a project's services is not among those of this run."""
    if absent := list_absent_hosts(states):
        raise Refused(
            f"{name} is also on {', '.join(absent)}, and {option} needs all its hosts",
            hint="name all hosts. If one is gone for good, first place its services elsewhere with "
            "`overweave up`",
        )


def _mark_down(host: str, record: ProjectRecord, placement: Placement, *, volumes: bool) -> RecordFields:
    """Return a host's record of a project that is down. Its data still needs the former passwords."""
    variables = {} if volumes else list_started_variables(record)
    return {"placement": placement, "host": host, "started": {}, "down_variables": variables}


def plan_down(
    name: str, states: States, *, volumes: bool, with_one_offs: bool = True, has_all_hosts: bool = True
) -> Iterator[Stage]:
    """Yield the stages that remove a project's containers, each service before those that it needs."""
    project, placement, why = RemoteProject(name), find_placement(states), f"{name} goes down"
    recorded = {host: state.record for host, state in states.items() if state.record["host"]}
    if volumes:
        require_all_hosts(name, states, "--volumes")
    if not all(record["placement"]["is_down"] for record in recorded.values()) or (
        volumes and placement["data"]
    ):
        placement |= {
            "serial": placement["serial"] + 1,
            "is_down": True,
            "data": {} if volumes else placement["data"],
        }
        yield Stage(
            "placement",
            tuple(
                RecordPlacement(host, why, project, _mark_down(host, record, placement, volumes=volumes))
                for host, record in recorded.items()
            ),
        )
    removals = []
    for host, state in states.items():
        if with_one_offs and (own := state.one_offs):
            running = tuple(container.name for container in own if container.is_running)
            removals.append(RemoveOneOffs(host, why, project, sorted({c.service for c in own}), running))
    yield Stage("one-off containers", tuple(removals))
    for wave in list_stop_waves(states):
        present = {h: [name for name in wave if state.list_containers(name)] for h, state in states.items()}
        yield Stage(
            ", ".join(wave),
            tuple(
                RemoveServices(
                    host, why, project, names, states[host].list_running(names), volumes=volumes, copied=None
                )
                for host, names in present.items()
                if names
            ),
        )
    if addressed := [host for host, state in states.items() if state.has_addresses]:
        scope = AddressScope(has_all_hosts=has_all_hosts)
        yield Stage("addresses", (TranslateAddresses(addressed[0], why, project, scope),))
    if volumes:
        yield Stage(
            "volumes", tuple(RemoveProjectVolumes(host, "--volumes asks for it", project) for host in states)
        )
