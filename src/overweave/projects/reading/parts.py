"""Puts one project together from parts, each of which has some of its services. Pure.

After `up web`, the other services still run with older files. A plan must see them all, or it would miss
that they share a volume.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter

from overweave.core.compose import ComposeProject, ServiceGroup
from overweave.core.grouping import group_by_key

from .model import Bundle, Mount, Service, Storage


def merge_parts(parts: Sequence[Bundle], unselected: Collection[str]) -> Bundle:
    """Return the project with the services of all parts. Where these disagree, the earlier one counts. The
    ``unselected`` services are left as they are."""
    services = _merge_services(parts)
    # What the files have and no release runs must count as gone, or it could write beside its successor.
    dormant = {name for part in parts for name in part.inactive if name not in part.unselected}
    deepest = max(parts, key=lambda part: part.depth)
    return replace(
        parts[0],
        summary=_merge_summaries(parts, unselected),
        remote=replace(parts[0].remote, secrets=frozenset().union(*(part.remote.secrets for part in parts))),
        folder=deepest.folder,
        depth=deepest.depth,
        services=services,
        inactive=sorted({*dormant, *unselected} - services.keys()),
        unselected=list(unselected),
        needs=[need for part in parts for need in part.needs],
        owners=frozenset().union(*(part.owners for part in parts)),
        builds={name: build for part in reversed(parts) for name, build in part.builds.items()},
        storage=_merge_storage(parts),
        notes=[note for part in parts for note in part.notes],
        parts=tuple(parts),
    )


def _merge_services(parts: Sequence[Bundle]) -> dict[str, Service]:
    """Return all services. A host has each mounted path once, and services can't wait for each other."""
    services: dict[str, Service] = {}
    first_mounts: dict[str, Mount] = {}
    for name, service in ((name, service) for part in parts for name, service in part.services.items()):
        mounts = {
            target: replace(mount, tree=first_mounts.setdefault(mount.key, mount).tree)
            if mount.tree
            else mount
            for target, mount in service.mounts.items()
        }
        services[name] = replace(service, mounts=mounts)
        try:
            TopologicalSorter({n: found.dependencies for n, found in services.items()}).prepare()
        except CycleError:
            services[name] = replace(services[name], dependencies={})
    return services


def _merge_storage(parts: Sequence[Bundle]) -> dict[str, Storage]:
    return {
        key: Storage(
            tuple(sorted(name for storage in found for name in storage.services)),
            tuple(sorted(mount for storage in found for mount in storage.mounts)),
            tuple(sorted(seed for storage in found for seed in storage.seeds)),
        )
        for key, found in group_by_key(entry for part in parts for entry in part.storage.items()).items()
    }


def _merge_summaries(parts: Sequence[Bundle], unselected: Collection[str]) -> ComposeProject:
    summaries = [part.summary for part in reversed(parts)]
    groups: list[ServiceGroup] = []
    for group in _list_groups(parts, unselected):
        touching = [group, *(other for other in groups if {*other.services} & {*group.services})]
        names = sorted({name for other in touching for name in other.services})
        reasons = sorted({reason for other in touching for reason in other.reasons})
        groups = [other for other in groups if other not in touching]
        groups.append(replace(group, services=tuple(names), reasons=tuple(reasons)))
    return replace(
        parts[0].summary,
        networks=tuple({network.name: network for found in summaries for network in found.networks}.values()),
        external=tuple(sorted({name for found in summaries for name in found.external})),
        groups=tuple(groups),
    )


def _list_groups(parts: Sequence[Bundle], unselected: Collection[str]) -> Iterator[ServiceGroup]:
    """Yield each part's groups. A tie to another part counts only if that part's files have it, too."""
    own: Mapping[str, ServiceGroup] = {
        name: group
        for part in parts
        for group in part.summary.groups
        for name in group.services
        if name in part.services
    }
    for name, group in own.items():
        tied = (n for n in group.services if n in unselected or (n in own and name in own[n].services))
        yield replace(group, services=tuple(tied))
