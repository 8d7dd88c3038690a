"""Plans the removal of the containers that are not meant to be on their hosts. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.members import find_set
from overweave.core.grouping import group_by_key
from overweave.projects.steps.services import ReadStopHooks, RemoveServices, SettleUpdates, list_copied
from overweave.remote.steps import Step

from .decisions import Decisions
from .mending import list_leftovers
from .starts import Starts
from .strategy import choose_move_strategy
from .turns import assign_turns, count_gained_replicas

Handovers = Mapping[tuple[str, str], Sequence[RemoveServices]]
"""By service and host, the removals elsewhere that come right before its start there."""


class Removals(NamedTuple):
    """The ``early`` ones precede all starts, and the ``late`` ones follow them."""

    early: Sequence[RemoveServices]
    handovers: Handovers
    late: Sequence[RemoveServices]

    @property
    def handed_over(self) -> list[RemoveServices]:
        return [step for steps in self.handovers.values() for step in steps]

    @property
    def steps(self) -> list[RemoveServices]:
        return [*self.early, *self.handed_over, *self.late]


def list_unplaced(decided: Decisions) -> Iterator[tuple[str, str]]:
    """Yield each host and service whose containers are not meant to be there, and are not removed for
    their data's sake."""
    for host, state in decided.states.items():
        present = {c.service for c in state.containers if (host, c.service) not in decided.removed}
        for name in sorted(present.difference(decided.local[host], decided.bundle.unselected)):
            yield host, name


def plan_removals(decided: Decisions, starts: Starts) -> Removals:
    """Return the removals of the containers that are not meant to be on their hosts."""
    starting_hosts = {host for _, host in starts}
    early: list[RemoveServices] = []
    late: list[RemoveServices] = []
    services, copied = decided.bundle.services, list_copied(decided.bundle)
    for host, name in list_unplaced(decided):
        if name not in services and name not in decided.dropped:
            continue
        state = decided.states[host]
        left = [key for key in decided.data.list_keys(name) if state.get_data(key).has_data]
        holds_port = host in starting_hosts and any(c.ports for c in state.list_containers(name))
        is_early = name not in services or services[name].has_fixed_address or left or holds_port
        is_early = is_early or _has_moving_member(decided, name)
        hosts = ", ".join(decided.hosts.get(name, ()))
        why = f"it is placed on {hosts}" if hosts else "it is no active service"
        drain = 0 if is_early or name not in state.listening else decided.intent.drain
        (early if is_early else late).append(
            RemoveServices(
                host,
                why,
                decided.bundle.remote,
                [name],
                state.list_running([name]),
                left,
                drain=drain,
                copied=copied,
            )
        )
    handovers: dict[tuple[str, str], list[RemoveServices]] = {}
    for name, steps in group_by_key((step.services[0], step) for step in late if step.running).items():
        handovers |= _plan_handovers(decided, starts, name, steps)
    gone = {(name, step.host) for (name, _), steps in handovers.items() for step in steps}
    return Removals(early, handovers, [step for step in late if (step.services[0], step.host) not in gone])


def _plan_handovers(
    decided: Decisions, starts: Starts, name: str, removals: Sequence[RemoveServices]
) -> dict[tuple[str, str], list[RemoveServices]]:
    """Return those of a service's ``removals`` that make way for new containers, if it stops first. As in an
    update, only so many go at a time as the next host starts."""
    strategy = choose_move_strategy(decided.bundle, decided.states, name)
    if strategy.starts_first or find_set(decided.members, name):
        return {}
    turns = assign_turns(decided, name, [host for host in decided.hosts[name] if (name, host) in starts])
    has_others = sum(state.runs(name) for state in decided.states.values()) > 1
    waiting, surplus = [*removals], 0
    handovers: dict[tuple[str, str], list[RemoveServices]] = {}
    for host in sorted(turns, key=turns.__getitem__):
        surplus += count_gained_replicas(decided, name, host)
        while waiting and surplus > 0:
            step = waiting.pop(0)
            surplus -= len(step.running)
            # With nobody to take the requests, a drain would only lengthen the gap.
            step = replace(step, why=f"{step.why}, and stops first", drain=step.drain if has_others else 0)
            handovers.setdefault((name, host), []).append(step)
    return handovers


def plan_hook_readings(decided: Decisions, removals: Removals) -> Iterator[Step]:
    """Yield the steps that fetch the `pre_stop` of the services that go after their host's Compose files have
    lost them."""
    for step in (*removals.handed_over, *removals.late):
        (name,) = step.services
        if step.running and decided.bundle.services[name].update.has_stop_hooks:
            yield ReadStopHooks(step.host, "it runs before the stop", step.project, name, step.hooks)


def _has_moving_member(decided: Decisions, name: str) -> bool:
    """Return whether a member starts on a new host, where it gets the name and the address that it had."""
    is_arriving = any(not decided.states[host].list_containers(name) for host in decided.hosts.get(name, ()))
    return is_arriving and bool(find_set(decided.members, name))


def settle_updates(decided: Decisions) -> Iterator[Step]:
    """Remove the surplus containers that an interrupted update has left."""
    remote, drain = decided.bundle.remote, decided.intent.drain
    for host, state in decided.states.items():
        if names := sorted({*state.record["journal"], *list_leftovers(state)}):
            yield SettleUpdates(
                host,
                "an update was cut off",
                remote,
                names,
                drain,
                list_copied(decided.bundle),
                decided.intent.seconds,
            )
