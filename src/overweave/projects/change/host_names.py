"""Finds the containers with data that a plan replaces for a reason of ours, so that their host names last."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from shlex import quote

from overweave.agent.model.placement import ADOPTED_SETTINGS
from overweave.agent.model.releases import FAIL_OVER, ROLLBACK, UNDO
from overweave.agent.project.containers.host_names import find_named_paths
from overweave.core.errors import Refused, raise_refusals
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.projects.planning.decisions import Decisions
from overweave.projects.planning.host_names import HostNames
from overweave.projects.planning.mending import MEND, needs_mending
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.planning.starts import ADOPTED, OTHER_FILES, OTHER_SETTINGS

from .written_files import ask_for_written_files

Pair = tuple[str, str]
"""A service and a host."""


def keep_host_names(session: Session, project: ProjectPlan, decided: Decisions) -> Decisions:
    """Return decisions by which the containers that a plan replaces pass their host names on; the same ones
    if the plan does that already. Raises `Refused` if data is filed under a name that can't last."""
    names, adoption = HostNames(decided), project.adoption
    starts = [pair for pair in project.reasons if names.has_default(pair[0]) and names.list_present(*pair)]
    renewed = {pair for pair in starts if _is_renewed(project, decided, pair)}
    unnamed = {
        (name, host)
        for name, host in starts
        if not names.find_obstacle(name) and host not in names.names.get(name, ())
    }.difference(decided.intent.renewed)
    # A name would make a restart in place impossible, and one keeps it anyway.
    edited = [pair for pair in unnamed & renewed if _may_restart_in_place(project, decided, pair)]
    due = (unnamed & renewed).difference(ask_for_written_files(session, project.bundle, edited))
    if adoption:
        doubtful = unnamed & adoption.differences.keys() - adoption.recreations.keys()
        due.update(_ask_for_named_paths(session, decided, names, doubtful))
    if due:
        return replace(decided, intent=replace(decided.intent, renewed={*decided.intent.renewed, *due}))
    lost = _ask_for_named_paths(session, decided, names, _list_losses(decided, names, starts, renewed))
    raise_refusals([_refuse_loss(decided, names, pair, *found) for pair, found in sorted(lost.items())])
    return decided


def _is_renewed(project: ProjectPlan, decided: Decisions, pair: Pair) -> bool:
    """Return whether a start replaces a service's containers for a reason of ours."""
    (name, host), reason = pair, project.reasons[pair]
    if reason == ADOPTED:
        return bool(project.adoption and project.adoption.recreations.get(pair))
    if reason == OTHER_SETTINGS:
        last, service = decided.states[host].record["started"].get(name), decided.bundle.services[name]
        return bool(last and last["content"] != service.content) or service.settings.startswith(
            ADOPTED_SETTINGS
        )
    return reason in (OTHER_FILES, MEND) or (host, name) in decided.removed


def _may_restart_in_place(project: ProjectPlan, decided: Decisions, pair: Pair) -> bool:
    name, host = pair
    is_whole = not needs_mending(decided.states[host], name, must_run=True)
    return project.reasons[pair] == OTHER_FILES and pair in project.endangered and is_whole


def _list_losses(
    decided: Decisions, names: HostNames, starts: Collection[Pair], renewed: Collection[Pair]
) -> Iterator[Pair]:
    """Yield the services and hosts with a name that can't last. A way back is never refused, and replicas
    that stay on their host are used to new names."""
    if decided.intent.cause.kind in (FAIL_OVER, ROLLBACK, UNDO):
        return
    for name in decided.hosts:
        if not (names.has_default(name) and names.find_obstacle(name)):
            continue
        if decided.intent.choices.gives_up_host(name):
            continue
        origins = names.find_origins(name).values()
        for host in decided.states:
            pair, present = (name, host), names.list_present(name, host)
            is_dropped = pair in starts and host in names.get_recorded(name)
            if present and (host in origins or is_dropped or (pair in renewed and not present[1:])):
                yield pair


def _ask_for_named_paths(
    session: Session, decided: Decisions, names: HostNames, pairs: Iterable[Pair]
) -> Mapping[Pair, tuple[str, str]]:
    """Return a host name and a path in the data that has it, for those services and hosts that have any."""
    services = group_by_key((host, name) for name, host in pairs)

    def ask_host(host: str) -> dict[str, tuple[str, str]]:
        wanted = {name: names.list_present(name, host) for name in services[host]}
        return decided.bundle.remote.call(session, host, find_named_paths, wanted)

    answers = session.each(services, ask_host).all()
    return {(name, host): found for host in answers for name, found in answers[host].items()}


def _refuse_loss(decided: Decisions, names: HostNames, pair: Pair, host_name: str, path: str) -> Refused:
    name, host = pair
    word = quote(decided.intent.choices.qualify(name))
    options = f"--move-data {word} " * (name in decided.data.moving) + f"--use-data {word}"
    ways = [f"`{options}` goes on under a new name, if it can do without what it has filed under the old one"]
    if decided.bundle.services[name].replicas == 1:
        setting = to_safe_line(f'hostname: "{host_name}"')
        ways.insert(0, f"`{setting}` in its Compose file, and `overweave up`, keep the name")
    return Refused(
        f"{name} would get another host name, and its data on {host} has the present one in "
        f"{to_safe_line(path)}\n  Overweave does not keep the name, because {names.find_obstacle(name)}",
        hint="\n  -> ".join(ways),
    )
