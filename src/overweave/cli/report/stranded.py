"""Says which services a failed change has left between two hosts, and how to go on or back."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from overweave.agent.model.releases import UP
from overweave.core.grouping import group_by_key

if TYPE_CHECKING:
    from overweave.projects.change.plan import ChangePlan
    from overweave.projects.data.stranded import Stranded


def describe_stranded(planned: ChangePlan, stranded: Sequence[Stranded]) -> Iterator[str]:
    """Yield the lines that say which services are between two hosts, and how to go on or back."""
    by_state = group_by_key(((s.source, s.target, s.has_started, s.is_back), s.service) for s in stranded)
    for (source, target, has_started, is_back), names in by_state.items():
        if is_back:
            yield f"running again on {source}, with all data: {', '.join(names)}"
        elif has_started:
            yield f"started on {target}, and not known to be healthy: {', '.join(names)}"
        else:
            yield f"STOPPED on {source}, and not yet running on {target}: {', '.join(names)}"
    if not stranded:
        return
    if planned.change.one_off:
        # Its command line may have secrets.
        yield "to finish: run the same command again"
        return
    program, change = Path(sys.argv[0]).name.replace("__main__.py", "overweave"), planned.change
    words = [program, *sys.argv[1:]]
    yield f"to finish: `{shlex.join(words)}`"
    if all(found.is_settled for found in stranded):
        return
    back = {
        f"{s.project}/{s.service}" if planned.projects[1:] else s.service: s.source
        for s in stranded
        if s.source != s.target
    }
    if change.mark:
        undo = ["--undo"] if change.mark.drain else []
        yield f"to go back: `{shlex.join(('overweave', 'drain', change.mark.host, *undo, '--move-data'))}`"
    elif back:
        yield f"to go back: `{shlex.join(replace_places(words, back))}`"
    elif change.cause.kind == UP:
        yield "to go back: undo the change in the Compose file, and run the same command"


def replace_places(words: Sequence[str], hosts: Mapping[str, str]) -> list[str]:
    """Return a command line that places these services on these hosts, whatever it said of them before."""
    kept, rest = [], iter(words)
    for word in rest:
        if word.partition("=")[0] != "--place":
            kept.append(word)
            continue
        value = word.partition("=")[2] or next(rest, "")
        target = value.partition("=")[0]
        if not any(
            name == target or name.endswith(f"/{target}") or target.endswith(f"/{name}") for name in hosts
        ):
            kept += ("--place", value)
    return [*kept, *(word for name, host in hosts.items() for word in ("--place", f"{name}={host}"))]
