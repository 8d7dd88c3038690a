"""What can't move to a swarm. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from ipaddress import IPv4Network
from itertools import islice

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.backends.choice import find_swarm_obstacle
from overweave.backends.cluster_store import placement
from overweave.backends.cluster_store.preflight import store
from overweave.backends.swarm.preflight.swarm import check_port_and_pool_support
from overweave.core.engine_versions import parse_docker_version
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.model import ENCRYPTED, ETCD
from overweave.core.names import SWARM_NAME_RULE, is_valid_swarm_name, make_container_name
from overweave.network.engines.images import choose_probe_image
from overweave.network.planning.anchor import SLEEP_FOREVER_SECONDS
from overweave.network.underlay.free_subnets import choose_free_swarm_pool
from overweave.remote.facts.docker.docker_unit import STORE_FLAG, DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.migration import ConnectedContainer, StoreOverlay
from overweave.remote.facts.swarm.records import INGRESS

from .turn import MigrationState


def check_migration_preconditions(site: MigrationState) -> list[Finding]:
    """Return findings about hosts, networks and containers that can't migrate from a cluster store to Swarm
    mode.

    Errors prevent the migration; a warning says what a network loses in a swarm.
    """
    outsiders = [
        *store.check_servers_in_fleet(site.facts),
        *store.check_no_foreign_engines(site.facts, site.nodes),
    ]
    found = [
        *outsiders,
        *_check_hosts(site),
        *_check_networks(site),
        *_check_containers(site),
        *_check_fixed_addresses(site),
    ]
    return [*found, *_check_lone_containers(site)]


def choose_swarm_pool(site: MigrationState) -> str:
    """Choose the new swarm's default address pool so that it does not overlap the Consul-backed networks."""
    overlays = [IPv4Network(part.subnet, strict=False) for o in site.networks.values() for part in o.pools]
    return choose_free_swarm_pool(site.facts, overlays)


def _check_hosts(site: MigrationState) -> Iterator[Finding]:
    """Yield an error for each problem of a host's Docker engine that prevents the migration to a swarm."""
    for name in site.fleet.names:
        host = site.host(name)
        engine, unit = host.engine, host.unit
        if not isinstance(engine, Engine) or not isinstance(unit, DockerUnit):
            yield error("move.engine", "Docker is not installed on this host", host=name)
        elif not site.state[name].note:
            for check, seen, fix in _list_host_obstacles(host, engine, unit):
                yield error(check, seen, fix=fix, host=name)
            swarm = site.fleet.swarm
            yield from check_port_and_pool_support(host, port=swarm.port, pool=swarm.pool is not None)
        elif engine.member.there and not engine.member.active:
            seen = f"the engine's state in the swarm is {engine.member.state}"
            yield error(
                "move.swarm", seen, fix=engine.member.error or "see `docker info` on the host", host=name
            )


def _list_host_obstacles(host: HostFacts, engine: Engine, unit: DockerUnit) -> Iterator[tuple[str, str, str]]:
    """Yield (check name, problem, fix) for each reason why a host can't begin its migration to a swarm."""
    if not engine.running:
        yield "move.engine", "the engine is down", "start it: `systemctl start docker`"
        return
    if engine.member.there:
        fix = "run `docker swarm leave` there if nothing needs that swarm, or leave the host out"
        yield "move.swarm", "the host is already in a swarm, which this migration did not make", fix
    elif placement.detect_store_kind(host) == ETCD:
        fix = "run `overweave destroy-overlay`, then `overweave deploy-overlay --backend swarm`"
        yield "move.store", "the engine uses a store in etcd, and only a store in Consul can be migrated", fix
    elif STORE_FLAG not in unit.drop_in and unit.uses_store:
        fix = "remove the cluster flags from its unit or daemon.json, then run `overweave deploy-overlay`"
        yield "move.flags", "the engine has a cluster store that Overweave did not configure", fix
    elif STORE_FLAG not in unit.drop_in:
        fix = (
            "run `overweave deploy-overlay` first, or leave the host out and `overweave add-host` it "
            "afterwards"
        )
        yield "move.flags", "the engine has no cluster store", fix
    if reason := find_swarm_obstacle(host, engine):
        yield "move.engine", f"the host has {reason}", "see `overweave backends`"


def _check_networks(site: MigrationState) -> Iterator[Finding]:
    """Yield errors for networks that are missing or can't be recreated in a swarm, and warnings for reserved
    addresses that would be lost."""
    if site.fleet.network.name not in site.networks:
        yield error(
            "move.network",
            f"the store has no network {site.fleet.network.name}",
            fix="run `overweave deploy-overlay` to create it, or name another one with --network",
        )
    known = [o for host in site.state.values() for o in host.networks]
    for name, overlay in sorted(site.networks.items()):
        if len({o.id for o in known if o.name == name}) > 1:
            yield error(
                "move.network",
                f"the store has several networks called {name}",
                fix="remove all but one: `docker network rm ID`",
            )
        for problem, remedy in _list_network_obstacles(overlay):
            yield error("move.network", f"network {name} {problem}", fix=remedy)
        if reserved := [a for part in overlay.pools for a in part.reserved]:
            yield warning(
                "move.network",
                f"network {name} reserves {', '.join(reserved)} (--aux-address)",
                matters="a swarm may give these addresses to containers",
            )


def _list_network_obstacles(overlay: StoreOverlay) -> Iterator[tuple[str, str]]:
    """Yield each reason why a network can't move to a swarm, with its fix."""
    if overlay.name in (INGRESS, GATEWAY_BRIDGE):
        yield "has a name that every swarm uses itself", "move its containers to a network with another name"
    elif not is_valid_swarm_name(overlay.name):
        yield "has a name that no swarm accepts", f"move its containers to another network: {SWARM_NAME_RULE}"
    if overlay.driver != "overlay":
        yield (
            f"uses the driver {overlay.driver}, which is not one of Docker's own",
            "see the plugin's documentation",
        )
    if overlay.ipam != "default":
        yield (
            f"gets its addresses from the driver {overlay.ipam}, which is not one of Docker's own",
            "remove the network, or create it again without that driver",
        )
    if overlay.ipv6:
        yield "has IPv6, which overlays of a swarm don't support", "create it again without --ipv6"
    if ENCRYPTED in overlay.options:
        yield (
            "is encrypted, so no container could join it so far",
            "remove it, and create it again after the migration",
        )


def _check_containers(site: MigrationState) -> Iterator[Finding]:
    """Yield an error for each container that would not survive the migration: it runs with ``--rm``, or names
    its network by ID."""
    names_by_id = {overlay.id: name for name, overlay in site.networks.items()}
    for host in site.order:
        if not site.has_store_flags(host):
            continue
        for container in site.state[host].containers.values():
            if container.seats and container.removes_itself and container.running:
                yield error(
                    "move.container",
                    f"container {container.name} removes itself when it stops (--rm)",
                    fix="wait until it has ended, or run it without --rm",
                    host=host,
                )
            if name := _find_network_given_by_id(container, names_by_id):
                yield error(
                    "move.container",
                    f"container {container.name} was created with the id of network {name} "
                    "instead of its name",
                    matters="the network gets another id in the swarm",
                    fix=f"create the container again with --network {name}",
                    host=host,
                )


def _check_lone_containers(site: MigrationState) -> Iterator[Finding]:
    """Warn of each container that is its host's only one on an overlay, because `docker restart` may leave
    it stopped in a swarm.

    A swarm node removes its copy of an overlay when the last container leaves. On old engines that races
    with the container's next start (docker/for-linux#888; seen on 20.10.5, not on 20.10.24). The warning
    suggests a second, idle container. None is added automatically, because it would block removing the
    network.
    """
    for host, engine in site.facts.engines.items():
        if parse_docker_version(engine.version) >= (20, 10, 24):
            continue
        running = (container for container in site.records[host].containers.values() if container.running)
        by_network = group_by_key(
            (network, container.name) for container in running for network in container.seats
        )
        for network, names in sorted(by_network.items()):
            if len(names) == 1 and network != site.fleet.network.name:
                options = ("--restart", "always", "--stop-signal", "KILL", "--entrypoint", "sleep")
                program = (choose_probe_image(site.fleet, site.host(host)), str(SLEEP_FOREVER_SECONDS))
                name_options = ("--name", make_container_name(f"keep-{network}", host), "--network", network)
                command = shlex.join(("docker", "run", "-d", *name_options, *options, *program))
                yield warning(
                    "move.restart",
                    f"container {names[0]} is the only one of this host on network {network}",
                    matters='in a swarm of this Docker version, a restart can fail with "network not found"',
                    fix=f"after the move, upgrade Docker, or run `{command}` on the host",
                    host=host,
                )


def _find_network_given_by_id(container: ConnectedContainer, names_by_id: dict[str, str]) -> str:
    """If the container was created with ``--network ID``, return that network's name from ``names_by_id``.
    Otherwise return ""."""
    matching_ids = [
        id_ for id_ in names_by_id if len(container.mode) >= 12 and id_.startswith(container.mode)
    ]
    return names_by_id[matching_ids[0]] if matching_ids and container.mode not in names_by_id.values() else ""


def _check_fixed_addresses(site: MigrationState) -> Iterator[Finding]:
    """Yield an error for each network whose two lowest usable addresses are fixed addresses of containers.

    A swarm takes the lowest free address of each network for itself when the first container joins
    (20.10).
    """
    fixed: dict[str, set[str]] = {}
    for host in site.order:
        for container in site.state[host].containers.values() if site.has_store_flags(host) else ():
            for network, connection in container.seats.items():
                if container.running and connection.static_address:
                    fixed.setdefault(network, set()).add(connection.static_address)
    for network, addresses in sorted(fixed.items()):
        part = site.networks[network].pools[0]
        subnet = IPv4Network(part.subnet, strict=False)
        unusable = (str(subnet.network_address), part.gateway or str(subnet[1]))
        address_range = IPv4Network(part.range or part.subnet, strict=False)
        lowest = [a for a in map(str, islice(address_range, 4)) if a not in unusable][:2]
        if addresses.issuperset(lowest):
            yield error(
                "move.address",
                f"containers have the first addresses of network {network} as fixed ones: "
                f"{', '.join(lowest)}",
                matters="a swarm needs one of them for itself",
                fix=f"run `docker network disconnect {network} CONTAINER`, and connect it with another --ip",
            )
