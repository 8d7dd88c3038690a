"""Choose the hosts that run a server of the store. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

from overweave.core.model import CONSUL, ETCD, Fleet
from overweave.network.planning.roles import choose_server_count, pick_hosts_across_zones
from overweave.remote.facts.docker.docker_unit import STORE_FLAG, DockerUnit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from .host_facts import StoreHost
from .stores import consul, etcd


def list_configured_servers(host: HostFacts) -> tuple[str, ...]:
    """Return the addresses of the store's servers according to a host's configuration files. This works
    even while Docker is down."""
    if addresses := etcd.parse_server_addresses(host.drop_in):
        return addresses
    match = re.search(r"--cluster-store=consul://([0-9.]+):", host.drop_in)
    if match is None:
        return ()
    return consul.parse_server_addresses(host.part(StoreHost).store_config) or (
        (match[1],) if match[1] != consul.LOOPBACK else ()
    )


def collect_server_addresses(facts: FleetFacts) -> set[str]:
    """Return the address of every store server that any host's files name."""
    return {address for host in facts.hosts.values() for address in list_configured_servers(host)}


def detect_store_kind(host: HostFacts) -> str:
    """Return which store, Consul or etcd, the host's Docker uses or will use after its next start; "" for
    none.

    Any other ``--cluster-store`` counts as Consul here, and is left for the preflight checks to report.
    """
    unit = host.unit
    if not isinstance(unit, DockerUnit) or not unit.will_use_store:
        return ""
    return ETCD if f"{STORE_FLAG}{ETCD}:" in " ".join((unit.drop_in, *unit.arguments)) else CONSUL


def mark_servers(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """Return the fleet with ``store`` set on each host that is to run a Consul or etcd server.

    These are the hosts that the inventory marks, or else the current servers according to the hosts'
    files. So reordering the hosts on the command line never moves a store and its networks. Further hosts
    are marked only to reach the wanted number of servers.
    """
    if fleet.store.external:
        return fleet
    chosen = [host.name for host in fleet.hosts if host.store]
    wanted_count = fleet.store.servers
    if not chosen:
        chosen = _find_current_server_hosts(fleet, hosts)
        wanted_count = wanted_count or len(chosen) or choose_server_count(len(fleet.hosts))
    chosen += pick_hosts_across_zones(fleet.hosts, chosen, (wanted_count or 0) - len(chosen))
    marked = tuple(replace(host, store=host.name in chosen) for host in fleet.hosts)
    return replace(fleet, hosts=marked)


def _find_current_server_hosts(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> list[str]:
    """Return the hosts that run a store server, according to the most common server list in the hosts'
    files."""
    server_lists = [addresses for host in hosts.values() if (addresses := list_configured_servers(host))]
    for addresses in dict.fromkeys(sorted(server_lists, key=server_lists.count, reverse=True)):
        servers = [
            name for name in fleet.names if any(hosts[name].interfaces.find_by_address(a) for a in addresses)
        ]
        if servers:
            return servers
    # In a migration to a swarm no engine has the flags any more, but the servers' own files are still there.
    return (
        []
        if server_lists
        else [name for name in fleet.names if consul.is_server(hosts[name].part(StoreHost).store_config)]
    )
