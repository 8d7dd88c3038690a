"""Which hosts' loss projects would not survive, for `check` and the plan of `--spread`. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from rich.console import RenderableType
from rich.text import Text

from overweave.core.printable import to_safe_line

from .serialise import JsonObject
from .terminal import HANGING_INDENT, HangingLine
from .truncation import render_json_only_count, split_at_limit

if TYPE_CHECKING:
    from overweave.projects.check.survival import Survival


def render_survivals(survivals: Sequence[Survival]) -> Iterator[RenderableType]:
    """Yield a line for each project."""
    shown, omitted = split_at_limit(survivals)
    yield from (HangingLine(Text(to_safe_line(found.describe(), 1000)), HANGING_INDENT) for found in shown)
    yield from render_json_only_count(len(omitted))


def survivals_to_json(survivals: Sequence[Survival]) -> list[JsonObject]:
    return [
        {"project": found.project, "fatal_hosts": [host._asdict() for host in found.fatal]}
        for found in survivals
    ]
