"""The steps that run or remove a host's part of the store, as a container or as a service. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.core.image_names import listed_name
from overweave.core.model import CONTAINER, SERVICE, SPEC_LABEL, Fleet, spec_digest
from overweave.core.render import render
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.store.service import MADE_FROM, UNIT, UNIT_FILE, StoreService
from overweave.remote.steps import (
    MoveStore,
    RemoveContainer,
    RemoveService,
    RemoveVolume,
    RunContainer,
    RunService,
    StartContainer,
    StartService,
    Step,
)
from overweave.remote.stores import consul, etcd

from . import store_agent


def run(fleet: Fleet, host: HostFacts, config: str, *, anew: bool) -> list[Step]:
    """The steps that run it with this configuration file; none if it does already. ``anew``: restart it in
    any case, because it has read other secrets. A container needs a running engine."""
    part = store_agent.find_our_part(host)
    wanted = fleet.store.run_as
    if part is not None and part.run_as != wanted:
        why = f"it will run as a {wanted}"
        if wanted == SERVICE:
            move = MoveStore(host.name, why, wanted, next(iter(unused_images(host)), ""))
            return [move, _service(host, config, why, moved=True)]
        return [MoveStore(host.name, why, wanted), _container(fleet, host, config, why)]
    return _as_service(host, config, anew) if wanted == SERVICE else _as_container(fleet, host, config, anew)


def _as_container(fleet: Fleet, host: HostFacts, config: str, anew: bool) -> list[Step]:
    part = store_agent.find_part(host)
    why = "its settings have changed" if part else "the engines need a store"
    step = _container(fleet, host, config, why)
    if part is None or part.made_from != step.spec["Labels"][SPEC_LABEL] or anew:
        volume = etcd.VOLUME if fleet.store.in_etcd else consul.VOLUME
        new = () if volume in store_agent.store_volumes(host) else (volume,)
        return [replace(step, replace=part is not None, new_volumes=new)]
    return [] if part.running else [start(host.name, "it is stopped", CONTAINER, part.container)]


def _container(fleet: Fleet, host: HostFacts, config: str, why: str) -> RunContainer:
    if fleet.store.in_etcd:
        return RunContainer(host.name, why, etcd.CONTAINER, etcd.container(fleet.store, config))
    return RunContainer(host.name, why, consul.CONTAINER, consul.container(fleet.store, config))


def _as_service(host: HostFacts, config: str, anew: bool) -> list[Step]:
    text, digest = unit(host.service, config)
    service = host.service
    started_from = digest if not service.running else service.made_from
    if service.unit != text or not service.enabled or started_from != digest or anew:
        why = "its settings have changed" if service.unit else "the engines need a store"
        return [_service(host, config, why)]
    if service.running and service.replaced:
        return [_service(host, config, "its program was replaced since it was started")]
    return [] if service.running else [start(host.name, "it is stopped", SERVICE)]


def _service(host: HostFacts, config: str, why: str, *, moved: bool = False) -> Step:
    text, _ = unit(host.service, config)
    service = host.service
    new = "" if service.data or moved else consul.DATA
    return RunService(host.name, why, UNIT, UNIT_FILE, text, service.unit, service.running, new)


def start(host: str, why: str, run_as: str, container: str = consul.CONTAINER) -> Step:
    return StartService(host, why, UNIT) if run_as == SERVICE else StartContainer(host, why, container)


def remove(host: HostFacts, why: str) -> list[Step]:
    """Remove what Overweave created of it, with all data."""
    steps: list[Step] = []
    if host.service.unit or host.service.data:
        steps.append(RemoveService(host.name, why, UNIT, UNIT_FILE, consul.DATA))
    if container := store_agent.our_container(host):
        steps.append(RemoveContainer(host.name, why, container))
    # Only the record of a deployment says that a volume is ours.
    if host.before is not None:
        steps += [RemoveVolume(host.name, why, volume) for volume in store_agent.store_volumes(host)]
    return steps


def unused_images(host: HostFacts, *former: str) -> list[str]:
    """Of the ``former`` images and that of Consul's container, those that a deployment brought and no other
    container uses."""
    if host.before is None or not isinstance(host.engine, Engine):
        return []
    own = (c.image for c in host.containers if c.name == consul.CONTAINER)
    used = {listed_name(c.image) for c in host.containers if c.name != consul.CONTAINER}
    unused = host.engine.images - host.before.images - used
    return [image for image in dict.fromkeys(map(listed_name, (*former, *own))) if image in unused]


def stopping(fleet: Fleet, hosts: Mapping[str, HostFacts], steps: Sequence[Step]) -> frozenset[str]:
    """The hosts whose server of the store stops with their engine, or by one of the steps."""

    def stops(name: str) -> bool:
        part = store_agent.find_part(hosts[name])
        run_as = part.run_as if part else fleet.store.run_as
        return run_as == CONTAINER or any(runs_store(step) and step.host == name for step in steps)

    return frozenset(filter(stops, fleet.servers))


def runs_store(step: Step) -> bool:
    if isinstance(step, RunContainer | StartContainer):
        return step.name in (consul.CONTAINER, etcd.CONTAINER)
    return isinstance(step, RunService | StartService)


def starts_again(step: Step) -> bool:
    """Whether a step comes from `start`."""
    return isinstance(step, StartContainer | StartService)


USUAL_PROGRAM = "/usr/bin/consul"


def unit(service: StoreService, config: str) -> tuple[str, str]:
    """The text of the service's unit, and the digest of its settings. The service restarts when that
    changes."""

    def text(digest: str) -> str:
        return render(
            "consul.service.j2",
            made_from=MADE_FROM,
            digest=digest,
            program=service.program or USUAL_PROGRAM,
            arguments=consul.arguments(consul.DATA),
            data=consul.DATA.removeprefix("/var/lib/"),
        )

    digest = spec_digest({"unit": text(""), "config": consul.lasting(config)})
    return text(digest), digest
