"""Says what each service keeps. Whoever must know whether a service has data asks here. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from overweave.agent.model.data_keys import (
    ANONYMOUS,
    PATH,
    VOLUME,
    describe_data,
    make_anonymous_key,
    parse_key,
)
from overweave.agent.model.members import list_namespace
from overweave.agent.model.placement import Placement
from overweave.core.grouping import group_by_key
from overweave.inventory.compose.normalize import is_true
from overweave.projects.survey.facts import States, find_placement

from .model import Bundle

LAYER = "layer"
"""The kind of what a container has written outside its mounts."""
Mounted = tuple[str, str, str]
"""A service, the key of some data, and the target at which it can write to that."""


class KeptData(NamedTuple):
    """Something that a ``service`` writes to, and would miss in another container or on another host.

    - ``key``: see `DataKey`; "" for a `LAYER`, and for a volume that only a container shows.
    - ``target``: the path in the container, if it is known.
    - ``is_wanted``: the files or the image give it to the next container.
    - ``is_present``: a container has it now, running or not.
    - ``is_shared``: all its hosts have it on a file server.
    """

    service: str
    kind: str
    key: str = ""
    target: str = ""
    is_wanted: bool = False
    is_present: bool = False
    is_shared: bool = False

    @property
    def what(self) -> str:
        if self.kind == LAYER:
            return f"{self.target} in its container"
        return describe_data(self.key) if self.key else "a volume"

    def describe(self, service: str) -> str:
        """Return why a service of its network namespace has data."""
        writer = "it" if service == self.service else f"{self.service}, in its network namespace,"
        return f"{writer} writes to {self.what}"


KeptByService = Mapping[str, Sequence[KeptData]]


def find_kept_data(
    states: States,
    bundle: Bundle | None = None,
    *,
    volumes: Mapping[str, Sequence[str]] = MappingProxyType({}),
    written: Mapping[str, str] = MappingProxyType({}),
    hosts: Mapping[str, Sequence[str]] = MappingProxyType({}),
) -> KeptByService:
    """Return what each service keeps, followed by what the others in its network namespace keep: an address
    leads to all of them. A service is left out if there is nothing.

    By service, ``volumes`` has the VOLUMEs of its next image, ``written`` a file in its containers' own
    layer, and ``hosts`` those on which it is to run. Only some callers know these.
    """
    placement = find_placement(states)
    present = {*_list_present(states, placement, bundle)}
    wanted = {*_list_wanted(bundle, states, volumes)} if bundle else set()
    own = group_by_key(
        (
            name,
            KeptData(
                name,
                parse_key(key).kind,
                key,
                target,
                is_wanted=(name, key, target) in wanted,
                is_present=(name, key, target) in present,
                is_shared=_is_on_file_server(states, hosts.get(name, ()), key),
            ),
        )
        for name, key, target in sorted(present | wanted)
    )
    remote = group_by_key(_list_remote_volumes(bundle)) if bundle else {}
    for name in _list_unexplained(states, placement, own):
        found = remote.get(name, [KeptData(name, VOLUME)])
        remote[name] = [data._replace(is_present=True) for data in found]
    layers = {name: [KeptData(name, LAYER, target=path, is_present=True)] for name, path in written.items()}
    owners = find_network_owners(placement, bundle)
    kept = {
        name: [
            data
            for fellow in list_namespace(owners, name)
            for part in (own, remote, layers)
            for data in part.get(fellow, ())
        ]
        for name in sorted({*own, *remote, *layers, *owners, *owners.values()})
    }
    return {name: found for name, found in kept.items() if found}


def list_own(kept: KeptByService, service: str) -> list[KeptData]:
    """Return what a service keeps itself."""
    return [data for data in kept.get(service, ()) if data.service == service]


def list_present_keepers(states: States) -> set[str]:
    """Return the services whose containers have data now."""
    return {name for name, found in find_kept_data(states).items() if any(data.is_present for data in found)}


def find_network_owners(placement: Placement, bundle: Bundle | None) -> dict[str, str]:
    """Return the new `Placement.network_owners`. The record speaks for the services that the files lack."""
    services = bundle.services if bundle else {}
    owners = {name: owner for name, owner in placement["network_owners"].items() if name not in services}
    by_container = {service.container_name: name for name, service in services.items()}
    for name, service in services.items():
        kind, _, other = str(service.body.get("network_mode")).partition(":")
        if owner := {"service": other, "container": by_container.get(other)}.get(kind):
            owners[name] = owner
    return owners


def find_image_volumes(states: States, image: str) -> Sequence[str] | None:
    """Return the VOLUMEs of the image with a name; None if no host has it."""
    images = (state.get_image(image) for state in states.values())
    return next((found.volumes for found in images if found.id), None)


def _list_present(states: States, placement: Placement, bundle: Bundle | None) -> Iterator[Mounted]:
    """Yield the writable mounts of the containers. The record stands in for a host that was not asked."""
    recorded = group_by_key(
        (name, (name, key, target))
        for key, place in placement["data"].items()
        for name, target in place["mounts"]
    )
    folders = {key for key, place in placement["data"].items() if place["mounts"]}
    folders.update(key for key, storage in (bundle.storage if bundle else {}).items() if storage.is_writable)
    for state in states.values():
        for name in {container.service for container in state.containers}:
            yield from (mount for mount in recorded.get(name, ()) if mount[1] not in state.data)
        for key, data in state.data.items():
            # A mounted text file is a setting until a service writes to it.
            if parse_key(key).kind != PATH or key in folders or data.has_data:
                yield from ((user.service, key, user.target) for user in data.users if user.can_write)


def _list_wanted(bundle: Bundle, states: States, volumes: Mapping[str, Sequence[str]]) -> Iterator[Mounted]:
    for key, storage in bundle.storage.items():
        yield from ((name, key, posixpath.normpath(target)) for name, target in storage.mounts)
    keys = {parse_key(key) for state in states.values() for key in state.data}
    former = group_by_key(key.anonymous_mount for key in keys if key.kind == ANONYMOUS)
    for name, service in bundle.services.items():
        declared = volumes.get(name, find_image_volumes(states, service.image))
        # An image that is yet to come probably has the volumes of its predecessor.
        targets = {*(former.get(name, ()) if declared is None else declared)}
        targets.difference_update(map(posixpath.normpath, (*service.mounts, *service.tmpfs_targets)))
        targets.update(
            posixpath.normpath(target)
            for target, mount in service.mounts.items()
            if mount.written.get("type") == "volume" and not mount.key
        )
        yield from ((name, make_anonymous_key(name, target), target) for target in targets)


def _list_remote_volumes(bundle: Bundle) -> Iterator[tuple[str, KeptData]]:
    """Yield the writable volumes with the driver options of a file server, which are no host's storage."""
    for name, service in bundle.services.items():
        for target, mount in service.mounts.items():
            is_remote = parse_key(mount.key).kind == VOLUME and mount.key not in bundle.storage
            if is_remote and not is_true(mount.written.get("read_only")):
                yield name, KeptData(name, VOLUME, mount.key, target, is_wanted=True, is_shared=True)


def _list_unexplained(states: States, placement: Placement, own: KeptByService) -> set[str]:
    """Return the services whose containers have data under no key that the hosts know."""
    # The first release with `up` has recorded no mounts. Its list also has those that only read.
    listed = () if placement["written"] else placement["stateful"]
    containers = (container for state in states.values() for container in state.containers)
    names = {c.service for c in containers if c.has_volume or c.service in listed}
    return {name for name in names if not any(data.is_present for data in own.get(name, ()))}


def _is_on_file_server(states: States, hosts: Sequence[str], key: str) -> bool:
    """Return whether all hosts have some data on one. A host that has not mounted it has its own folder."""
    asked = [states[host] for host in hosts if host in states] or states.values()
    return all(state.get_data(key).is_shared for state in asked)
