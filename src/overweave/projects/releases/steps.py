"""The steps that begin and end a release."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.releases import (
    UNDO,
    Attempt,
    History,
    HostVersion,
    Version,
    collect_image_contents,
    describe_change,
    list_versions,
)
from overweave.agent.project.releases.kept_files import receive_snapshot
from overweave.agent.project.releases.retention import read_history, update_history
from overweave.agent.project.releases.snapshots import save_snapshot
from overweave.core.frozen import frozen
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.steps.base import ProjectStep
from overweave.remote.steps.context import StepContext

from .adopted import AdoptedRelease
from .history import Author, Target, add_adopted_versions, add_release, choose_newest, record_return
from .origins import ProjectInputs, trace_origin

PLAIN_COMPOSE = "plain Compose"
"""The author of the release before an adoption."""


@frozen
class Subjects:
    """The services of which a snapshot is taken.

    - ``mounted``: the images that each one mounts; ``names`` has all the project's images.
    - ``sources``, ``volumes``, ``image_names``: each one's `Version.sources`, `volumes` and `image`.
    - ``shipments``: each host's files, if they are not those that it has in the project's folder.
    """

    hosts: Mapping[str, Sequence[str]]
    mounted: Mapping[str, Sequence[str]] = field(default_factory=dict)
    names: Sequence[str] = ()
    sources: Mapping[str, str] = field(default_factory=dict)
    shipments: Mapping[str, Shipment] = field(default_factory=dict)
    volumes: Mapping[str, str] = field(default_factory=dict)
    image_names: Mapping[str, str] = field(default_factory=dict)


def _choose_snapshot_number(history: History) -> int:
    """Return a new number. It is a time, because the halves of a split fleet must not take the same."""
    return max(
        time.time_ns() // 1_000_000, *(version["snapshot"] + 1 for version in list_versions(history)), 0
    )


@frozen
class ReleaseStep(ProjectStep):
    """A step that writes the history on the ``holders``. It is listed under one host."""

    holders: Sequence[str]

    def _read_history(self, context: StepContext) -> History:
        found = context.each(self.holders, lambda host: self.project.call(context, host, read_history))
        references: dict[str, list[str]] = {}
        for history in found.values():
            for content, names in history["references"].items():
                references[content] = list(dict.fromkeys((*references.get(content, ()), *names)))
        return choose_newest(found.values()) | {"references": references}

    def _take_snapshot(self, context: StepContext, number: int, subjects: Subjects) -> dict[str, Version]:
        """Return the versions of those services that have been started."""

        def save_on_host(host: str) -> dict[str, HostVersion]:
            own = {n: subjects.mounted.get(n, ()) for n, hosts in subjects.hosts.items() if host in hosts}
            if not (shipment := subjects.shipments.get(host)):
                return self.project.call(context, host, save_snapshot, number, own)
            with self.project.open(
                context, host, receive_snapshot, shipment.wanted_files, number, own
            ) as request:
                described: dict[str, HostVersion] = request.send_files(shipment.files)
                return described

        versions: dict[str, Version] = {}
        hosts = [host for host in self.holders if any(host in own for own in subjects.hosts.values())]
        for host, services in context.each(hosts, save_on_host).items():
            for name, parts in services.items():
                first = Version(
                    snapshot=number,
                    settings=parts["settings"],
                    files=parts["files"],
                    sources=subjects.sources.get(name, ""),
                    volumes=subjects.volumes.get(name, ""),
                    image=subjects.image_names.get(name, ""),
                    images={},
                    names=list(subjects.names),
                    hosts=[],
                    has_ended=parts["has_ended"],
                )
                version = versions.setdefault(name, first)
                version["hosts"].append(host)
                for key, content in parts["images"].items():
                    version["images"][key] = sorted({*version["images"].get(key, ()), content} - {""})
        return versions

    def _write_history(self, context: StepContext, history: History, *, prunes: bool) -> None:
        contents = collect_image_contents(list_versions(history))
        following = history | {
            "serial": history["serial"] + 1,
            "written": time.time(),
            "references": {key: names for key, names in history["references"].items() if key in contents},
        }
        context.each(
            self.holders, lambda host: self.project.call(context, host, update_history, following, prunes)
        )


@frozen
class BeginRelease(ReleaseStep):
    """Keep the images that run, and note the ``attempts`` after which services may differ from their release.

    A project that has no history yet gets a first release of what runs: the ``unrecorded`` services, which
    ``deployer`` has started. What plain Compose has started is kept as the ``adopted`` release.
    """

    attempts: Mapping[str, Attempt]
    unrecorded: Subjects | None
    deployer: Author
    adopted: AdoptedRelease | None = field(default=None, repr=False)

    def __str__(self) -> str:
        return f"keep the present release of {self.project.name}"

    def run(self, context: StepContext) -> None:
        history = self._read_history(context)
        if self.unrecorded:
            running = self._take_snapshot(context, _choose_snapshot_number(history), self.unrecorded)
            history = add_release(history, running, self.deployer)
        if self.adopted:
            versions = self.adopted.save_snapshot(context, _choose_snapshot_number(history))
            history = add_adopted_versions(history, versions, Author(self.adopted.time, PLAIN_COMPOSE))
        for name, attempt in self.attempts.items():
            if not (earlier := history["attempts"].get(name)):
                history["attempts"][name] = attempt
            elif attempt["kind"] != UNDO:
                history["attempts"][name] = attempt | {"former": earlier["former"]}
        history["unfinished"] = sorted({*history["unfinished"], *self.attempts})
        self._write_history(context, history, prunes=False)


@frozen
class EndRelease(ReleaseStep):
    """Record that the ``finished`` services are whole, and forget those that are not ``placed`` any more."""

    finished: Collection[str]
    placed: Sequence[str]

    def __str__(self) -> str:
        return f"record the release of {self.project.name}"

    def _list_staying(self, history: History) -> dict[str, Version]:
        return {name: version for name, version in history["running"].items() if name in self.placed}

    def _close_history(self, context: StepContext, history: History) -> None:
        unfinished = sorted({*history["unfinished"]}.intersection(self.placed).difference(self.finished))
        attempts = {name: attempt for name, attempt in history["attempts"].items() if name in unfinished}
        self._write_history(context, history | {"unfinished": unfinished, "attempts": attempts}, prunes=True)


@frozen
class AddRelease(EndRelease):
    """Make a release of what the ``subjects`` run now, from the ``inputs`` in ``folder``. A ``limit`` of 0
    keeps the former."""

    subjects: Subjects = field(repr=False)
    author: Author
    folder: str
    inputs: ProjectInputs
    limit: int

    def run(self, context: StepContext) -> None:
        history = self._read_history(context)
        history["limit"] = self.limit or history["limit"]
        versions = self._take_snapshot(context, _choose_snapshot_number(history), self.subjects)
        origin = trace_origin(self.folder, self.inputs)
        author, running = (
            self.author._replace(commit=origin["commit"]),
            self._list_staying(history) | versions,
        )
        self._close_history(context, add_release(history, running, author, origin))


@frozen
class RecordReturn(EndRelease):
    """Record that the services have the ``target``'s versions. The ``moved`` ones get new snapshots on their
    present hosts, and the ``refetched`` ones may have other images."""

    target: Target = field(repr=False)
    moved: Sequence[Subjects] = field(repr=False)
    refetched: Collection[str]

    def run(self, context: StepContext) -> None:
        history = self._read_history(context)
        running, number = self._list_staying(history), _choose_snapshot_number(history)
        for name, version in self.target.versions.items():
            # A service whose hosts are away gets its version when they are back.
            is_awaited = name in running and describe_change(running[name], version)
            running |= {name: version} if name in self.finished or is_awaited else {}
        for index, subjects in enumerate(self.moved):
            found = self._take_snapshot(context, number + index, subjects)
            for name, hosts in subjects.hosts.items():
                running[name] = running[name] | {"snapshot": number + index, "hosts": list(hosts)}
                if name in found and name in self.refetched:
                    running[name]["images"] = found[name]["images"]
        self._close_history(context, record_return(history, self.target, running))
