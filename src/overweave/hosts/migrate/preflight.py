"""What can't move to a swarm. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from ipaddress import IPv4Network
from itertools import islice

from overweave.backends.choice import no_swarm
from overweave.backends.cluster_store import placement
from overweave.backends.cluster_store.preflight import store
from overweave.backends.swarm.preflight.swarm import ignored_settings
from overweave.core.engine_versions import version
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import grouped
from overweave.core.model import ENCRYPTED, ETCD
from overweave.core.names import SWARM_NAMES, container_name, fits_swarm
from overweave.overlay.anchor import FOREVER
from overweave.overlay.free_subnets import swarm_pool
from overweave.overlay.images import probe_image
from overweave.remote.facts.docker_unit import STORE_FLAG, Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.migration import ConnectedContainer, Overlay
from overweave.remote.facts.swarm.records import INGRESS
from overweave.remote.steps.networks import GATEWAY_BRIDGE

from .turn import Site


def findings(site: Site) -> list[Finding]:
    """Errors prevent the migration. A warning says what a network loses in a swarm."""
    outsiders = [*store.elsewhere(site.facts), *store.others(site.facts, site.nodes)]
    found = [*outsiders, *_hosts(site), *_networks(site), *_containers(site), *_addresses(site)]
    return [*found, *_check_lone_containers(site)]


def pool(site: Site) -> str:
    """The range for the swarm's own networks, which leaves the subnets of the store's networks free."""
    overlays = [IPv4Network(part.subnet, strict=False) for o in site.networks.values() for part in o.pools]
    return swarm_pool(site.facts, overlays)


def _hosts(site: Site) -> Iterator[Finding]:
    for name in site.fleet.names:
        host = site.host(name)
        engine, unit = host.engine, host.unit
        if not isinstance(engine, Engine) or not isinstance(unit, Unit):
            yield error("move.engine", "Docker is not installed on this host", host=name)
        elif not site.state[name].note:
            for check, seen, fix in _obstacles(host, engine, unit):
                yield error(check, seen, fix=fix, host=name)
            swarm = site.fleet.swarm
            yield from ignored_settings(host, port=swarm.port, pool=swarm.pool is not None)
        elif engine.member.there and not engine.member.active:
            seen = f"the engine's state in the swarm is {engine.member.state}"
            yield error(
                "move.swarm", seen, fix=engine.member.error or "see `docker info` on the host", host=name
            )


def _obstacles(host: HostFacts, engine: Engine, unit: Unit) -> Iterator[tuple[str, str, str]]:
    """The check, what was seen, and the fix, for a host that has not begun to move."""
    if not engine.running:
        yield "move.engine", "the engine is down", "start it: `systemctl start docker`"
        return
    if engine.member.there:
        fix = "run `docker swarm leave` there if nothing needs that swarm, or leave the host out"
        yield "move.swarm", "the host is already in a swarm, which this migration did not make", fix
    elif placement.kind_known_to(host) == ETCD:
        fix = "run `fab destroy-overlay`, then `fab deploy-overlay --backend swarm`"
        yield "move.store", "the engine uses a store in etcd, and only a store in Consul can be migrated", fix
    elif STORE_FLAG not in unit.drop_in and unit.uses_store:
        fix = "remove the cluster flags from its unit or daemon.json, then run `fab deploy-overlay`"
        yield "move.flags", "the engine has a cluster store that Overweave did not configure", fix
    elif STORE_FLAG not in unit.drop_in:
        fix = "run `fab deploy-overlay` first, or leave the host out and `fab add-host` it afterwards"
        yield "move.flags", "the engine has no cluster store", fix
    if why := no_swarm(host, engine):
        yield "move.engine", f"the host has {why}", "see `fab backends`"


def _networks(site: Site) -> Iterator[Finding]:
    if site.fleet.network.name not in site.networks:
        yield error(
            "move.network",
            f"the store has no network {site.fleet.network.name}",
            fix="run `fab deploy-overlay` to create it, or name another one with --network",
        )
    known = [o for host in site.state.values() for o in host.networks]
    for name, overlay in sorted(site.networks.items()):
        if len({o.id for o in known if o.name == name}) > 1:
            yield error(
                "move.network",
                f"the store has several networks called {name}",
                fix="remove all but one: `docker network rm ID`",
            )
        for what, why in _not_movable(overlay):
            yield error("move.network", f"network {name} {what}", fix=why)
        if reserved := [a for part in overlay.pools for a in part.reserved]:
            yield warning(
                "move.network",
                f"network {name} reserves {', '.join(reserved)} (--aux-address)",
                matters="a swarm may give these addresses to containers",
            )


def _not_movable(overlay: Overlay) -> Iterator[tuple[str, str]]:
    if overlay.name in (INGRESS, GATEWAY_BRIDGE):
        yield "has a name that every swarm uses itself", "move its containers to a network with another name"
    elif not fits_swarm(overlay.name):
        yield "has a name that no swarm accepts", f"move its containers to another network: {SWARM_NAMES}"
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


def _containers(site: Site) -> Iterator[Finding]:
    ids = {overlay.id: name for name, overlay in site.networks.items()}
    for host in site.order:
        if not site.has_flags(host):
            continue
        for wired in site.state[host].containers.values():
            if wired.seats and wired.removes_itself and wired.running:
                yield error(
                    "move.container",
                    f"container {wired.name} removes itself when it stops (--rm)",
                    fix="wait until it has ended, or run it without --rm",
                    host=host,
                )
            if name := _by_id(wired, ids):
                yield error(
                    "move.container",
                    f"container {wired.name} was created with the id of network {name} instead of its name",
                    matters="the network gets another id in the swarm",
                    fix=f"create the container again with --network {name}",
                    host=host,
                )


def _check_lone_containers(site: Site) -> Iterator[Finding]:
    """Warn of containers that `docker restart` may leave stopped once their host is in the swarm.

    A node removes its copy of an overlay when the last container leaves, and old engines let that overtake
    the container's next start (docker/for-linux#888; seen on 20.10.5, not on 20.10.24). A second container
    prevents it, but also keeps the network's owner from removing the network, so the owner decides.
    """
    for host, engine in site.facts.engines.items():
        if version(engine.version) >= (20, 10, 24):
            continue
        running = (one for one in site.records[host].containers.values() if one.running)
        by_network = grouped((network, one.name) for one in running for network in one.seats)
        for network, names in sorted(by_network.items()):
            if len(names) == 1 and network != site.fleet.network.name:
                options = ("--restart", "always", "--stop-signal", "KILL", "--entrypoint", "sleep")
                program = (probe_image(site.fleet, site.host(host)), str(FOREVER))
                named = ("--name", container_name(f"keep-{network}", host), "--network", network)
                command = shlex.join(("docker", "run", "-d", *named, *options, *program))
                yield warning(
                    "move.restart",
                    f"container {names[0]} is the only one of this host on network {network}",
                    matters='in a swarm of this Docker version, a restart can fail with "network not found"',
                    fix=f"after the move, upgrade Docker, or run `{command}` on the host",
                    host=host,
                )


def _by_id(wired: ConnectedContainer, ids: dict[str, str]) -> str:
    whole = [id_ for id_ in ids if len(wired.mode) >= 12 and id_.startswith(wired.mode)]
    return ids[whole[0]] if whole and wired.mode not in ids.values() else ""


def _addresses(site: Site) -> Iterator[Finding]:
    """A swarm takes the lowest free address of each network for itself when the first container joins
    (20.10)."""
    fixed: dict[str, set[str]] = {}
    for host in site.order:
        for wired in site.state[host].containers.values() if site.has_flags(host) else ():
            for network, seat in wired.seats.items():
                if wired.running and seat.fixed:
                    fixed.setdefault(network, set()).add(seat.fixed)
    for network, addresses in sorted(fixed.items()):
        part = site.networks[network].pools[0]
        subnet = IPv4Network(part.subnet, strict=False)
        nobodys = (str(subnet.network_address), part.gateway or str(subnet[1]))
        where = IPv4Network(part.range or part.subnet, strict=False)
        first = [a for a in map(str, islice(where, 4)) if a not in nobodys][:2]
        if addresses.issuperset(first):
            yield error(
                "move.address",
                f"containers have the first addresses of network {network} as fixed ones: {', '.join(first)}",
                matters="a swarm needs one of them for itself",
                fix=f"run `docker network disconnect {network} CONTAINER`, and connect it with another --ip",
            )
