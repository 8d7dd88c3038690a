"""Find a host's store agent, which is a server or a client of the store, and tell whether it runs. Pure."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.core.model import CONTAINER, SERVICE, SPEC_LABEL, Fleet
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts

from .facts.service import UNIT
from .host_facts import StoreHost
from .stores import consul, etcd


@frozen
class StoreAgent:
    """The server or client agent of the cluster store on one host.

    - ``run_as``: whether it runs as a container or as a service, with the same values as in `Store`.
    - ``ours``: whether Overweave created it.
    - ``made_from``: the digest of its settings; "" for a service that is stopped.
    - ``label``: its name in messages.
    - ``container``: its container's name; "" for a service.
    """

    run_as: str
    running: bool
    ours: bool
    made_from: str
    label: str
    container: str = ""


def find_agent(host: HostFacts) -> StoreAgent | None:
    """Return the host's store agent; None if it has none, or if the agent is a container and the engine is
    down. If the host has a service and a container, the one that runs counts."""
    agents = [agent for agent in (_find_service(host), _find_container(host)) if agent is not None]
    return next((agent for agent in agents if agent.running and agent.ours), next(iter(agents), None))


def _find_service(host: HostFacts) -> StoreAgent | None:
    """Return the store agent that is installed as a systemd service, if there is one."""
    if not host.part(StoreHost).service.unit:
        return None
    return StoreAgent(
        SERVICE, host.part(StoreHost).service.running, True, host.part(StoreHost).service.made_from, UNIT
    )


def _find_container(host: HostFacts) -> StoreAgent | None:
    """Return the host's Consul or etcd container as a `StoreAgent`, or None.

    A container named etcd counts only if Overweave made it, because users may run an unrelated etcd.
    """
    if not isinstance(host.engine, Engine):
        return None
    container = host.engine.container(etcd.CONTAINER)
    if container is None or SPEC_LABEL not in container.labels:
        container = host.engine.container(consul.CONTAINER)
    if container is None:
        return None
    digest = container.labels.get(SPEC_LABEL)
    return StoreAgent(
        CONTAINER, container.running, digest is not None, digest or "", container.image, container.name
    )


def can_inspect_agent(fleet: Fleet, host: HostFacts) -> bool:
    """Return whether Consul or etcd can be inspected and started on the host. That needs a running Docker,
    unless the store is installed as a systemd service."""

    return host.running or (not fleet.store.runs_as_container and bool(host.part(StoreHost).service.unit))


def find_managed_agent(host: HostFacts) -> StoreAgent | None:
    """Return the host's store agent if Overweave created it."""
    agent = find_agent(host)
    return agent if agent is not None and agent.ours else None


def is_managed_agent_running(host: HostFacts) -> bool:
    agent = find_managed_agent(host)
    return agent is not None and agent.running


def has_data(host: HostFacts) -> bool:
    """Return whether the host has Consul or etcd data on disk. Docker volumes are seen only while the engine
    answers."""
    return host.part(StoreHost).service.data or bool(list_store_volumes(host))


def get_managed_container_name(host: HostFacts) -> str:
    """Return the name of the store container that Overweave created on the host, even if the host also has
    the store as a service; "" for none."""
    agent = _find_container(host)
    return agent.container if agent is not None and agent.ours else ""


def list_store_volumes(host: HostFacts) -> tuple[str, ...]:
    volumes = host.engine.volumes if isinstance(host.engine, Engine) else frozenset()
    return tuple(name for name in (consul.VOLUME, etcd.VOLUME) if name in volumes)
