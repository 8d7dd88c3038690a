"""Says what a service sees at each path, and where other files or another image would hide data. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from types import MappingProxyType
from typing import NamedTuple

from overweave.agent.model.data_keys import PATH, make_anonymous_key, make_path_key, parse_key
from overweave.agent.model.mount_paths import is_anonymous, is_within
from overweave.projects.images.needs import list_needs
from overweave.projects.images.running import find_source
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.history import Target
from overweave.projects.survey.facts import States, find_placement

from .memory import Places

Volumes = Mapping[str, Sequence[str]]
"""The targets that each service's image declares by VOLUME, as far as they are known."""


class Location(NamedTuple):
    """A ``part`` of the data with a ``key``. Without a key, it is nothing that lasts, such as a tmpfs."""

    key: str = ""
    part: str = ""

    def descend(self, path: str) -> Location:
        """Return the location of a relative path below this one."""
        if (parts := parse_key(self.key)).kind == PATH:
            return Location(make_path_key(posixpath.normpath(posixpath.join(parts.path, path))))
        part = posixpath.normpath(posixpath.join(self.part, path))
        return Location(self.key, "" if part == "." else part) if self.key else self

    def lies_in(self, key: str) -> bool:
        own, other = parse_key(self.key), parse_key(key)
        if own.kind == other.kind == PATH:
            return is_within(own.path, other.path) or (other.path == "." and own.path[0] not in "/~")
        return self.key == key


View = Mapping[str, Location]
"""What a service mounts, by target."""


class Cover(NamedTuple):
    """A service has the data with a ``key`` by a ``mount``, and would see something ``new`` at a ``path``. If
    its next image keeps its data in another VOLUME, that is the ``new`` one, and it ``is_relocated``."""

    key: str
    mount: tuple[str, str]
    path: str
    former: Location
    new: Location
    is_relocated: bool = False

    @property
    def is_inside(self) -> bool:
        """Whether the mount stays, and another one is laid over a part of it."""
        return self.path != posixpath.normpath(self.mount[1])


class Outlook(NamedTuple):
    """What the ``keepers`` of data are going to see: their images' ``volumes``, and the ``covers`` that hide
    some."""

    keepers: Sequence[str] = ()
    volumes: Volumes = MappingProxyType({})
    covers: Sequence[Cover] = ()

    def keeps_anonymous(self, bundle: Bundle, service: str, target: str) -> bool:
        """Return whether a service still gets an anonymous volume at a target. An unknown image may."""
        view = describe_view(bundle, service, self.volumes.get(service, [target]))
        return is_anonymous(view.get(target, Location()).key)


def describe_view(bundle: Bundle, name: str, volumes: Collection[str] = ()) -> dict[str, Location]:
    """Return what a service mounts by its files, and by these ``volumes`` of its image."""
    service = bundle.services[name]
    view = {target: Location(make_anonymous_key(name, target)) for target in volumes}
    view |= {posixpath.normpath(target): Location() for target in service.tmpfs_targets}
    for written, mount in service.mounts.items():
        target, is_volume = posixpath.normpath(written), mount.written.get("type") == "volume"
        key = mount.key or (make_anonymous_key(name, target) if is_volume else "")
        options = mount.written.get("volume")
        view[target] = Location(key).descend(
            str(options.get("subpath", "")) if isinstance(options, dict) else ""
        )
    return view


def _find_mount(view: View, path: str) -> str:
    """Return the target of the mount that a path is in; "" for none."""
    around = (path, *map(str, PurePosixPath(path).parents))
    return next((target for target in around if target in view), "")


def _locate_path(view: View, path: str) -> Location:
    target = _find_mount(view, path)
    return view[target].descend(posixpath.relpath(path, target)) if target else Location()


def locate_target(bundle: Bundle, name: str, target: str) -> Location:
    """Return what a service sees at a path by its files."""
    return _locate_path(describe_view(bundle, name), posixpath.normpath(target))


def list_keepers(bundle: Bundle, places: Places) -> list[str]:
    """Return the services that have been started on some data."""
    names = {name for place in places.values() if place["hosts"] for name, _ in place["mounts"]}
    return sorted(names & bundle.services.keys())


def foresee_volumes(bundle: Bundle, states: States, places: Places, target: Target | None) -> Volumes:
    """Return the volumes of the images that the services with data will probably run. One that is still to be
    pulled or built is taken to have those of its predecessor."""
    placed, volumes = find_placement(states)["services"], {}
    images = {
        image.content: image for state in states.values() for image in state.images.values() if image.id
    }
    for name in list_keepers(bundle, places):
        containers = {host: found for host, state in states.items() if (found := state.list_containers(name))}
        hosts = [host for host in states if host in placed.get(name, containers)]
        needs = [need for need in list_needs(bundle, states, {name: hosts}) if need.runs]
        source = find_source(states, needs[0], needs, {}) if needs else None
        contents = [
            *(target.versions[name]["images"].get("", ()) if target else ()),
            *([source.image.content] if source else ()),
            *(found[0].image_content for found in containers.values()),
        ]
        if image := next((images[content] for content in contents if content in images), None):
            volumes[name] = image.volumes
    return volumes


def list_covers(bundle: Bundle, states: States, places: Places, volumes: Volumes) -> Iterator[Cover]:
    """Yield each path at which a service has had a place for data, and would see something else. Only the
    hosts can tell whether there is any data."""
    recorded = find_placement(states)["views"]
    in_use = {key: place for key, place in places.items() if place["hosts"]}
    for name in list_keepers(bundle, places):
        view = describe_view(bundle, name, volumes.get(name, ()))
        former = {parse_key(key).target: Location(key) for key in in_use if parse_key(key).service == name}
        former |= {target: Location(*location) for target, location in recorded.get(name, {}).items()}
        before = _find_former_volumes(states, name)
        for key, place in in_use.items():
            for target in (target for service, target in place["mounts"] if service == name and target):
                # A mount by `volumes_from` is judged for the service that lends it.
                if bundle.services[name].borrows_volumes and target not in {*view, *former}:
                    continue
                yield from _compare_mount(key, (name, target), former, view, is_recorded=name in recorded)
                # Without a record of the view, each anonymous volume would seem new.
                if name in recorded and not is_anonymous(key):
                    declared = volumes.get(name, ())
                    yield from _follow_image(key, (name, target), former, view, before, declared)


def _find_former_volumes(states: States, name: str) -> Collection[str] | None:
    """Return the VOLUMEs of the images that a service's containers have; None without any container."""
    images = [state.get_image(c.image_id) for state in states.values() for c in state.list_containers(name)]
    return {target for image in images for target in image.volumes} if images else None


def _follow_image(
    key: str,
    mount: tuple[str, str],
    former: View,
    view: View,
    before: Collection[str] | None,
    declared: Collection[str],
) -> Iterator[Cover]:
    """Yield a cover if the image gives up its VOLUME at a mount for a new one, which the files don't mount.
    Where the VOLUMEs ``before`` are unknown, a new one around the mount counts."""
    target = posixpath.normpath(mount[1])
    if target not in view or any(_find_mount(view, path) == target for path in declared):
        return
    for path in sorted({*declared} - {*former, *(before or ())}):
        was_declared = is_within(target, path) if before is None else target in before
        if was_declared and is_anonymous(view[path].key):
            hidden = path if is_within(path, target) else target
            yield Cover(key, mount, hidden, view[target], view[path], is_relocated=True)


def _compare_mount(
    key: str, mount: tuple[str, str], former: View, view: View, *, is_recorded: bool
) -> Iterator[Cover]:
    target = posixpath.normpath(mount[1])
    old, new = former.get(target, Location()), _locate_path(view, target)
    if not old.lies_in(key):
        # Only the outermost folder is known, unless the mount is still the same.
        old = new if target in view and new.lies_in(key) else Location(key)
    # An anonymous volume that goes has a case of its own.
    if old != new and not is_anonymous(key):
        yield Cover(key, mount, target, old, new)
    for path in view.keys() - former.keys() if is_recorded else ():
        if path != target and _find_mount(former, path) == target:
            yield Cover(key, mount, path, old.descend(posixpath.relpath(path, target)), view[path])
