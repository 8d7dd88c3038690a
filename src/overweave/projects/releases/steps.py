"""The steps that begin and end a release."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import field

from overweave.agent.model.releases import History, HostVersion, Version
from overweave.agent.project.inspection import read_history
from overweave.agent.project.releases import update_history
from overweave.agent.project.snapshots import save_snapshot
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.projects.steps.base import ProjectStep
from overweave.remote.steps.context import StepContext

from .history import Author, Target, add_release


@frozen
class Subjects:
    """The services of which a snapshot is taken: their ``hosts``, the images that they mount, and the
    ``names`` of all the project's images."""

    hosts: Mapping[str, Sequence[str]]
    mounted: Mapping[str, Sequence[str]]
    names: Sequence[str]


@frozen
class ReleaseStep(ProjectStep):
    """A step that writes the history on the ``holders``. It is listed under one host."""

    holders: Sequence[str]

    def _read_history(self, context: StepContext) -> History:
        found = context.each(self.holders, lambda host: self.project.call(context, host, read_history))
        history: History = max(found.values(), key=lambda history: history["serial"])
        return history

    def _take_snapshot(self, context: StepContext, number: int, subjects: Subjects) -> dict[str, Version]:
        def save_on_host(host: str) -> dict[str, HostVersion]:
            own = {n: subjects.mounted.get(n, ()) for n, hosts in subjects.hosts.items() if host in hosts}
            return self.project.call(context, host, save_snapshot, number=number, services=own)

        versions: dict[str, Version] = {}
        hosts = [host for host in self.holders if any(host in own for own in subjects.hosts.values())]
        for host, services in context.each(hosts, save_on_host).items():
            for name, parts in services.items():
                first = Version(
                    snapshot=number,
                    settings=parts["settings"],
                    files=parts["files"],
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
        following = history | {"serial": history["serial"] + 1}
        context.each(
            self.holders,
            lambda host: self.project.call(context, host, update_history, history=following, prunes=prunes),
        )


@frozen
class BeginRelease(ReleaseStep):
    """Keep the images that run, and note that the ``changing`` services may differ from their release.

    A project that has no history yet gets a first release of what runs: the ``unrecorded`` services, which
    ``deployer`` has started.
    """

    changing: Sequence[str]
    unrecorded: Subjects | None
    deployer: Author

    def __str__(self) -> str:
        return f"keep the present release of {self.project.name}"

    def run(self, context: StepContext) -> None:
        history = self._read_history(context)
        if self.unrecorded:
            running = self._take_snapshot(context, history["serial"] + 1, self.unrecorded)
            history = add_release(history, running, self.deployer)
        history["unfinished"] = sorted({*history["unfinished"], *self.changing})
        self._write_history(context, history, prunes=False)


@frozen
class EndRelease(ReleaseStep):
    """Record what the ``subjects`` run now: a new release from ``folder``, or the ``target`` of a return.
    Services that are not ``placed`` any more are forgotten. A ``limit`` of 0 keeps the former one."""

    subjects: Subjects = field(repr=False)
    placed: Sequence[str]
    target: Target | None = field(repr=False)
    author: Author
    folder: str
    limit: int

    def __str__(self) -> str:
        return f"record the release of {self.project.name}"

    def run(self, context: StepContext) -> None:
        history = self._read_history(context)
        history["limit"], number = self.limit or history["limit"], history["serial"] + 1
        versions = self._take_snapshot(context, number, self.subjects)
        others = {name: version for name, version in history["running"].items() if name in self.placed}
        if self.target:
            returned = {
                name: self.target.versions[name] | {"snapshot": number, "hosts": list(hosts)}
                for name, hosts in self.subjects.hosts.items()
            }
            history |= {"running": others | returned, "current": self.target.number}
        else:
            author = self.author._replace(commit=_describe_commit(self.folder))
            history = add_release(history, others | versions, author)
        finished = {*self.subjects.hosts, *(self.target.removed if self.target else ())}
        history["unfinished"] = sorted({*history["unfinished"]}.intersection(self.placed) - finished)
        self._write_history(context, history, prunes=True)


def _describe_commit(folder: str) -> str:
    """Return the commit of a git checkout, with "-dirty" if it has changes; "" for any other folder."""
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        command = ("git", "-C", folder, "describe", "--always", "--dirty", "--exclude=*", "--abbrev=10")
        return to_safe_line(
            subprocess.run(command, capture_output=True, text=True, timeout=30, check=True).stdout, 40
        )
    return ""
