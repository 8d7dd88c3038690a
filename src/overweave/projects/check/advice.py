"""Turns what the rule for projects has found into findings, each with its next step. Pure."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from shlex import quote

from overweave.agent.model.engine_needs import advise_on_full_disk, advise_on_read_only_disk
from overweave.agent.model.host_health import (
    COVERED_DATA,
    CRASHING,
    DISK,
    HANGING,
    HELD,
    HIDDEN_DATA,
    LOST_DATA,
    MISLED_VOLUME,
    MISPLACED,
    OLD_COPY,
    READ_ONLY,
    RESTARTED,
    WRITERS,
    Ailment,
)
from overweave.agent.model.releases import History, describe_change, list_lineage
from overweave.agent.model.vitals import Vitals
from overweave.core.findings import Finding, error, warning
from overweave.core.printable import to_safe_line
from overweave.projects.releases.advice import advise_on_catching_up, advise_on_unfinished
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import States, find_placement

from .differences import advise_on_difference

CONSEQUENCES = {
    MISPLACED: "each copy has its own data, and clients reach any of them",
    HELD: "a client that reaches it writes to outdated data",
    WRITERS: "two servers on the same files destroy them",
    LOST_DATA: "what it writes now goes to the wrong place",
    OLD_COPY: "if that is a backup, it lacks all that was written since the move",
}
MAX_LOG_LINES = 8
RELEASE_SECONDS = 3600
"""A container that is so much younger than a release was made by something else, such as a drain."""


def explain_ailment(ailment: Ailment, host: str, states: States, now: float) -> Finding:
    """Return the finding for an ailment on a host."""
    containers = states[host].health.containers
    container = next((found for found in containers if found.name == ailment.container), None)
    finding = (error if ailment.is_error else warning)(
        ailment.check,
        to_safe_line(ailment.line, 600),
        matters=CONSEQUENCES.get(ailment.check, ""),
        fix=to_safe_line(_advise(ailment, host, states, container, now), 1000),
        host=host,
    )
    lines = container.log.splitlines()[-MAX_LOG_LINES:] if container else []
    return replace(
        finding,
        containers=tuple(filter(None, (ailment.alias, ailment.container))),
        log=tuple(to_safe_line(line, 300) for line in lines if line.strip()),
    )


def _advise(ailment: Ailment, host: str, states: States, container: Vitals | None, now: float) -> str:
    project, service = quote(ailment.project), quote(ailment.service)
    if ailment.check in (DISK, READ_ONLY, HANGING):
        return _advise_on_disk(ailment)
    if ailment.check == HELD:
        if host in find_placement(states)["abandoned"].get(ailment.service, ()):
            return f"`overweave add-host {quote(host)}` takes the host back without it"
        return f"`overweave stop -p {project} {service}`"
    if ailment.check == MISPLACED and host not in _list_move_sources(ailment.service, states):
        strays = " ".join(quote(found.name) for found in states[host].list_containers(ailment.service))
        return f"`docker rm -f {strays}` there, which keeps its volumes"
    if ailment.check == OLD_COPY:
        return (
            f"if {quote(ailment.container)} needs the data, run it on that host, too; "
            f"`overweave data -p {project} --prune` deletes the old copy"
        )
    if ailment.check == WRITERS:
        # A server that shuts down in order would write its state over the other's.
        return f"`docker kill {quote(ailment.container)}` there; if it only reads, mount the data with :ro"
    if ailment.check == LOST_DATA:
        return _advise_on_data(ailment, has_container=bool(states[host].list_containers(ailment.service)))
    if advice := _advise_on_change(ailment.project, ailment.service, states):
        return advice
    if container and (found := ailment.difference or container.breakage):
        mending = advise_on_catching_up(ailment.project, find_history(states))
        return advise_on_difference(ailment.project, ailment.service, container.name, found, mending)
    if not container:
        return f"`{advise_on_catching_up(ailment.project, find_history(states))}` starts it"
    return _advise_on_container(ailment, container, states, now)


def _advise_on_disk(ailment: Ailment) -> str:
    if ailment.check == HANGING:
        return "`dmesg` there names a failing disk or file server"
    if ailment.check == READ_ONLY:
        return advise_on_read_only_disk(ailment.path)
    return advise_on_full_disk(ailment.path, lacks_inodes=" more files" in ailment.problem)


def _advise_on_data(ailment: Ailment, *, has_container: bool) -> str:
    project, service = quote(ailment.project), quote(ailment.service)
    command = f"overweave restart -p {project} {service}" if has_container else f"overweave up -p {project}"
    if MISLED_VOLUME in ailment.problem:
        return f"`overweave up -p {project} --move-data {service}` copies its data to where the files say"
    if ailment.problem.endswith(HIDDEN_DATA):
        return f"save what it has written since it started; then `{command}` mounts the present folder"
    if point := ailment.problem.partition(COVERED_DATA)[2].strip():
        return (
            f"save what it has written to that disk, `umount {quote(point)}` there, then `{command}`; if "
            f"you have copied the data to that disk, `overweave up -p {project} --use-data {service}` goes "
            "on without what lies under it"
        )
    return f"mount its disk or restore its data there, then `{command}`"


def _advise_on_container(ailment: Ailment, container: Vitals, states: States, now: float) -> str:
    words, name = f"-p {quote(container.project)} {quote(container.service)}", quote(container.name)
    steps = ["give it a higher mem_limit, or its host more memory"] if container.was_out_of_memory else []
    if ailment.check == CRASHING:
        steps += filter(None, [advise_on_release(container, find_history(states), now)])
    elif ailment.check == RESTARTED or container.service in find_placement(states)["jobs"]:
        pass
    elif container.is_serving:
        steps.append("wait until it has started")
    elif container.state == "paused":
        steps.append(f"`docker unpause {name}` there")
    elif container.state == "running":
        steps.append(f"unless it waits for another service, `docker restart {name}` there")
    elif container.state != "restarting":
        steps.append(f"{'remove that cause, then ' * bool(container.start_error)}`overweave start {words}`")
    return "; ".join((*steps, f"`overweave logs {words}` has its log"))


def advise_on_release(container: Vitals, history: History, now: float) -> str:
    """Return the rollback that ends a container's crash loop, if that began with a release; else ""."""
    service, lineage = container.service, list_lineage(history)
    # Docker's pause after a quick crash doubles from 0.1 s to a minute.
    pauses = 0.1 * 2 ** min(container.restarts, 10) + 60 * max(0, container.restarts - 10)
    if container.age > (container.restarts + 1) * (2 * container.usual_run + 5) + pauses + 30:
        return ""  # It has run well for a while.
    for release, before in pairwise(lineage):
        if describe_change(release["versions"].get(service), history["running"].get(service)):
            return ""
        if not describe_change(before["versions"].get(service), release["versions"].get(service)):
            continue
        is_current = release is lineage[0]
        is_from_release = now - container.age < release["time"] + RELEASE_SECONDS
        if not (is_from_release and (is_current or service in before["versions"])):
            return ""
        command = (
            f"overweave rollback -p {quote(container.project)}{'' if is_current else f' {quote(service)}'}"
        )
        return f"it has crashed ever since release {release['number']}: `{command}` takes that back"
    return ""


def _advise_on_change(project: str, service: str, states: States) -> str:
    """Return the ways on from a service's unfinished change; "" if it has none."""
    history, word = find_history(states), quote(service)
    is_unfinished = service in history["attempts"]
    advice = advise_on_unfinished(project, history, [service], states) if is_unfinished else ""
    if sources := ",".join(_list_move_sources(service, states)):
        # Format 1 has not recorded which task began it.
        by_up = (
            f"`overweave up --move-data {word}` finishes it, and goes back with `--place {word}={sources}`"
        )
        return f"its move is unfinished: {advice or by_up}"
    return advice


def _list_move_sources(service: str, states: States) -> list[str]:
    """Return the hosts with the valid copy of a service's data, if its move is unfinished."""
    for place in find_placement(states)["data"].values():
        is_moving = place["next"] and place["hosts"] and not {*place["next"]} & {*place["hosts"]}
        if is_moving and any(name == service for name, _ in place["mounts"]):
            return place["hosts"]
    return []
