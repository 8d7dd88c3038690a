"""Finds what the loss of hosts has done to services and sets, or would do to crowded members. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from shlex import quote

from overweave.agent.model.compose_insides import name_first_replica
from overweave.agent.model.homeless import advise_on_homeless, judge_homeless
from overweave.agent.model.host_health import TOGETHER
from overweave.agent.model.placement import Placement, keeps_data
from overweave.agent.model.redundancy import (
    describe_crowding,
    find_crowded_hosts,
    judge_redundancy,
    list_group_hosts,
    list_redundant_groups,
)
from overweave.core.findings import Finding, error, warning
from overweave.core.printable import to_safe_line
from overweave.projects.survey.facts import States, find_placement


def list_unheard_hosts(states: States) -> set[str]:
    """Return the hosts of a project's services that are not among those of the ``states``."""
    placement = find_placement(states)
    placed = () if placement["is_down"] else placement["services"].values()
    return {host for hosts in placed for host in hosts} - states.keys()


def find_homeless_services(project: str, states: States, absences: Mapping[str, str]) -> Iterator[Finding]:
    """Yield an error for each service that runs nowhere. ``absences`` says how each absent host is absent."""
    placement = find_placement(states)
    present = [host for host in states if host not in absences]
    usable = [host for host in present if not states[host].is_drained]
    for ailment in judge_homeless(project, placement, absences):
        fix = advise_on_homeless(project, placement, ailment.service, absences, usable)
        finding = error(ailment.check, to_safe_line(ailment.line, 600), fix=to_safe_line(fix, 2000))
        yield _attribute_to_services(finding, project, [ailment.service])


def warn_of_lost_redundancy(
    project: str, states: States, lost_hosts: Collection[str], cut_off: Collection[str] = ()
) -> Iterator[Finding]:
    """Yield a warning for each set or service that lacks a member or a replica. One is left out if it has a
    host that was not asked, and is not among the ``lost_hosts``. The ``cut_off`` hosts answer only us."""
    placement = find_placement(states)
    serving = {host: state.health.serving for host, state in states.items()}
    for services in list_redundant_groups(placement):
        absent = [h for h in list_group_hosts(placement, services) if h not in states or h in cut_off]
        is_known = {*absent} <= {*lost_hosts, *cut_off}
        if is_known and (found := judge_redundancy(project, placement, services, serving, cut_off)):
            way = (
                f"bring {', '.join(absent)} back" if absent else "wait for those that start, mend the others"
            )
            fix = f"{way}; `overweave ps -p {quote(project)}` shows each container"
            finding = warning(found.check, to_safe_line(found.line, 600), fix=to_safe_line(fix, 500))
            yield _attribute_to_services(finding, project, services)


def warn_of_crowded_hosts(project: str, states: States) -> Iterator[Finding]:
    """Yield a warning for each host with several members of a set, while another host has none."""
    placement = find_placement(states)
    for services in list_redundant_groups(placement):
        spare = [host for host in states if host not in list_group_hosts(placement, services)]
        drained = [host for host in spare if states[host].is_drained]
        usable = iter(host for host in spare if host not in drained)
        for host, names in find_crowded_hosts(services, placement["services"], states).items():
            if moves := dict(zip(names[1:], usable, strict=False)):
                fix = _advise_on_moves(project, placement, host, moves)
            elif drained:
                fix = f"`overweave drain {quote(drained[0])} --undo` frees a host for one of them"
            else:
                continue
            finding = warning(
                TOGETHER,
                to_safe_line(describe_crowding(project, host, names), 600),
                matters="the loss of that host takes them at once",
                fix=to_safe_line(fix, 1000),
                host=host,
            )
            yield _attribute_to_services(finding, project, names)


def _advise_on_moves(project: str, placement: Placement, source: str, targets: Mapping[str, str]) -> str:
    """Return the command that takes each service from the ``source`` to its target, with those that share its
    data."""
    options = []
    for service, target in targets.items():
        for name in _list_sharing_services(placement, service):
            hosts = [target if host == source else host for host in placement["services"][name]]
            options.append(f"--place {quote(name + '=' + ','.join(hosts))}")
    has_data = any(keeps_data(placement, name) for name in targets)
    command = " ".join((f"overweave up -p {quote(project)}", *options, *["--move-data"] * has_data))
    return f"`{command}` parts them; if they are no cluster, say so under `members:` in the inventory"


def _list_sharing_services(placement: Placement, service: str) -> list[str]:
    """Return a service, and those on the same hosts that mount some of its data."""
    hosts, views = placement["services"], placement["views"]
    own = {key for key, _ in views.get(service, {}).values()} & placement["data"].keys()
    sharing = (name for name, mounts in views.items() if any(key in own for key, _ in mounts.values()))
    return [*dict.fromkeys((service, *(name for name in sharing if hosts.get(name) == hosts[service])))]


def _attribute_to_services(finding: Finding, project: str, services: Sequence[str]) -> Finding:
    """Return a finding that `check: accept:` covers by the name of any of these services."""
    return replace(finding, containers=tuple(name_first_replica(project, name) for name in services))
