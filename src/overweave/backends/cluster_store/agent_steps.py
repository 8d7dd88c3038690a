"""The steps that run or remove a host's part of the store, as a container or as a service. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.core.image_names import normalise_image_name
from overweave.core.model import CONTAINER, SERVICE, SPEC_LABEL, Fleet, compute_spec_digest
from overweave.core.render import render_template
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import (
    AwaitLeader,
    RemoveContainer,
    RemoveVolume,
    RunContainer,
    StartContainer,
    Step,
)

from . import store_agent
from .facts.cluster import ClusterFacts
from .facts.credentials import render_secrets_file
from .facts.service import SPEC_DIGEST_VARIABLE, UNIT, UNIT_FILE, StoreService
from .host_facts import StoreHost
from .steps.store_program import MoveStore, RemoveService, RunService, StartService
from .stores import consul, etcd


def plan_store_run(facts: FleetFacts, host: HostFacts, config: str) -> tuple[list[Step], list[Step]]:
    """Return the steps that start a host's Consul or etcd, and those that wait for a leader."""
    if not store_agent.can_inspect_agent(facts.fleet, host):
        return [], []
    cluster = facts.part(ClusterFacts)
    has_other_secrets = bool(cluster.credentials) and _has_outdated_secrets(facts, host)
    if run := _plan_store_agent(facts.fleet, host, config, force_restart=has_other_secrets):
        return run, [AwaitLeader(host.name, "the engines need a store that answers")]
    if cluster.store and not cluster.store.leader:
        return [], [AwaitLeader(host.name, "the store runs and has no leader")]
    return [], []


def _has_outdated_secrets(facts: FleetFacts, host: HostFacts) -> bool:
    """Return whether the host's Consul secrets file differs from the fleet's current tokens and keys."""
    cluster = facts.part(ClusterFacts)
    assert cluster.credentials is not None
    wanted = render_secrets_file(cluster.credentials, server=host.name in facts.fleet.servers)
    return host.part(StoreHost).credentials.files.get(consul.SECRETS) != wanted


def _plan_store_agent(fleet: Fleet, host: HostFacts, config: str, *, force_restart: bool) -> list[Step]:
    """Return the steps that make a host run Consul or etcd with the configuration text ``config``, or none
    if it already does.

    ``force_restart`` restarts an unchanged store process, so that it reads new secrets. If the store runs
    as a container, Docker must be running on the host.
    """
    part = store_agent.find_managed_agent(host)
    wanted = fleet.store.run_as
    if part is not None and part.run_as != wanted:
        why = f"it will run as a {wanted}"
        if wanted == SERVICE:
            move = MoveStore(host.name, why, wanted, next(iter(list_unused_store_images(host)), ""))
            return [move, _build_run_service_step(host, config, why, moved=True)]
        return [MoveStore(host.name, why, wanted), _build_run_container_step(fleet, host, config, why)]
    return (
        _plan_store_service(host, config, force_restart)
        if wanted == SERVICE
        else _plan_store_container(fleet, host, config, force_restart)
    )


def _plan_store_container(fleet: Fleet, host: HostFacts, config: str, force_restart: bool) -> list[Step]:
    """Return the step, if one is needed, that creates, replaces or starts a host's Consul or etcd
    container."""
    part = store_agent.find_agent(host)
    why = "its settings have changed" if part else "the engines need a store"
    step = _build_run_container_step(fleet, host, config, why)
    if part is None or part.made_from != step.spec["Labels"][SPEC_LABEL] or force_restart:
        volume = etcd.VOLUME if fleet.store.is_etcd else consul.VOLUME
        new = () if volume in store_agent.list_store_volumes(host) else (volume,)
        return [replace(step, replace=part is not None, new_volumes=new)]
    return (
        []
        if part.running
        else [build_store_start_step(host.name, "it is stopped", CONTAINER, part.container)]
    )


def _build_run_container_step(fleet: Fleet, host: HostFacts, config: str, why: str) -> RunContainer:
    """Return the step that runs Consul or etcd in a container on the host's network."""
    if fleet.store.is_etcd:
        return RunContainer(host.name, why, etcd.CONTAINER, etcd.build_container_spec(fleet.store, config))
    return RunContainer(host.name, why, consul.CONTAINER, consul.build_container_spec(fleet.store, config))


def _plan_store_service(host: HostFacts, config: str, force_restart: bool) -> list[Step]:
    """Return the step, if one is needed, that installs, restarts or starts Consul's systemd service."""
    text, digest = render_consul_unit(host.part(StoreHost).service, config)
    service = host.part(StoreHost).service
    started_from = digest if not service.running else service.made_from
    if service.unit != text or not service.enabled or started_from != digest or force_restart:
        why = "its settings have changed" if service.unit else "the engines need a store"
        return [_build_run_service_step(host, config, why)]
    if service.running and service.replaced:
        return [_build_run_service_step(host, config, "its program was replaced since it was started")]
    return [] if service.running else [build_store_start_step(host.name, "it is stopped", SERVICE)]


def _build_run_service_step(host: HostFacts, config: str, why: str, *, moved: bool = False) -> Step:
    """Return the step that installs and runs Consul's systemd service. ``moved`` means that its data comes
    from a former container."""
    text, _ = render_consul_unit(host.part(StoreHost).service, config)
    service = host.part(StoreHost).service
    new_data_folder = "" if service.data or moved else consul.DATA
    return RunService(host.name, why, UNIT, UNIT_FILE, text, service.unit, service.running, new_data_folder)


def build_store_start_step(host: str, why: str, run_as: str, container: str = consul.CONTAINER) -> Step:
    """Return the step that starts a stopped Consul or etcd, as a systemd service or as a container
    according to ``run_as``. ``why`` is the reason shown in the plan."""
    return StartService(host, why, UNIT) if run_as == SERVICE else StartContainer(host, why, container)


def plan_store_agent_removal(host: HostFacts, why: str) -> list[Step]:
    """Return the steps that remove the store's service, container and data from a host, as far as Overweave
    created them."""
    steps: list[Step] = []
    if host.part(StoreHost).service.unit or host.part(StoreHost).service.data:
        steps.append(RemoveService(host.name, why, UNIT, UNIT_FILE, consul.DATA))
    if container := store_agent.get_managed_container_name(host):
        steps.append(RemoveContainer(host.name, why, container))
    # Only the record of a deployment says that a volume is ours.
    if host.before is not None:
        steps += [RemoveVolume(host.name, why, volume) for volume in store_agent.list_store_volumes(host)]
    return steps


def list_unused_store_images(host: HostFacts, *former: str) -> list[str]:
    """Return the cluster store's Docker images that can be removed with it: those that Overweave brought
    to the host, and that no container but Consul's uses.

    The candidates are the image of Consul's container, and the store's earlier images, ``former``.
    """
    if host.before is None or not isinstance(host.engine, Engine):
        return []
    store_images = (c.image for c in host.containers if c.name == consul.CONTAINER)
    used = {normalise_image_name(c.image) for c in host.containers if c.name != consul.CONTAINER}
    unused = host.engine.images - host.before.images - used
    return [
        image
        for image in dict.fromkeys(map(normalise_image_name, (*former, *store_images)))
        if image in unused
    ]


def find_stopping_servers(
    fleet: Fleet, hosts: Mapping[str, HostFacts], steps: Sequence[Step]
) -> frozenset[str]:
    """Return the hosts whose store server stops with their engine, or is stopped by one of the steps."""

    def will_server_stop(name: str) -> bool:
        """Return whether this host's store server stops with Docker, or is started anew by one of the
        steps."""
        part = store_agent.find_agent(hosts[name])
        run_as = part.run_as if part else fleet.store.run_as
        return run_as == CONTAINER or any(is_store_run_step(step) and step.host == name for step in steps)

    return frozenset(filter(will_server_stop, fleet.servers))


def is_store_run_step(step: Step) -> bool:
    """Return whether a step starts or replaces the store's container or service."""
    if isinstance(step, RunContainer | StartContainer):
        return step.name in (consul.CONTAINER, etcd.CONTAINER)
    return isinstance(step, RunService | StartService)


def is_plain_start_step(step: Step) -> bool:
    """Return whether a step only starts an existing container or service, like those from
    `build_store_start_step`."""
    return isinstance(step, StartContainer | StartService)


DEFAULT_CONSUL_BINARY = "/usr/bin/consul"


def render_consul_unit(service: StoreService, config: str) -> tuple[str, str]:
    """Return the text of Consul's systemd unit, and the digest of its settings. The service restarts when the
    digest changes."""

    def render_with_digest(digest: str) -> str:
        """Render Consul's systemd unit with this hash of its settings embedded."""
        return render_template(
            "backends/cluster_store/consul.service.j2",
            made_from=SPEC_DIGEST_VARIABLE,
            digest=digest,
            program=service.program or DEFAULT_CONSUL_BINARY,
            arguments=consul.build_agent_arguments(consul.DATA),
            data=consul.DATA.removeprefix("/var/lib/"),
        )

    digest = compute_spec_digest(
        {"unit": render_with_digest(""), "config": consul.extract_runtime_settings(config)}
    )
    return render_with_digest(digest), digest
