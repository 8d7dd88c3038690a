"""Decides which services start on which hosts, and why. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import cached_property

from overweave.agent.model.drain_mark import list_rebooting
from overweave.agent.model.placement import ADOPTED_SETTINGS, Started
from overweave.agent.model.service_container import is_replaced
from overweave.projects.reading.model import JOB_CONDITION
from overweave.projects.releases.history import find_history
from overweave.projects.steps.services import list_incarnations
from overweave.projects.survey.facts import HostState, find_placement

from .decisions import Decisions
from .mending import MEND, UNCONFIRMED, needs_mending
from .records import complete_started

ADOPTED, NEW_HERE = "is adopted", "is new here"
NOT_READY, OTHER_SHARE = "is not ready", "has another share of the replicas"
OTHER_SETTINGS, OTHER_FILES = "has other settings", "has other files"
Starts = Mapping[tuple[str, str], str]
"""The reason for each service and host on which Compose has to run."""


def awaits_adoption(state: HostState, service: str) -> bool:
    """Return whether a service has containers on a host that have not come from the user's files: plain
    Compose has started them, or a rollback has returned to those."""
    last = state.record["started"].get(service)
    return bool(state.list_containers(service)) and (
        not last or last["settings"].startswith(ADOPTED_SETTINGS)
    )


class StartFinder:
    """Compares what each service was started with on each host with what it is to run with."""

    def __init__(self, decided: Decisions) -> None:
        self.decided = decided
        self.bundle = decided.bundle
        self.states = decided.states
        self.hosts = decided.hosts
        self.data = decided.data
        self.images = decided.images
        self.removed = decided.removed
        self.intent = decided.intent
        self._jobs = decided.bundle.find_awaited(JOB_CONDITION)

    @cached_property
    def started(self) -> dict[str, dict[str, Started]]:
        """What each host's services were started with."""
        return {
            host: complete_started(
                self.bundle, state, {n: self._list_followed_ids(n, host) for n in self.decided.local[host]}
            )
            | dict(self._list_untouched(host))
            for host, state in self.states.items()
        }

    def _list_untouched(self, host: str) -> Iterator[tuple[str, Started]]:
        """Yield the services that return to the release before their adoption, and still have its very
        containers. Compose would replace them, since that release words their settings in its own way."""
        state, versions = self.states[host], self.intent.target.versions if self.intent.target else {}
        for name in versions.keys() & self.decided.local[host]:
            present, service = {c.id for c in state.list_containers(name)}, self.bundle.services[name]
            if present and present <= {*versions[name].get("adopted", ())}:
                yield (
                    name,
                    Started(
                        settings=service.settings,
                        content=service.content,
                        follows=self._list_followed_ids(name, host),
                        is_ready=True,
                        variables=self.bundle.digest_variables(name),
                        inputs=state.inputs.get(name, ""),
                    ),
                )

    def list_followed(self, name: str, host: str) -> list[tuple[str, str]]:
        places = {**find_placement(self.states)["services"], **self.hosts}
        followed = (
            other for other, needed in self.bundle.services[name].dependencies.items() if needed.restart
        )
        return [
            (at, other)
            for other in followed
            for at in ([host] if host in places.get(other, ()) else places.get(other, ()))
            if at in self.states
        ]

    def _list_followed_ids(self, name: str, host: str) -> list[str]:
        return list_incarnations(self.states, self.list_followed(name, host))

    def find_starts(self, affected: Mapping[str, Collection[str]]) -> Starts:
        """``affected`` has the services that see a changed file, by host."""
        starts: dict[tuple[str, str], str] = {}
        for name, host in ((name, host) for name, hosts in self.hosts.items() for host in hosts):
            if name in self.intent.stopped:
                continue
            if self.skips_job(name, host):
                continue
            if reason := self._find_reason(name, host, affected[host], starts):
                starts[name, host] = reason
        for name in sorted(self._jobs & self.hosts.keys()) if starts and not self.intent.target else ():
            for host in self.hosts[name]:
                starts.setdefault((name, host), "runs with each update")
        return starts

    def list_created(self) -> list[tuple[str, str]]:
        """Return each host and stopped service that lacks containers there."""
        return [
            (host, name)
            for name, hosts in self.hosts.items()
            for host in (hosts if name in self.intent.stopped else ())
            if not self.skips_job(name, host)
            and ((host, name) in self.removed or not self.states[host].list_containers(name))
        ]

    def skips_job(self, name: str, host: str) -> bool:
        """Return whether a service of a kept release is one that ends by itself. An old migration may fail on
        a newer schema."""
        if not self.intent.target:
            return False
        version, state = self.intent.target.versions[name], self.states[host]
        last = state.record["started"].get(name)
        has_finished = last and last["is_ready"] and any(c.has_finished for c in state.list_containers(name))
        return bool(name in self._jobs or has_finished or (version["has_ended"] and not state.runs(name)))

    def _find_reason(self, name: str, host: str, affected: Collection[str], earlier: Starts) -> str:
        service, state = self.bundle.services[name], self.states[host]
        containers, image = state.list_containers(name), self.images.get_image(self.bundle, host, name)
        if not (last := self.started[host].get(name)):
            return ADOPTED if containers else NEW_HERE
        if not self.intent.target and awaits_adoption(state, name):
            return ADOPTED
        # A return leaves a service alone that the operator has stopped.
        must_run = not self.intent.target or name in find_history(self.states)["unfinished"]
        must_run |= name in list_rebooting(state.drain, self.bundle.name)
        if self.intent.target and self.intent.target.replaces_missing:
            must_run |= len(containers) < service.replicas
        is_short = name not in self._jobs and sum(c.is_ready for c in containers) < service.replicas
        # A tag may only go back to the image that the containers have.
        is_back = {c.image_content for c in containers} == {self.images.expected.get((host, image))}
        images = [*service.volume_images.values(), *[image] * (not is_back)]
        reasons = {
            "has other data": (host, name) in self.removed or (host, name) in self.data.restarted,
            OTHER_SETTINGS: (last["settings"], last["content"], last["inputs"])
            != (service.settings, service.content, state.inputs.get(name, "")),
            OTHER_FILES: name in affected or name in state.record["outdated"],
            "may have another image": any((host, used) in self.images.changed for used in images)
            or self._lacks_other_image(name),
            "has another image": not is_back and any(not state.runs_image(c, image) for c in containers),
            OTHER_SHARE: name in self.bundle.divided
            and last.get("replicas", service.replicas) != service.replicas,
            "is to be recreated": name in self.intent.forced,
            MEND: name not in self._jobs and needs_mending(state, name, must_run=must_run),
            "restarts with a dependency": any(
                earlier.get((other, at), UNCONFIRMED) != UNCONFIRMED
                for at, other in self.list_followed(name, host)
            )
            or is_replaced(last["follows"], self._list_followed_ids(name, host)),
            NOT_READY: not last["is_ready"] or name in state.record["journal"] or (must_run and is_short),
        }
        reason = next((reason for reason, holds in reasons.items() if holds), "")
        return UNCONFIRMED if reason == NOT_READY and self._runs_whole(name, host) else reason

    def keeps_version(self, name: str, host: str) -> bool:
        """Return whether a service's containers on a host stay as far as Compose's own rule goes: it gets no
        other settings and no other image, and the user has not asked for new ones."""
        state, last = self.states[host], self.started[host].get(name)
        image = self.images.get_image(self.bundle, host, name)
        if name in self.intent.forced or (host, image) in self.images.changed:
            return False
        has_same_settings = not last or last["settings"] == self.bundle.services[name].settings
        return has_same_settings and any(state.runs_image(c, image) for c in state.list_containers(name))

    def _runs_whole(self, name: str, host: str) -> bool:
        """Return whether Compose has brought a service up to date on a host, and has nothing to start."""
        state, replicas = self.states[host], self.bundle.services[name].replicas
        is_current = "shape" in self.started[host][name] and name not in state.record["journal"]
        counts = {len(state.list_containers(name)), len(state.list_running([name]))}
        return is_current and name not in self._jobs and replicas > 0 and counts == {replicas}

    def _lacks_other_image(self, name: str) -> bool:
        """Return whether a service is to go back to another image, which no host has."""
        running, target = find_history(self.states)["running"].get(name), self.intent.target
        if not target or name not in self.images.missing:
            return False
        return not running or running["images"] != target.versions[name]["images"]
