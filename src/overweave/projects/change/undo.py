"""Decides what follows a failed change of a project: the way back, as far as it is safe. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.releases import DRAIN, ROLLBACK, UNDO, UNDRAIN, UP, History
from overweave.agent.model.secret_values import SECRET_NAME
from overweave.core.findings import Finding
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.projects.planning.intent import Cause
from overweave.projects.planning.members import is_well
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.kept_data import list_present_keepers
from overweave.projects.releases.advice import advise_on_unfinished
from overweave.projects.releases.history import Target, find_history
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.steps.members import describe_members
from overweave.projects.survey.facts import States, find_placement

from .model import Change, Destination, Instructions, Kept, Networks
from .returns import Comparisons, Returns, add_tied, judge_returns, list_replaced, locate_new_code

BROKEN = "is still broken"
AT_WORK = "it is still at work, and a stop might leave data half changed"


class Trouble(NamedTuple):
    """What is wrong with a ``service`` on a ``host``, as a predicate."""

    service: str
    host: str
    text: str


class Undoing(NamedTuple):
    """The change that leads back, if any, and the lines that say what has then become of the project. The
    ``returning`` services go back although they have data, and ``back`` are all that do."""

    change: Change | None
    lines: Sequence[str] = ()
    returning: Collection[str] = ()
    back: Collection[str] = ()

    def describe_result(self, held: Sequence[Finding], troubles: Sequence[Trouble]) -> list[str]:
        """Return the lines after a way back that has left the ``held`` files as they were, and whose new
        containers have these ``troubles``."""
        assert self.change
        name, destination = self.change.projects[0].name, self.change.destination
        verdicts = [
            f"{name} {BROKEN}: {service} has gone back to release {self.change.release}, and {text} on "
            f"{host}; `overweave logs -p {name} {service}` has its log"
            for service, host, text in troubles
        ]
        if destination and not troubles:
            verdicts = [destination.describe_arrival(has_other_files=bool(held))]
        return [*verdicts, *self.lines, *(f"{found.host}: {found.seen}; {found.fix}" for found in held)]


def for_undo(
    failed: Change,
    project: ProjectPlan,
    states: States,
    arrived: Collection[str],
    comparisons: Comparisons,
    refused: Mapping[str, str],
    busy: Collection[str] = (),
) -> Undoing:
    """Return the way back from a change whose plan for a project has left the hosts in these states. The
    ``arrived`` services have started on the data that has moved, and the ``refused`` ones stay for a reason
    that an earlier try has shown. The ``busy`` ones may be at work, and stay with the data that they
    reach."""
    name, before, history = project.name, project.states, find_history(states)
    has_run = any(state.has_record for state in before.values()) and not find_placement(before)["is_down"]
    has_run = has_run or bool(project.adoption)
    has_begun = history["serial"] != find_history(before)["serial"]
    if not (has_run and has_begun and history["unfinished"]):
        return Undoing(None)
    way_on = _advise(failed, name, history, history["unfinished"])
    if arrived:
        return Undoing(None)  # The lines on the stranded services say more.
    if project.changes_data:
        return Undoing(
            None, [f"{name} {BROKEN}: it stays as it is, because the run has changed its data; {way_on}"]
        )
    if any(
        project.bundle.services[n].update.failure_action == "pause" for n in _list_failing(project, states)
    ):
        return Undoing(
            None, [f"{name} {BROKEN}: it stays as it is, as `failure_action: pause` says; {way_on}"]
        )
    replaced_members = list_replaced(project, states)
    replaced = {service for service, _ in replaced_members}
    # A move changes no version. If a service has written on its new host, the data's rules keep it there.
    is_move = failed.cause.kind in (DRAIN, UNDRAIN)
    returns = Returns() if is_move else judge_returns(project, states, comparisons, replaced)
    working = dict.fromkeys({*busy, *(_list_working(states) & replaced)}, AT_WORK)
    reached = (pair for pair in _pair_with_keepers(project, states, working) if pair[1] in project.started)
    working = {keeper: f"{name} may be at work on its data" for name, keeper in reached} | working
    staying = {} if is_move else add_tied({**refused, **returns.staying, **working}, returns.ties)
    while spared := _find_spared_members(project, states, staying, replaced_members):
        staying |= {service: f"its cluster lacks {lacking}" for service, lacking in spared.items()}
        staying = add_tied(staying, returns.ties)
    change = _make_change(failed, project, states, staying.keys())
    own = {service: why for service, why in sorted(staying.items()) if service in project.bundle.services}
    back = (replaced | _list_started(project, states)) - staying.keys() - {*project.outcomes.get("run", ())}
    back &= history["running"].keys() if change else set()
    lines = [*_describe_versions(failed, project, states, own, back)] if own else []
    if change and not own:
        change = replace(change, destination=Destination(name, f"release {history['current']}"))
    if jobs := sorted(replaced.intersection(project.outcomes.get("run", ()))):
        lines.append(f"{', '.join(jobs)} has run, and no migration is undone")
    if not is_move:
        lines += _describe_migrations(project, states, back)
    if failed.cause.kind == UP:
        lines += _describe_secrets(project, back)
    return Undoing(change, lines, returns.upgraded - staying.keys(), back)


def _describe_versions(
    failed: Change, project: ProjectPlan, states: States, staying: Mapping[str, str], back: Collection[str]
) -> Iterator[str]:
    """Yield what stays, with the command for it, and then what has gone ``back``."""
    name, history, failing = project.name, find_history(states), _list_failing(project, states)
    version = "the older version" if failed.cause.kind == ROLLBACK else "the new version"
    groups = group_by_key((staying[n], n) for n in sorted(staying, key=lambda n: n not in failing))
    reasons = "; ".join(
        f"{', '.join(names)} stays at {version}, because {why}" for why, names in groups.items()
    )
    if not failing.isdisjoint(staying) or not (failing or back):
        verdict = BROKEN
    else:
        # A failed visit names no service.
        verdict = "is only partly undone" if failing else "may still be broken"
    yield f"{name} {verdict}: {reasons}; {_advise(failed, name, history, staying)}"
    if back:
        yield f"{', '.join(sorted(back))} has gone back to release {history['current']}"


def _list_working(states: States) -> set[str]:
    """Return the services with a container that was still at work when its time was up, and runs on."""
    spared = {last.get("at_work") for state in states.values() for last in state.record["started"].values()}
    return {
        c.service for state in states.values() for c in state.containers if c.is_running and c.id in spared
    }


def _pair_with_keepers(project: ProjectPlan, states: States, names: Collection[str]) -> list[tuple[str, str]]:
    """Return some services, each with the others that have data and that it may call."""
    services = project.bundle.services
    keepers = list_present_keepers(states) & services.keys()
    return [
        (name, keeper)
        for name in services.keys() & names
        for keeper in keepers - {name}
        if {*services[name].networks} & {*services[keeper].networks}
        and name not in services[keeper].dependencies
    ]


def _describe_migrations(project: ProjectPlan, states: States, back: Collection[str]) -> Iterator[str]:
    """Yield the warning for the services that go ``back`` after another version of theirs could reach a
    service with data."""
    # The containers of a failed rollout are gone by now.
    changed = {
        name for outcome in ("built", "started", "updated") for name in project.outcomes.get(outcome, ())
    }
    if pairs := _pair_with_keepers(project, states, {*changed, *locate_new_code(states)}.intersection(back)):
        callers, reached = (join_first_items(sorted({*names}), 5) for names in zip(*pairs, strict=True))
        yield f"another version of {callers} has run beside {reached}, and no migration is undone"


def _describe_secrets(project: ProjectPlan, back: Collection[str]) -> Iterator[str]:
    """Yield the warning for the services that have former passwords again, which may no longer be valid."""
    bundle = project.bundle
    used = {variable for name in back for variable in bundle.digest_variables(name)}
    attached = {describe_path(path) for name in back for path in bundle.services[name].attached}
    names = [name for name in project.variables if name in used and SECRET_NAME.search(name)]
    if names := [*names, *(path for path in project.attachments if path in attached)]:
        yield (
            f"{to_safe_line(join_first_items(names, 5), 300)} has its former value again. If that is no "
            "longer valid, run `overweave up` with the new value and the former code"
        )


def _list_started(project: ProjectPlan, states: States) -> set[str]:
    """Return the services whose start the run has recorded, even if their new containers are gone."""
    return {
        name
        for host, state in states.items()
        for name, last in state.record["started"].items()
        if name in project.started and last != project.states[host].record["started"].get(name)
    }


def _list_failing(project: ProjectPlan, states: States) -> set[str]:
    """Return the run's services whose last start on some host has not ended well."""
    starts = (start for state in states.values() for start in state.record["started"].items())
    return {name for name, last in starts if not last["is_ready"]} & project.bundle.services.keys()


def _find_spared_members(
    project: ProjectPlan, states: States, staying: Collection[str], replaced: Collection[tuple[str, str]]
) -> dict[str, str]:
    """Return the services that can't go back, each with the members whose absence forbids that. Nobody is
    asked about an undo, so it stops no healthy member beside one that the run has lost and it won't mend."""
    spared = {}
    for found in (found for found in project.sets if found.takes_turns):
        counted = [member for member in found.needed if member in (*found.well, *found.sick)]
        sick = [(name, host) for name, host in counted if not is_well(states[host], name)]
        lost = [
            (n, host)
            for n, host in sick
            if n in staying or (states[host].runs(n) and (n, host) not in replaced)
        ]
        for name, host in counted:
            if lost and name not in staying and (name, host) not in sick and (name, host) in replaced:
                spared[name] = describe_members(lost)
    return spared


def _advise(failed: Change, project: str, history: History, services: Collection[str]) -> str:
    if failed.cause.kind == UP:
        return f"`overweave rollback -p {project}` returns to release {history['current']}"
    return advise_on_unfinished(project, history, services)


def _make_change(
    failed: Change, project: ProjectPlan, states: States, staying: Collection[str]
) -> Change | None:
    """Return the change to the versions and places of before, except for the ``staying`` services."""
    history, former, own = (
        find_history(states),
        find_placement(project.states),
        project.bundle.services.keys(),
    )
    if project.adoption:
        former = former | {"services": list_former_hosts(project.states)}
    left = {*staying, *({*history["unfinished"]} - own)}
    versions = {name: found for name, found in history["running"].items() if name in former["services"]}
    if not versions.keys() & own - left:
        return None
    added = own - history["running"].keys() - {*former["services"], *left}
    groups = (group.services for group in project.bundle.summary.groups)
    tied = {name for group in groups if left.intersection(group) for name in group}
    kept = Kept(
        project.name,
        states,
        Target(history["current"], versions, added),
        places={name: former["services"][name] for name in versions.keys() & own - left - tied},
        left=left,
        fleet_socket=former["fleet_socket"],
        stopped=[
            n for p in failed.projects if isinstance(p, Kept) and p.name == project.name for n in p.stopped
        ],
    )
    return Change(
        Cause(UNDO),
        [kept],
        Instructions(timeout=failed.instructions.timeout, drain=failed.instructions.drain, watch_for="0"),
        networks=Networks.LEAVE,
        reopened=states.keys(),
        undoes_failure=False,
        moves_tags_back=True,
    )
