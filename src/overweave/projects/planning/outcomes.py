"""Says what a run means for services, mounted files and variables, and who has deployed before. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import ADOPTED_SETTINGS, Deployment
from overweave.agent.model.releases import TAG_REPOSITORY
from overweave.agent.model.shapes import shorten_image_name
from overweave.agent.model.shipping import (
    CONTROL,
    HOLD,
    KEEP,
    LEFT_OVER,
    REPLACE,
    SET_ASIDE,
    SURPLUS,
    WRITE,
    list_scopes,
)
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count, format_time, join_first_items
from overweave.projects.reading.model import JOB_CONDITION, Bundle
from overweave.projects.releases.history import find_history
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.survey.facts import States

from .decisions import Decisions
from .mending import UNCONFIRMED
from .starts import ADOPTED, Starts

FILE_NOTES = {
    KEEP: "{host} keeps what was written there: yours differ in {files} of {mount}. "
    "`--replace-files {path}` takes yours",
    HOLD: "{host} keeps what was written there, and so lacks your edit of {files} of {mount}. "
    "`--replace-files {path}` takes yours",
    LEFT_OVER: "{names} is not among the files of this run, and stays on {host}. `--delete-files {path}` "
    "removes such files",
    SURPLUS: "{host} keeps {names}, which that release lacks, because it was changed there. "
    "`--delete-files {path}` sets such files aside",
    REPLACE: "{host} gets yours in place of {files} of {mount} that `up` may not have written, and "
    "keeps a copy",
    SET_ASIDE: "{host} loses {names}, and keeps a copy",
}
FILE_STATES = {
    KEEP: "differs",
    HOLD: "differs",
    LEFT_OVER: "left over",
    SURPLUS: "left over",
    REPLACE: "replaced",
    SET_ASIDE: "set aside",
}


UNCHANGED = "unchanged"
OUTCOMES = ("built", "started", "adopted", "updated", "restarted", "run", "removed", UNCHANGED)
RESTART_REASONS = ("is to be recreated", "restarts with a dependency", "is not ready")
Outcomes = Mapping[str, Sequence[str]]
"""The names of a project's services, by what a run does to them. A built one is there twice, and so is an
adopted one that has got new containers."""


def list_outcomes(
    bundle: Bundle, states: States, starts: Starts, built: Iterable[str], removed: Iterable[str]
) -> Outcomes:
    reasons = group_by_key((name, reason) for (name, _), reason in starts.items() if reason != UNCONFIRMED)

    def choose_outcome(name: str) -> str:
        if name not in reasons:
            return UNCHANGED
        if name in bundle.find_awaited(JOB_CONDITION):
            return "run"
        if not any(state.runs(name) for state in states.values()):
            return "started"
        if ADOPTED in reasons[name]:
            return "adopted"
        return "restarted" if {*reasons[name]} <= {*RESTART_REASONS} else "updated"

    found = group_by_key((choose_outcome(name), name) for name in bundle.services)
    found |= {"built": sorted({*built}), "removed": sorted({*removed} - {*bundle.services})}
    return {outcome: found[outcome] for outcome in OUTCOMES if found.get(outcome)}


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
            names=to_safe_line(join_first_items([*map(describe_path, self.paths)], 3), 500),
            mount=describe_path(self.mount),
            path=quote(self.mount if self.paths[1:] else self.paths[0]),
        )


def describe_host_files(found: Iterable[HostFiles]) -> Iterator[str]:
    """Yield the notes. The files that stay on several hosts are named once."""
    alike = group_by_key(
        ((f.mount, f.action, tuple(f.paths), "" if f.action == LEFT_OVER else f.host), f) for f in found
    )
    for group in alike.values():
        yield group[0]._replace(host=", ".join(files.host for files in group)).describe()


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


def find_changed_variables(bundle: Bundle, states: States, is_left: Callable[[str, str], bool]) -> list[str]:
    """Return the names of the variables with which some service was started, and that now differ. A service
    that ``is_left`` alone on a host does not count."""
    names = set()
    for host, state in states.items():
        for name, last in state.record["started"].items():
            if name in bundle.services and "variables" in last and not is_left(name, host):
                # The release before an adoption has the same values in other words.
                if any(
                    s.startswith(ADOPTED_SETTINGS) for s in (last["settings"], bundle.services[name].settings)
                ):
                    continue
                now = bundle.digest_variables(name)
                differing = {key for key, _ in last["variables"].items() ^ now.items()}
                # Earlier versions have also recorded the variables of other services' commands and labels.
                others = bundle.variables.get_values((differing - now.keys()) & bundle.variables.mentioned)
                names |= differing - {
                    key
                    for key, value in others.items()
                    if last["variables"][key] == bundle.digest_variable(name, key, value)
                }
    # A kept release has these in its variables, and the user's files seldom do.
    return sorted(names - {"COMPOSE_PROJECT_NAME", "COMPOSE_FILE", "COMPOSE_PROFILES"})


def find_changed_attachments(
    bundle: Bundle,
    states: States,
    shipments: Mapping[str, Shipment],
    actions: Mapping[str, Mapping[str, str]],
) -> list[str]:
    """Return the files of secrets and configs that change for a service which has been started before."""
    changed = set()
    for host, shipment in shipments.items():
        started = states[host].record["started"].keys() & bundle.services.keys()
        written = [path for path, action in actions[host].items() if action in (WRITE, REPLACE)]
        for source in (source for name in started for source in bundle.services[name].attached):
            if any(is_within(path, shipment.follow_links(shipment.locate(source))) for path in written):
                changed.add(describe_path(source))
    return sorted(changed)


def find_new_images(decided: Decisions, starting: Collection[str]) -> dict[str, tuple[str, str]]:
    """Return the name of the present image and of the next, for the ``starting`` services that get
    another."""
    history, target, found = find_history(decided.states), decided.intent.target, {}
    for name in sorted(starting):
        containers = (c for state in decided.states.values() for c in state.list_containers(name))
        # A container of a rollback may have a tag of ours, and that of an unfinished run is in no release.
        version = None if name in history["unfinished"] else history["running"].get(name)
        old = (version and version.get("image")) or next((c.image for c in containers), "")
        new = (target and target.versions[name].get("image")) or decided.bundle.services[name].image
        is_named = old and not old.startswith(("sha256:", TAG_REPOSITORY))
        if is_named and shorten_image_name(old) != shorten_image_name(new):
            found[name] = old, new
    return found


def find_last_deployment(states: States) -> Deployment | None:
    last = max((state.record["deployed"] for state in states.values()), key=lambda found: found["time"])
    return last if last["time"] else None


def describe_other_deployer(project: str, last: Deployment | None, now: Deployment) -> Iterator[str]:
    if last and (last["who"], last["folder"]) != (now["who"], now["folder"]):
        when = format_time(last["time"])
        yield f"{project} was last deployed on {when} by {last['who']} from {last['folder']}"
