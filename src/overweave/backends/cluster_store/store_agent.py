"""A host's part of the store, a server or an agent of it: does the host have one, and does it run? Pure."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.core.model import CONTAINER, SERVICE, SPEC_LABEL, Fleet
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.store.service import UNIT
from overweave.remote.stores import consul, etcd


@frozen
class Part:
    """``run_as``: a container or a service, as in `Store`. ``ours``: Overweave made it. ``made_from``: the
    digest of its settings, "" for a service that is stopped. ``label``: its name for people. ``container``:
    the container's name, "" for a service."""

    run_as: str
    running: bool
    ours: bool
    made_from: str
    label: str
    container: str = ""


def find_part(host: HostFacts) -> Part | None:
    """None if the host has none, or if its engine is down. If it has a service and a container, the one that
    runs counts."""
    parts = [part for part in (_find_service(host), _find_container(host)) if part is not None]
    return next((part for part in parts if part.running and part.ours), next(iter(parts), None))


def _find_service(host: HostFacts) -> Part | None:
    if not host.service.unit:
        return None
    return Part(SERVICE, host.service.running, True, host.service.made_from, UNIT)


def _find_container(host: HostFacts) -> Part | None:
    """A container named etcd counts only if Overweave made it: to a fleet without etcd, the name means
    nothing."""
    if not isinstance(host.engine, Engine):
        return None
    container = host.engine.container(etcd.CONTAINER)
    if container is None or SPEC_LABEL not in container.labels:
        container = host.engine.container(consul.CONTAINER)
    if container is None:
        return None
    digest = container.labels.get(SPEC_LABEL)
    return Part(
        CONTAINER, container.running, digest is not None, digest or "", container.image, container.name
    )


def can_tell(fleet: Fleet, host: HostFacts) -> bool:
    """Whether we can see if a host has a part of the store, and can run one there."""

    return host.running or (not fleet.store.in_engine and bool(host.service.unit))


def find_our_part(host: HostFacts) -> Part | None:
    part = find_part(host)
    return part if part is not None and part.ours else None


def our_part_runs(host: HostFacts) -> bool:
    part = find_our_part(host)
    return part is not None and part.running


def has_data(host: HostFacts) -> bool:
    """Whether a host has data of a server or an agent, as far as its engine answers."""
    return host.service.data or bool(store_volumes(host))


def our_container(host: HostFacts) -> str:
    """The name of the store's container that Overweave made, also beside a service; "" for none."""
    part = _find_container(host)
    return part.container if part is not None and part.ours else ""


def store_volumes(host: HostFacts) -> tuple[str, ...]:
    volumes = host.engine.volumes if isinstance(host.engine, Engine) else frozenset()
    return tuple(name for name in (consul.VOLUME, etcd.VOLUME) if name in volumes)
