"""Says what a run means for the files that containers have written outside their mounts. Pure.

The hosts look again before they remove a container, and go by what they find then.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from shlex import quote

from overweave.agent.model.releases import FAIL_OVER, UNDO
from overweave.core.errors import Refused
from overweave.projects.reading.kept_data import LAYER, find_kept_data, list_own
from overweave.projects.reading.updates import START_FIRST, STOP_FIRST

from .decisions import Decisions
from .model import ProjectPlan
from .strategy import Strategy, list_data_obstacles

Written = Mapping[tuple[str, str], str]
"""By service and host, one of the files that its containers have written."""


def list_vacated(decided: Decisions) -> Iterator[tuple[str, str]]:
    """Yield each service and host that loses containers by the placement, or by a change of its data."""
    for host, state in decided.states.items():
        for name in {container.service for container in state.containers} & decided.hosts.keys():
            is_divided = name in decided.bundle.divided
            has_surplus = is_divided and state.list_containers(name)[decided.bundle.services[name].replicas :]
            if host not in decided.hosts[name] or (host, name) in decided.removed or has_surplus:
                yield name, host


def refuse_moves_without_files(decided: Decisions, written: Written) -> Iterator[Refused]:
    """Yield a refusal for each service that the user places on a host where it would start without its
    files. A drain only lends a service to another host, and its end returns the files."""
    intent, choices = decided.intent, decided.intent.choices
    if intent.cause.kind in (FAIL_OVER, UNDO):
        return
    ties = {name: group.services for group in decided.bundle.summary.groups for name in group.services}
    left = {name: (host, path) for (name, host), path in written.items() if host not in decided.hosts[name]}
    for name, (host, path) in sorted(left.items()):
        tied, word = ties.get(name, [name]), quote(choices.qualify(name))
        present = [at for at, state in decided.states.items() if state.list_containers(name)]
        arriving = [at for at in decided.hosts[name] if at not in present]
        is_chosen = not intent.target or any(other in intent.typed for other in tied)
        if not (arriving and is_chosen) or choices.gives_up_host(name):
            continue
        is_moving = name in decided.data.moving
        options = f"--move-data {word} " * is_moving + f"--start-empty {word}"
        places = " ".join(f"--place {choices.qualify(other)}={','.join(present)}" for other in tied)
        yield Refused(
            f"{name} has written files such as {path} into its container on {host}, and would start on "
            f"{', '.join(arriving)} without them",
            hint=f"`{places}` keeps it with its files\n"
            f"  -> to take them along, copy them into a volume: `overweave cp` fetches and returns files\n"
            f"  -> `{options}` starts it without them{', and with its other data' * is_moving}. They stay on "
            f"{host}, where `overweave data` lists them",
        )


def add_written_files(project: ProjectPlan, decided: Decisions, written: Written) -> ProjectPlan:
    """Return a plan that says what becomes of the files of its endangered containers."""
    vacated, strategies, notes = {*list_vacated(decided)}, dict(project.strategies), [*project.notes]
    files = {name: path for (name, _), path in sorted(written.items())}
    kept = find_kept_data(decided.states, decided.bundle, written=files)
    for (name, host), path in sorted(written.items()):
        strategy = strategies.get(name, Strategy(STOP_FIRST))
        order = project.bundle.services[name].update.order
        must_overlap = strategy.starts_first and order == START_FIRST
        if (name, host) in vacated or must_overlap:
            notes.append(
                f"{name} has written files such as {path} into its container on {host}, and its next one "
                "starts without them. They stay there, and `overweave data` lists them"
            )
        elif name in strategies and not order:
            layers = [data for data in list_own(kept, name) if data.kind == LAYER]
            strategies[name] = strategy.add_obstacles(list_data_obstacles(layers))
    return replace(project, strategies=strategies, notes=notes)
