"""Adds to the plan for a project's data what only a restore needs. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.mount_paths import is_host_path
from overweave.agent.model.placement import ARRIVED
from overweave.core.errors import Refused
from overweave.core.wording import format_time
from overweave.projects.survey.facts import States, find_placement

from .choices import Choices
from .memory import make_place
from .plan import DataPlan, Renewal
from .rules import Answer


def clear_target(plan: DataPlan, states: States, service: str, host: str, choices: Choices) -> None:
    """Set aside the valid copies of a service on the host that restores it. The rules do that only for other
    copies. Raises `Refused` for a path of the host that no restore has filled: it may be anybody's."""
    state, renewed = states[host], {renewal.key for renewal in plan.renewals if renewal.host == host}
    for key in plan.list_keys(service):
        data = state.get_data(key)
        if key in renewed or not (plan.storage[key].is_writable and data.has_data) or data.is_shared:
            continue
        if data.obstacle or (is_host_path(key) and "restored_at" not in state.record["details"].get(key, {})):
            if Answer.USE in choices.list_answers([service]):
                continue
            raise Refused(
                f"{describe_data(key)} has data, which only you can move away",
                host=host,
                hint=f"take another host; `--use-data {choices.qualify(service)}` restores on top of it",
            )
        plan.renewals.append(Renewal(host, key, sets_aside=True))
        users = {(host, name) for name in (*plan.storage[key].users, *(user.service for user in data.users))}
        plan.replaced |= users
        plan.restarted |= users


def describe_rivals(project: str, plan: DataPlan, states: States, service: str) -> Iterator[str]:
    """Yield a note on each copy that an unfinished move has left, and that may be newer than the backup."""
    places = find_placement(states)["data"]
    for key in plan.list_keys(service):
        place = places.get(key) or make_place()
        for host, state in states.items():
            data = state.get_data(key)
            if data.unfinished:
                yield (
                    f"{host} keeps the unfinished copy of a move in {data.unfinished}, with writes up to "
                    f"{format_time(data.unfinished_until)}. It is not verified, but may have what the backup "
                    "lacks"
                )
            has_arrived = host in place["next"] and state.record["data"].get(key) == ARRIVED
            was_handed_over = bool(place["next"]) and host in place["hosts"] and not data.users
            if (has_arrived or was_handed_over) and data.has_data and data.current_until:
                until = format_time(data.current_until)
                options = f"-p {project} --skip-unreachable --place {service}={host} --use-data {service}"
                yield (
                    f"{host} keeps a whole copy of {describe_data(key)} from {until}. "
                    f"If the backup is older, `overweave rollback {options}` loses less"
                )
