"""Keeps a name that the user has chosen on a shared network to one project, on all hosts. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import NamedTuple

from overweave.agent.model.network_names import Names, is_contested
from overweave.agent.model.releases import ROLLBACK, UP
from overweave.core.declared_networks import PREDEFINED_NETWORKS
from overweave.core.errors import Refused
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.inventory.compose.normalize import index_settings, is_true
from overweave.projects.survey.facts import find_placement

from .decisions import Decisions


class Bearer(NamedTuple):
    """What answers to some names: a container on a ``host``, or without one a service that is to start."""

    names: Names
    host: str = ""

    def __str__(self) -> str:
        names = self.names
        if not self.host:
            return f"service {names.service} of {names.project}"
        owner = f"the project {names.project}" if names.project else "no project"
        return to_safe_line(f"the container {names.container} of {owner} on {self.host}", 300)


class NameClash(NamedTuple):
    """A service would take a ``name`` on a ``network``, to which the ``owner`` answers."""

    network: str
    name: str
    taker: Names
    owner: Bearer

    @property
    def is_forbidden(self) -> bool:
        return is_contested(self.name, self.taker, self.owner.names)


def list_name_refusals(projects: Sequence[Decisions]) -> Iterator[Refused]:
    """Refuse each service that would become the second owner of a chosen name."""
    refused = set()
    for decided in projects:
        for clash in _find_clashes(decided, projects):
            subject = clash.name, frozenset((clash.taker.project, clash.owner.names.project))
            if clash.is_forbidden and subject not in refused:
                refused.add(subject)
                yield Refused(
                    f"{Bearer(clash.taker)} can't get the name {to_safe_line(clash.name)} on the network "
                    f"{clash.network}: {clash.owner} has it, and would lose some of its callers",
                    hint=_advise(clash, is_rollback=decided.intent.cause.kind == ROLLBACK),
                )
    if not refused:
        yield from _refuse_container_names(projects)


def describe_shared_names(decided: Decisions, projects: Sequence[Decisions]) -> Iterator[str]:
    """Yield a warning for each other name that a service begins to share with another project."""
    clashes = group_by_key(((clash.network, clash.name), clash) for clash in _find_clashes(decided, projects))
    for (network, name), (clash, *_) in clashes.items():
        yield (
            f"{clash.taker.service} answers to {to_safe_line(name)} on the network {network}, and so does "
            f"{clash.owner}. Whoever calls that name there reaches either"
        )


def _find_clashes(decided: Decisions, projects: Sequence[Decisions]) -> Iterator[NameClash]:
    """Yield the names of others that a project does not have yet. So one of two owners can still be updated,
    and a move, an undo or a fail-over, which bring no new name, are never in question."""
    if decided.intent.cause.kind not in (UP, ROLLBACK) or decided.intent.one_off:
        return
    present = [
        (network, Bearer(Names(*fields), host))
        for host, state in decided.states.items()
        for network, fields in state.network_names["bearers"]
    ]
    coming = [(n, Bearer(names)) for p in projects if p is not decided for n, names in _list_wanted(p)]
    owners = group_by_key(
        ((network, name), bearer) for network, bearer in present + coming for name in bearer.names.list_all()
    )
    placed = find_placement(decided.states)["services"]
    for network, taker in _list_wanted(decided):
        # Its only containers may be on hosts that the run skips.
        if (hosts := placed.get(taker.service)) and {*hosts} <= {*decided.intent.away}:
            continue
        for name in sorted(taker.list_all()):
            bearers = owners.get((network, name), ())
            if all(bearer.names.project != taker.project for bearer in bearers):
                yield from (NameClash(network, name, taker, bearer) for bearer in bearers)


def _list_wanted(decided: Decisions) -> Iterator[tuple[str, Names]]:
    """Yield the names of a project's services on each network that spans hosts, or is yet to be created."""
    bundle, states = decided.bundle, decided.states.values()
    local = {network for state in states for network in state.network_names["local"]}
    local -= {network for state in states for network in state.addresses["networks"]}
    for name in (name for name, hosts in decided.hosts.items() if hosts and bundle.services[name].replicas):
        service = bundle.services[name]
        hostname = str(service.body.get("hostname") or "")
        for key, entry in (service.body.get("networks") or {}).items():
            network, settings = bundle.summary.network_names.get(key, key), index_settings(entry)
            aliases = [*map(str, settings.get("aliases") or ())]
            aliases += [name] * is_true(settings.get("use_service_name_alias", True))
            if network not in (*local, *PREDEFINED_NETWORKS):
                yield network, Names(bundle.name, name, service.container_name, aliases, hostname)


def _advise(clash: NameClash, *, is_rollback: bool) -> str:
    taker, owner, name = clash.taker, clash.owner.names, clash.name
    is_alias = name in map(str.lower, taker.aliases)
    edits = {
        "another `container_name`": name == taker.container.lower(),
        "another entry in `aliases`": is_alias and name != taker.service.lower(),
        "another `hostname`": name == taker.hostname.lower(),
        "another name under `services`": is_alias and name == taker.service.lower(),
    }
    changes = " and ".join(edit for edit, is_needed in edits.items() if is_needed)
    own = f"in {taker.project}, give {taker.service} {changes}, or take it off that network"
    if is_rollback:
        own = f"check that release out, and `overweave up` starts it after an edit: {own}"
    if not clash.owner.host:
        return own
    other = f"take it from {owner.project} in a run before this" if owner.project else "remove that container"
    return to_safe_line(f"{own}; if the name is to change hands, {other}", 1000)


def _refuse_container_names(projects: Sequence[Decisions]) -> Iterator[Refused]:
    """Refuse two projects of a run that want one `container_name` on a host, whatever their networks."""
    wanted = group_by_key(
        ((host, service.container_name), f"{name} of {decided.bundle.name}")
        for decided in projects
        for name, hosts in decided.hosts.items()
        if (service := decided.bundle.services[name]).container_name and service.replicas
        for host in hosts
    )
    for (host, container), services in wanted.items():
        for one, other in combinations(services, 2):
            yield Refused(
                f"{one} and {other} both have the `container_name` {to_safe_line(container)}",
                host=host,
                hint="change one of them",
            )
