"""Keeps the services of a lost host from serving at its return. Pure.

Such a service is *held*: no change starts it unless the user names it. Its lost hosts count as abandoned, so
they are shut out as in a fail-over, and lose its container when they are let in again.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from shlex import quote

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.placement import Placement
from overweave.core.errors import Refused
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, make_plan


def find_lost_hosts(states: States, named: Collection[str], away: Collection[str]) -> dict[str, list[str]]:
    """Return the hosts of each named service that are ``away``. Raises `Refused` for one that the user has
    not named at all, because it could not be shut out."""
    lost = {}
    for name, hosts in find_placement(states)["services"].items():
        if name in named and (absent := [host for host in hosts if host not in states]):
            if unnamed := [host for host in absent if host not in away]:
                raise Refused(
                    f"service {name} is placed on {unnamed[0]}, which is not among these hosts",
                    hint="name all hosts, also the lost one",
                )
            lost[name] = absent
    return lost


def plan_holding(project: str, states: States, lost: Mapping[str, Collection[str]]) -> Stage:
    """Plan to record that services are held, given the ``lost`` hosts of each."""
    last = find_placement(states)
    abandoned = {name: sorted({*last["abandoned"].get(name, ()), *hosts}) for name, hosts in lost.items()}
    placement = last | {"held": sorted({*last["held"], *lost}), "abandoned": last["abandoned"] | abandoned}
    recorded = {host: state.record["placement"] for host, state in states.items()}
    return _plan_records(project, placement, recorded if lost else {}, f"{', '.join(lost)} must stay down")


def plan_return(facts: FleetFacts, hosts: Collection[str]) -> Plan:
    """Plan to record that hosts are rid of their held services. Their own monitors learn of the hold so."""
    stages = []
    for project, last in facts.placements.items():
        abandoned = dict(last["abandoned"])
        for name in abandoned.keys() & last["held"]:
            cleared = [host for host in hosts if not _has_container(facts, host, project, name)]
            abandoned[name] = [host for host in abandoned[name] if host not in cleared]
        if abandoned != last["abandoned"]:
            placement = last | {"abandoned": {name: found for name, found in abandoned.items() if found}}
            records = {host: own.projects.records.get(project) for host, own in facts.hosts.items()}
            recorded = {host: record["placement"] for host, record in records.items() if record}
            stages.append(_plan_records(project, placement, recorded, "a lost host is back"))
    return make_plan(*stages)


def _has_container(facts: FleetFacts, host: str, project: str, service: str) -> bool:
    labels = (container.labels for container in facts.hosts[host].containers)
    return any((found.get(PROJECT_LABEL), found.get(SERVICE_LABEL)) == (project, service) for found in labels)


def _plan_records(project: str, placement: Placement, recorded: Mapping[str, Placement], why: str) -> Stage:
    """Plan to write a placement to the hosts of the ``recorded`` ones, unless all have it."""
    if all(found == placement for found in recorded.values()):
        return Stage("placement", ())
    placement = placement | {"serial": placement["serial"] + 1, "written": time.time()}
    remote = RemoteProject(project)
    steps = (RecordPlacement(host, why, remote, {"placement": placement, "host": host}) for host in recorded)
    return Stage("placement", tuple(steps))


def hide_held_containers(project: str, states: States, named: Collection[str]) -> States:
    """Return a project without the containers of its held services. Raises `Refused` for a ``named`` one."""
    held = find_placement(states)["held"]
    if refused := [name for name in named if name in held]:
        raise make_held_refusal(project, refused)
    return {
        host: replace(state, containers=tuple(c for c in state.containers if c.service not in held))
        for host, state in states.items()
    }


def make_held_refusal(project: str, services: Collection[str]) -> Refused:
    return Refused(f"{', '.join(services)} is held", hint=advise_on_ending_hold(project, services))


def describe_hold(project: str, service: str) -> str:
    return f"{service} is held, and stays down; {advise_on_ending_hold(project, [service])}"


def advise_on_ending_hold(project: str, services: Iterable[str]) -> str:
    """Return the way back for held services."""
    command = f"overweave up -p {quote(project)} {' '.join(map(quote, services))}"
    return f"once it may serve again, such as a standby of its successor, `{command}` starts it"
