"""Renders the plan of a change to projects as an outline, in the order in which things happen."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise, takewhile
from typing import NamedTuple

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.backends.swarm.steps.swarm_network import EndReservation, ReserveAddresses
from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.core.grouping import group_by_key
from overweave.core.model import OWN_IMAGE
from overweave.core.wording import join_first_items
from overweave.projects.data.copying import CatchUp
from overweave.projects.data.steps import CheckRoom, LeaveData, RememberData
from overweave.projects.images.steps import IMAGE_STEPS
from overweave.projects.releases.steps import ReleaseStep
from overweave.projects.steps.addresses import TranslateAddresses
from overweave.projects.steps.base import ProjectStep
from overweave.projects.steps.files import CopyFiles, VerifyProject
from overweave.projects.steps.proxy_settings import CheckProxySettings
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.steps.services import (
    AwaitServices,
    RevisitServices,
    ServiceStep,
    StartServices,
    StopForMove,
)
from overweave.remote.steps import (
    CreateNetwork,
    InstallUnit,
    Plan,
    ProvideImage,
    RecordBefore,
    RunContainer,
    Step,
)
from overweave.remote.steps.base import MeshStep
from overweave.remote.steps.endpoints import DetachContainer, ReattachContainer
from overweave.remote.steps.moved_containers import StartMovedContainers

from .plan_text import describe_size, mask_host, render_plan, render_plan_effects
from .terminal import HangingLine, limit_width, summarize, wants_summaries
from .truncation import MAX_CONTAINERS_LENGTH, format_host_ranges, render_omitted_count

ROUTINE_STEPS = (
    RecordBefore,
    ReserveAddresses,
    EndReservation,
    VerifyProject,
    CheckRoom,
    CatchUp,
    RecordPlacement,
    RememberData,
    ReleaseStep,
    TranslateAddresses,
    AwaitServices,
    RevisitServices,
)
"""The checks, waits and records that follow from the other steps. Only --verbose lists them."""
IMPLIED_STEPS = (
    *IMAGE_STEPS,
    CheckProxySettings,
    CopyFiles,
    DetachContainer,
    LeaveData,
    ReattachContainer,
    StartMovedContainers,
    StartServices,
    StopForMove,
)
"""A summary leaves these out, since its other lines say which services stop, move and start."""
MAX_SUMMARY_ROWS = 8
"""Rows that remove something are shown in any case."""
MAX_STOPPED_LENGTH = 1200
"""Of the list of containers that stop. The rows name all their services."""
MAX_LABEL_WIDTH = 24
NOUNS = ("image", "volume", "container", "network")
"""They get a plural before a list of names."""


class _Row(NamedTuple):
    """Steps of one ``kind``. ``words`` has the alternatives for each word of their texts. A row ``is_own`` if
    its steps add what only Overweave uses."""

    kind: type[Step]
    hosts: frozenset[str]
    words: tuple[tuple[str, ...], ...]
    why: str
    is_disturbing: bool
    is_own: bool = False

    @property
    def text(self) -> str:
        words = (
            f"{own[0]}s" if following[1:] and own[0] in NOUNS else ", ".join(own)
            for own, following in pairwise((*self.words, ()))
        )
        return " ".join(words) + (f", because {self.why}" if self.why else "")


def render_change_plan(plan: Plan, hosts: Sequence[str]) -> RenderableType:
    """Render all that a plan stops, and a row for the steps that are alike. --verbose lists every step."""
    if not plan or VERBOSITY.get() is Verbosity.VERBOSE:
        return render_plan(plan, hosts)
    heading = Text.assemble(
        ("plan, in this order", "bold"),
        (f" ({describe_size(plan)}; --verbose lists each, with its reason)", "dim"),
    )
    effects = (
        HangingLine(line, 6) for line in render_plan_effects(plan, max_stopped_length=MAX_STOPPED_LENGTH)
    )
    return limit_width(Group(heading, *effects, Text(), *_render_rows(list(_list_rows(plan)), hosts)))


def render_applied_change(plan: Plan, hosts: Sequence[str]) -> RenderableType:
    """Render a plan that is about to run. With a summary, the run's log gets every step."""
    if not (plan and wants_summaries()):
        return render_change_plan(plan, hosts)
    return summarize(render_plan(plan, hosts), render_main_steps(plan, hosts))


def render_main_steps(plan: Plan, hosts: Sequence[str]) -> RenderableType:
    """Render a plan's size, all that it stops or removes, and what else it does to hosts and data."""
    rows = [*dict.fromkeys(_list_main_rows(plan))]
    excess = [row for row in rows if not row.kind.destructive][MAX_SUMMARY_ROWS:]
    heading = Text.assemble(
        (f"plan: {describe_size(plan)}", "bold"), (" (--verbose lists each)" if plan.steps[1:] else "", "dim")
    )
    effects = render_plan_effects(plan, brief=True, max_stopped_length=MAX_CONTAINERS_LENGTH)
    return limit_width(
        Group(
            heading,
            *_render_rows([row for row in rows if row not in excess], hosts, indent=2),
            *render_omitted_count(len(excess), "kinds of steps"),
            *(HangingLine(line, 6) for line in effects),
        )
    )


def _list_main_rows(plan: Plan) -> Iterator[_Row]:
    """Yield the rows of a summary. The new networks share one, which stands in the place of the last."""
    rows = [row for row in _list_rows(plan) if not (row.is_own or issubclass(row.kind, IMPLIED_STEPS))]
    creations = [row for row in rows if issubclass(row.kind, CreateNetwork)]
    for row in rows:
        if row not in creations:
            yield row
        elif row is creations[-1]:
            names = [*dict.fromkeys(step.name for step in plan.steps if isinstance(step, CreateNetwork))]
            text = f"create the network{'s' if names[1:] else ''} {join_first_items(names, 4)}"
            hosts = frozenset(host for creation in creations for host in creation.hosts)
            yield row._replace(hosts=hosts, words=((text,),), why="")


def _render_rows(rows: Sequence[_Row], hosts: Sequence[str], indent: int = 0) -> Iterator[RenderableType]:
    labels = [_name_hosts(row, hosts) for row in rows]
    width = max((len(label) for label in labels if len(label) <= MAX_LABEL_WIDTH), default=0)
    for label, row in zip(labels, rows, strict=True):
        line = Text.assemble(
            " " * indent, (label.ljust(width), "bold"), "  ", (row.text, "yellow" * row.is_disturbing)
        )
        yield HangingLine(line, indent + width + 4)


def _name_hosts(row: _Row, hosts: Sequence[str]) -> str:
    if "" in row.hosts or (hosts[1:] and row.hosts == {*hosts}):
        return "all hosts"
    return format_host_ranges(sorted(row.hosts))


def _list_rows(plan: Plan) -> Iterator[_Row]:
    has_several = len({step.project.name for step in plan.steps if isinstance(step, ServiceStep)}) > 1
    copied: set[tuple[str, str, str]] = set()
    own_parts = [step for step in plan.steps if _name_own_part(step)]
    for stage in plan.stages:
        steps = []
        for step in stage.steps:
            if _name_own_part(step):
                if step is own_parts[0]:
                    yield _make_own_parts_row(own_parts)
                continue
            if isinstance(step, CopyFiles):
                # Each wave of services brings up to date what it mounts.
                if (copy := (step.host, step.project.name, step.what)) in copied:
                    continue
                copied.add(copy)
            if not isinstance(step, ROUTINE_STEPS):
                steps.append(step)
        alike = group_by_key(((type(step), _compare(step), _explain(step)), step) for step in steps)
        yield from _join_rows([_make_row(own, names_project=has_several) for own in alike.values()])


def _name_own_part(step: Step) -> str:
    """Return what a step adds that only Overweave uses; "" for any other step. These share one row."""
    if _is_disturbing(step):
        return ""
    if type(step) is InstallUnit and not step.previous:
        return step.unit
    is_anchor = isinstance(step, RunContainer) and step.name.startswith(ANCHOR_PREFIX)
    is_its_image = isinstance(step, ProvideImage) and step.image == OWN_IMAGE
    return "the networks' anchors" if is_anchor or is_its_image else ""


def _make_own_parts_row(steps: Sequence[Step]) -> _Row:
    text = f"set up {', '.join(dict.fromkeys(map(_name_own_part, steps)))}"
    hosts = frozenset(step.host for step in steps)
    return _Row(InstallUnit, hosts, ((text,),), "", is_disturbing=False, is_own=True)


def _is_disturbing(step: Step) -> bool:
    return bool(step.restarts or step.destructive)


def _compare(step: Step) -> tuple[str, str]:
    """Return what is equal for the steps of one row. Those of networks may differ in their hosts' names and
    addresses."""
    if isinstance(step, ProjectStep):
        return step.project.name, str(step)
    return "", str(step) if _is_disturbing(step) else mask_host(str(step), step.host)


def _explain(step: Step) -> str:
    """Return the reason for a step that stops or removes something. Those for starts stand with their
    project."""
    is_explained = _is_disturbing(step) or isinstance(step, ServiceStep)
    return step.why if is_explained and not isinstance(step, StartServices) else ""


def _make_row(steps: Sequence[Step], *, names_project: bool) -> _Row:
    first = steps[0]
    prefix = f"{first.project.name}: " if names_project and isinstance(first, ServiceStep) else ""
    columns = zip(*(f"{prefix}{step}".split() for step in steps), strict=False)
    return _Row(
        type(first),
        frozenset(host for step in steps for host in _list_hosts(step)),
        tuple((_elide_difference(column),) for column in columns),
        _explain(first),
        any(map(_is_disturbing, steps)),
    )


def _list_hosts(step: Step) -> Sequence[str]:
    return step.hosts if isinstance(step, MeshStep) else [step.host]


def _elide_difference(words: Sequence[str]) -> str:
    """Return the word, or the part of a name that several have in common, as in ``anchor-…``."""
    if len({*words}) == 1:
        return words[0]
    columns = zip(*(word.split("-") for word in words), strict=False)
    shared = takewhile(lambda parts: len({*parts}) == 1, columns)
    return "-".join([*(parts[0] for parts in shared), "…"])


def _join_rows(rows: Sequence[_Row]) -> list[_Row]:
    """Join the rows that differ in only one word, as `pull a` and `pull b` do."""
    joined: list[_Row] = []
    for row in rows:
        for index, earlier in enumerate(joined):
            if both := _join_pair(earlier, row):
                joined[index] = both
                break
        else:
            joined.append(row)
    return joined


def _join_pair(earlier: _Row, row: _Row) -> _Row | None:
    if earlier._replace(words=row.words) != row or len(earlier.words) != len(row.words):
        return None
    if "(" in row.text:
        return None  # A size or a subnet belongs to one thing.
    pairs = list(zip(earlier.words, row.words, strict=True))
    # The first word is the verb, or the project.
    if sum(ours != theirs for ours, theirs in pairs) != 1 or earlier.words[0] != row.words[0]:
        return None
    return earlier._replace(words=tuple(ours if ours == theirs else ours + theirs for ours, theirs in pairs))
