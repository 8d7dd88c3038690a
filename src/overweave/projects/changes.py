"""Says what a run means for mounted files and variables, and who has deployed before. Pure."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.placement import Deployment
from overweave.agent.model.shipping import CONTROL, KEEP, LEFT_OVER, REPLACE, SET_ASIDE, list_scopes
from overweave.core.grouping import group_by_key
from overweave.core.wording import format_count

from .data.copies import describe_path
from .facts import States
from .model import Bundle
from .shipment import Shipment

FILE_NOTES = {
    KEEP: "{host} keeps what was written there: yours differ in {files} of {mount}. "
    "`--replace-files {path}` takes yours",
    LEFT_OVER: "{host} keeps {files} of {mount} that you no longer have. `--delete-files {path}` "
    "removes such files",
    REPLACE: "{host} gets yours in place of {files} of {mount} that `up` may not have written, and "
    "keeps a copy",
    SET_ASIDE: "{host} loses {files} of {mount}, and keeps a copy",
}
FILE_STATES = {KEEP: "differs", LEFT_OVER: "left over", REPLACE: "replaced", SET_ASIDE: "set aside"}


class HostFiles(NamedTuple):
    """The files of one mount that a host treats alike. All paths are relative to the project."""

    host: str
    mount: str
    action: str
    paths: list[str]

    def describe(self) -> str:
        return FILE_NOTES[self.action].format(
            host=self.host,
            files=format_count(len(self.paths), "file"),
            mount=describe_path(self.mount),
            path=quote(self.mount if self.paths[1:] else self.paths[0]),
        )


def list_host_files(host: str, shipment: Shipment, actions: Mapping[str, str]) -> Iterator[HostFiles]:
    """Yield the mounted files that are not simply brought up to date."""
    found = group_by_key(
        ((list_scopes(path, shipment.sources)[-1], action), path)
        for path, action in actions.items()
        if action in FILE_NOTES and shipment.scopes.get(path) != CONTROL
    )
    for (top, action), paths in found.items():
        mount = shipment.sources[top]
        yield HostFiles(
            host, mount, action, [(mount + path[len(top) :]).removeprefix("./") for path in paths]
        )


def find_changed_variables(bundle: Bundle, states: States) -> list[str]:
    """Return the names of the variables with which some service was started, and that now differ."""
    names = set()
    for state in states.values():
        for name, last in state.record["started"].items():
            if name in bundle.services and "variables" in last:
                names |= {key for key, _ in last["variables"].items() ^ bundle.digest_variables(name).items()}
    return sorted(names)


def find_last_deployment(states: States) -> Deployment | None:
    last = max((state.record["deployed"] for state in states.values()), key=lambda found: found["time"])
    return last if last["time"] else None


def describe_other_deployer(project: str, last: Deployment | None, now: Deployment) -> Iterator[str]:
    if last and (last["who"], last["folder"]) != (now["who"], now["folder"]):
        when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(last["time"]))
        yield f"{project} was last deployed on {when} by {last['who']} from {last['folder']}"
