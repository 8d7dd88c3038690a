"""Says whose callers will wait while a run stops services, and for how long they were held."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from rich.console import RenderableType
from rich.text import Text

from overweave.agent.model.holds import HOLD_SECONDS
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items

from .serialise import JsonObject
from .terminal import HANGING_INDENT, HangingLine, limit_width

if TYPE_CHECKING:
    from overweave.projects.addresses.holds import EndedHold
    from overweave.projects.planning.holds import HoldOutlook

MAX_NAMES, MAX_LINE_LENGTH = 8, 1000


def _render_line(line: str, style: str = "") -> RenderableType:
    return limit_width(HangingLine(Text(to_safe_line(line, MAX_LINE_LENGTH), style=style), HANGING_INDENT))


def render_outlook(outlook: HoldOutlook) -> Iterator[RenderableType]:
    """Yield a line for the services whose callers wait, and one for the calls that don't."""
    if outlook.services:
        yield _render_line(
            f"callers wait for {join_first_items(outlook.services, MAX_NAMES)}, up to {HOLD_SECONDS} s; open "
            "connections are cut, and UDP does not wait"
        )
    parts = []
    for (calls, why), names in group_by_key(((g.calls, g.why), g.service) for g in outlook.gaps).items():
        reason = re.sub("^it ", "each ", why) if names[1:] and not calls else why
        parts.append(" ".join(filter(None, ("to", join_first_items(names, MAX_NAMES), calls, f"({reason})"))))
    if parts:
        yield _render_line(f"calls that don't wait: {join_first_items(parts, MAX_NAMES)}")


def outlook_to_json(outlook: HoldOutlook) -> JsonObject:
    return {"services": outlook.services, "gaps": [gap._asdict() for gap in outlook.gaps]}


def render_ended_holds(projects: Mapping[str, Sequence[EndedHold]]) -> Iterator[RenderableType]:
    """Yield a line for each project, with the longest hold of each service, and a warning for those
    that did not answer in time."""
    for project, holds in projects.items():
        by_service = group_by_key((hold.service, hold.seconds) for hold in holds)
        longest = sorted(by_service, key=lambda name: -max(by_service[name]))
        parts = [f"of {name} for {max(by_service[name]):.1f} s" for name in longest]
        yield _render_line(f"{project}: held the callers {join_first_items(parts, MAX_NAMES)}")
        unserved = {hold.service: hold.seconds for hold in holds if not hold.is_served}
        endings = (
            ("ran out" if own > HOLD_SECONDS - 1 else "was lifted", name) for name, own in unserved.items()
        )
        for ending, names in group_by_key(endings).items():
            subject = f"{'each of ' if names[1:] else ''}{join_first_items(names, MAX_NAMES)}"
            yield _render_line(f"warning: the hold of {subject} {ending} before it answered", "yellow")


def ended_holds_to_json(projects: Mapping[str, Sequence[EndedHold]]) -> list[JsonObject]:
    return [
        {
            "project": project,
            "service": hold.service,
            "host": hold.host,
            "seconds": round(hold.seconds, 1),
            "answered": hold.is_served,
        }
        for project, holds in projects.items()
        for hold in holds
    ]
