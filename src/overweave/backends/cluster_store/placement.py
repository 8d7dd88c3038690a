"""Choose the hosts that run a server of the store. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

from overweave.core.model import CONSUL, ETCD, Fleet
from overweave.overlay.roles import default_servers, spread
from overweave.remote.facts.docker_unit import STORE_FLAG, Unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.stores import consul, etcd


def servers_known_to(host: HostFacts) -> tuple[str, ...]:
    """The addresses of the store's servers, from the files of a host. Its engine may be down."""
    if addresses := etcd.servers_of(host.drop_in):
        return addresses
    match = re.search(r"--cluster-store=consul://([0-9.]+):", host.drop_in)
    if match is None:
        return ()
    return consul.servers_of(host.store_config) or ((match[1],) if match[1] != consul.LOOPBACK else ())


def all_known_servers(facts: FleetFacts) -> set[str]:
    return {address for host in facts.hosts.values() for address in servers_known_to(host)}


def kind_known_to(host: HostFacts) -> str:
    """The kind of store that an engine uses, or will use after its next start; "" for none. An unknown kind
    counts as Consul, and preflight reports the flags."""
    unit = host.unit
    if not isinstance(unit, Unit) or not unit.will_use_store:
        return ""
    return ETCD if f"{STORE_FLAG}{ETCD}:" in " ".join((unit.drop_in, *unit.arguments)) else CONSUL


def mark_servers(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """The fleet with the hosts marked that run a server of the store.

    These are the hosts that the inventory marks, else the hosts that run a server now. The files on the hosts
    say which: the order of ``-H`` must not move a store with all its networks. Other hosts are added only if
    the inventory wants more servers.
    """
    if fleet.store.external:
        return fleet
    chosen = [host.name for host in fleet.hosts if host.store]
    wanted = fleet.store.servers
    if not chosen:
        chosen = _servers_now(fleet, hosts)
        wanted = wanted or len(chosen) or default_servers(len(fleet.hosts))
    chosen += spread(fleet.hosts, chosen, (wanted or 0) - len(chosen))
    marked = tuple(replace(host, store=host.name in chosen) for host in fleet.hosts)
    return replace(fleet, hosts=marked)


def _servers_now(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> list[str]:
    known = [addresses for host in hosts.values() if (addresses := servers_known_to(host))]
    for addresses in dict.fromkeys(sorted(known, key=known.count, reverse=True)):
        servers = [name for name in fleet.names if any(hosts[name].interfaces.holding(a) for a in addresses)]
        if servers:
            return servers
    # In a migration to a swarm no engine has the flags any more, but the servers' own files are still there.
    return [] if known else [name for name in fleet.names if consul.is_server(hosts[name].store_config)]
