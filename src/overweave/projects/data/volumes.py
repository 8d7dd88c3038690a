"""Decides what happens to Docker's volumes that were created otherwise than the files say. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from overweave.agent.model.volumes import NOT_OURS, OTHER_DATA, VolumeReport, WantedVolume
from overweave.core.errors import Refused, raise_refusals
from overweave.core.grouping import group_by_key
from overweave.inventory.compose.normalize import is_true
from overweave.projects.reading.model import Bundle, Mount
from overweave.projects.survey.facts import States, find_placement

from .choices import Choices
from .plan import DataPlan, VolumeChange

Uses = Sequence[tuple[str, str, Mount]]
"""The service, the target and the entry of each mount of a volume."""


def _group_mounts(bundle: Bundle) -> Mapping[str, Uses]:
    return group_by_key(
        (mount.volume.name, (name, target, mount))
        for name, service in bundle.services.items()
        for target, mount in service.mounts.items()
        if mount.volume
    )


def describe_volumes(bundle: Bundle) -> dict[str, WantedVolume]:
    """Return the volumes that Compose would create for the services, by name."""
    return {
        name: WantedVolume(
            key=mount.key,
            driver=mount.volume.driver,
            options=mount.volume.options,
            mounts=[(service, at) for service, at, own in uses if not is_true(own.written.get("read_only"))],
        )
        for name, uses in _group_mounts(bundle).items()
        if (mount := uses[0][2]).volume
    }


@dataclass
class VolumePlanner:
    """Completes the plan for the ``data`` of services on these ``hosts``."""

    bundle: Bundle
    states: States
    hosts: Mapping[str, Sequence[str]]
    choices: Choices
    data: DataPlan
    removes_orphans: bool
    is_one_off: bool

    def add_changes(self) -> None:
        """Add the volumes that are made anew, and the containers that go for that. Raises `Refused`."""
        refusals: list[Refused] = []
        wanted = describe_volumes(self.bundle)
        for name, uses in _group_mounts(self.bundle).items():
            for host, state in self.states.items():
                services = sorted({service for service, _, _ in uses if host in self.hosts[service]})
                if services and (report := state.volumes.get(name)) and report["verdict"]:
                    refusals += self._list_refusals(host, name, services, report)
                    self.data.replaced |= {(host, service) for _, service in report["users"]}
                    source = uses[0][2].written["source"]
                    self.data.volumes.append(
                        VolumeChange(host, name, source, report["difference"], wanted[name])
                    )
        raise_refusals(refusals)

    def _list_refusals(
        self, host: str, name: str, services: Sequence[str], report: VolumeReport
    ) -> Iterator[Refused]:
        problem = f"the volume {name} of {', '.join(services)} {report['difference']}"
        undo = "undo the change in the Compose file" if self.choices.has_files else "stay with this release"
        if self.is_one_off:
            command = shlex.join(("overweave", "up", "-p", self.bundle.name, *services))
            yield Refused(problem, host=host, hint=f"`{command}` changes that, or says what it needs")
        elif report["verdict"] == NOT_OURS:
            yield Refused(
                f"{problem}\n  Docker can't change a volume, and a driver or somebody else has this one",
                host=host,
                hint="`external: true` in place of its settings goes on with it as it is\n"
                "  -> another `name:` gives a new volume, without the data",
            )
        elif others := [
            container for container, service in report["users"] if not self._may_go(host, service)
        ]:
            yield Refused(
                f"{problem}\n  Docker can only make it anew, and {', '.join(others)} has it, too",
                host=host,
                hint="if that is a service of this project, include it in this run; otherwise, have its "
                f"owner take the volume out of it\n  -> {undo}",
            )
        elif report["verdict"] == OTHER_DATA and self._needs_answer(host, services):
            service = shlex.quote(self.choices.qualify(services[0]))
            yield Refused(
                f"{problem}\n  it would show other data, and nothing is copied",
                host=host,
                hint=f"{undo} to keep the data as it is\n"
                f"  -> `--use-data {service}` goes on with what the new one has; nothing is deleted",
            )

    def _may_go(self, host: str, service: str) -> bool:
        """Return whether this run may remove a service's containers from a host."""
        if service in self.bundle.services or service in self.data.moving:
            return True
        is_orphan = bool(service) and service not in self.bundle.inactive
        return (host, service) in self.data.replaced or (is_orphan and self.removes_orphans)

    def _needs_answer(self, host: str, services: Collection[str]) -> bool:
        """Return whether services run on what a host's volume shows, and the user has not given that up."""
        placed = find_placement(self.states)["services"]
        is_here = any(host in placed.get(name, [host]) for name in services)
        return is_here and not any(map(self.choices.gives_up_host, services))
