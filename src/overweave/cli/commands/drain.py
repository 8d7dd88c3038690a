"""The task that empties a host."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from rich.console import Group
from rich.text import Text

from overweave.cli.execution.data_options import DATA_HELP
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.fleet import find_host
from overweave.cli.execution.inventory_file import find_inventory_file
from overweave.cli.execution.options import CHANGING, Options, exit_unless
from overweave.cli.execution.projects import UPDATE_HELP
from overweave.cli.execution.runner import start_run
from overweave.cli.report import data, plan_text
from overweave.cli.report.check import check_data, check_text
from overweave.cli.report.projects import placements_to_json, summarize_placements
from overweave.cli.report.serialise import build_json_report
from overweave.cli.shell.habits import ALL_SERVICES
from overweave.core.errors import OverweaveError, Refused, UsageError
from overweave.core.model import Fleet
from overweave.core.wording import join_first_items, split_comma_list
from overweave.inventory.decode import decode_text
from overweave.inventory.yaml_text import find_key_line
from overweave.overlay.changes import apply_plan
from overweave.overlay.check.run import check_projects
from overweave.overlay.gather import gather_facts
from overweave.projects.change.options import DRAIN_SECONDS, UpOptions
from overweave.projects.change.up import UpPlan
from overweave.projects.check.placements import check_placements
from overweave.projects.data.choices import Choices
from overweave.projects.data.rules import Answer
from overweave.projects.hosts import drain as draining
from overweave.projects.planning.placement import Wishes
from overweave.projects.survey.facts import survey_fleet
from overweave.remote.steps import Plan, make_plan


@cluster_task(
    section=Section.CHANGE,
    iterable=["move_data", "use_data", "start_empty"],
    help={key: DATA_HELP[key] for key in ("move-data", "use-data", "start-empty")}
    | UPDATE_HELP
    | {
        "host": "the host to empty",
        "to": "the host that takes the services (default: the one that has the fewest)",
        "undo": "bring the services back, and let `up` use the host again",
        "leave-data": "let the services go on without the data that is not moved",
    },
)
def drain(
    c: FleetContext,
    host: str,
    options: Options = CHANGING,
    to: str = "",
    undo: bool = False,
    move_data: list[str] | None = None,
    use_data: list[str] | None = None,
    start_empty: list[str] | None = None,
    leave_data: bool = False,
    timeout: float = 600.0,
    drain: float = DRAIN_SECONDS,
) -> None:
    """
    Move the services of all projects off a host.

    A service starts elsewhere before it stops here; one with data moves only with --move-data. It needs no
    project files. Until --undo, `up` places nothing on the host.

    Example: overweave drain web2 --move-data
    """
    with start_run(c, options) as run:
        session, facts = run.session, run.gather(gather_facts)
        name = _find_name(session.fleet, host)
        projects, errors = survey_fleet(session)
        for error in errors.values():
            raise error
        projects = {key: states for key, states in projects.items() if key in facts.placements}
        mark, others = (
            facts.hosts[name].projects.drain,
            [other for other in session.fleet.names if other != name],
        )
        if undo:
            wishes, new_mark = draining.choose_former_places(projects, mark) if mark else {}, None
        else:
            targets = [_find_name(session.fleet, to)] if to else others
            targets = [
                other for other in targets if other in others and not facts.hosts[other].projects.drain
            ]
            if to and not targets:
                raise UsageError(f"--to: {to} is drained", hint="take another host")
            wishes, new_mark = draining.choose_places(projects, name, targets, mark)
        said = {Answer.MOVE: move_data, Answer.USE: use_data, Answer.EMPTY: start_empty}
        chosen = UpOptions(
            {key: _make_choices(key, places, said, leaves=leave_data) for key, places in wishes.items()},
            seconds=timeout,
            time=time.time(),
            drain=max(0, drain),
            undrained=name if undo else "",
        )
        if first := draining.plan_first_releases(projects, wishes):
            if options.dry_run:
                raise Refused(
                    "a project has no release yet, which a dry run can't record", hint="leave --dry-run out"
                )
            apply_plan(session, first)
        moves = list(draining.iter_move_plans(session, wishes, chosen))
        marking = draining.plan_mark(name, new_mark) if new_mark != mark else Plan()
        stages = [stage for planned in moves for stage in planned.plan.stages]
        plan = make_plan(*stages, *marking.stages) if undo else make_plan(*marking.stages, *stages)
        placed = [project for planned in moves for project in planned.projects]
        if options.dry_run or not plan:
            run.show(
                Group(run.render_plan(plan), summarize_placements(placed)),
                data.plan(plan, placements=placements_to_json(placed)),
            )
            return
        preview = Group(
            plan_text.render_applied_plan(plan, session.fleet.names), summarize_placements(placed)
        )
        run.ask(preview, f"This moves services {'back to' if undo else 'off'} {name}." if stages else "")
        try:
            for part in _iter_parts(marking, draining.iter_move_plans(session, wishes, chosen), is_last=undo):
                apply_plan(session, part)
        except OverweaveError as e:
            e.also.append("some services may be stopped: the same command goes on from what it finds")
            raise
        run.gather(gather_facts)
        verdict = (
            check_projects(session, [*wishes], partial(check_placements, session, [*wishes]))
            if wishes
            else None
        )
        lines = (
            [f"{name} is in use again"]
            if undo
            else _describe_drain(c, options, session.fleet, name, wishes, moves_data=bool(move_data))
        )
        run.show(
            Group(*([check_text.render_verdict(verdict)] if verdict else ()), *map(Text, lines)),
            build_json_report(
                "drain",
                placements=placements_to_json(placed),
                check=verdict and check_data.verdict_to_json(verdict),
                **data.applied_plan_to_json(plan, None, run.progress.seconds),
            ),
        )
    exit_unless(not verdict or verdict.healthy)


def _iter_parts(marking: Plan, moves: Iterator[UpPlan], *, is_last: bool) -> Iterator[Plan]:
    """Yield the plans to apply. The mark remembers the former places for as long as some service is away."""
    yield from () if is_last else [marking]
    yield from (planned.plan for planned in moves)
    yield from [marking] if is_last else ()


def _find_name(fleet: Fleet, word: str) -> str:
    if not (found := find_host(fleet, word)):
        raise UsageError(f"{word!r} is no host", hint=f"take one of {join_first_items(fleet.names, 30)}")
    return found.name


def _make_choices(
    project: str, places: Wishes, said: Mapping[Answer, Sequence[str] | None], *, leaves: bool
) -> Choices:
    """Return what the options say about a project's services. A name without a project counts in each."""
    words = {
        answer: {word.removeprefix(f"{project}/") for word in split_comma_list(*found or ())}
        for answer, found in said.items()
    }
    if ALL_SERVICES in words[Answer.MOVE]:
        words[Answer.MOVE] = places.keys() - words[Answer.USE] - words[Answer.EMPTY]
    return Choices(words | {Answer.LEAVE: {*places} if leaves else set()}, prefix=f"{project}/")


def _describe_drain(
    c: FleetContext,
    options: Options,
    fleet: Fleet,
    host: str,
    wishes: Mapping[str, Wishes],
    *,
    moves_data: bool,
) -> list[str]:
    """Say which lines of the inventory still name the host, and how the services come back."""
    file = find_inventory_file(c.host_names, options.inventory, may_be_lab=not c.own_ssh_config)
    text = decode_text(file.read_bytes()) if file and file.is_file() else ""
    lines = [
        f"out of date until then: `place:` of {service} in {file}, line "
        f"{find_key_line(text, f'compose.{index}.place.{service}')}"
        for index, source in enumerate(fleet.compose if text else ())
        for service, hosts in source.place
        if host in hosts
    ]
    command = shlex.join(("overweave", "drain", host, "--undo", *["--move-data"] * moves_data))
    return [f"{host} is drained; `{command}` {'brings its services back' if wishes else 'ends that'}", *lines]
