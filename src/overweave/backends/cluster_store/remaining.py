"""What the remaining hosts know when one leaves: their live state, and a dead host's address. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address
from typing import TypeVar

from overweave.core.errors import Refused
from overweave.core.model import Host
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.installed.boot_unit import UNIT_FILE
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import EndpointRecord

from .facts.consul import ConsulMember
from .host_facts import StoreHost
from .placement import mark_servers
from .stores import consul

T = TypeVar("T")


def derive_remaining_fleet(live: Live, names: Collection[str]) -> Live:
    """Return the observed fleet state reduced to the hosts in ``names``, with store servers and advertised
    addresses chosen as if only they were deployed."""
    others = restrict_to_hosts(live, names)
    hosts = tuple(host for host in live.fleet.hosts if host.name in names)
    others = others.with_fleet(mark_servers(replace(live.fleet, hosts=hosts), others.facts.hosts))
    advertise, _ = choose_advertise_addresses(others.facts)
    return replace(others, chosen={name: a.address for name, a in advertise.items()})


def restrict_to_hosts(live: Live, names: Collection[str]) -> Live:
    """Return the observed fleet state with only the facts of the hosts in ``names``. The configured host list
    is unchanged."""

    def filter_hosts(by_host: Mapping[str, T]) -> dict[str, T]:
        return {name: value for name, value in by_host.items() if name in names}

    facts = replace(live.facts, hosts=filter_hosts(live.facts.hosts), views=filter_hosts(live.facts.views))
    return replace(live, facts=facts, hosts=filter_hosts(live.hosts), chosen=filter_hosts(live.chosen))


def exclude_engine(live: Live, address: str, released_endpoints: Collection[str] = ()) -> Live:
    """Return the fleet state as it will be when the Docker engine at ``address`` has left the gossip and the
    store. ``released_endpoints`` are the ids of the endpoints that it deletes itself."""
    views = {
        name: replace(view, members=tuple(m for m in view.members if str(m.address) != address))
        for name, view in live.facts.views.items()
    }
    records = live.records
    if records is not None:
        nodes = frozenset(node for node in records.nodes if node.rpartition(":")[0] != address)
        endpoints = tuple(e for e in records.endpoints if e.id not in released_endpoints)
        records = replace(records, nodes=nodes, endpoints=endpoints)
    return replace(live, facts=replace(live.facts, views=views), records=records)


def is_alive_in_gossip(live: Live, members: Sequence[ConsulMember], address: str) -> bool:
    """Whether an engine or a store agent at this address still answers its peers."""
    return any(
        m.alive and str(m.address) == address for view in live.facts.views.values() for m in view.members
    ) or any(m.alive and m.address == address for m in members)


def list_endpoints_at(live: Live, address: str) -> tuple[EndpointRecord, ...]:
    """Return the store's container endpoints on the host that advertises this address."""
    return tuple(e for e in live.endpoints if e.locator == address)


GIVE_ADDRESS_HINT = "give the address that the host had: --address ADDRESS"


def find_foreign_engines(
    live: Live, members: Sequence[ConsulMember], host_names: Collection[str]
) -> dict[str, frozenset[str]]:
    """Map the address of each Docker engine outside the hosts ``host_names`` to the names by which it is
    known.

    The sources are the store's records, Docker's gossip, Consul's ``members``, and the files on those
    hosts.
    """
    names_at: dict[str, set[str]] = {}

    def add_engine(address: str, name: str = "") -> None:
        """Note an engine's address and any name for it, unless the address is not valid IPv4."""
        if normalize_ipv4(address):
            names_at.setdefault(address, set()).update({name} - {""})

    for node in live.records.nodes if live.records else ():
        add_engine(node.rpartition(":")[0])
    for endpoint in live.endpoints:
        add_engine(endpoint.locator)
    for name, view in live.facts.views.items():
        for gossip_member in view.members if name in host_names else ():
            add_engine(str(gossip_member.address), gossip_member.name)
    for member in members:
        if not member.gone:
            add_engine(member.address, member.name)
    fleet_addresses = set[str]()
    for name in host_names:
        host = live.facts.hosts[name]
        fleet_addresses |= host.ipv4_addresses
        for word in re.findall(r"\d{1,3}(?:\.\d{1,3}){3}", host.boot.files.get(UNIT_FILE, "")):
            add_engine(word)
        for address in consul.parse_server_addresses(host.part(StoreHost).store_config):
            add_engine(address)
    return {
        address: frozenset(names) for address, names in names_at.items() if address not in fleet_addresses
    }


def find_advertised_address(
    name: str,
    host: Host | None,
    known: Mapping[str, frozenset[str]],
    address: str = "",
    *,
    moved: bool = False,
) -> str:
    """Return the address that a dead host advertised, or "" if it is unknown.

    ``host`` is the inventory's entry, ``known`` comes from `find_foreign_engines`, and ``address`` from the
    user. ``moved`` says that another machine has the host's name now, and perhaps another address. Raises
    `Refused` if several addresses are possible.
    """
    candidates = [address, host.advertise or "" if host else "", host.access.address if host else "", name]
    for candidate in map(normalize_ipv4, candidates):
        if candidate and (candidate in known or candidate == normalize_ipv4(address)):
            return candidate
    host_aliases = {name, host.access.address if host else name}
    matches = [candidate for candidate, names in known.items() if names & host_aliases]
    if len(matches) == 1:
        return matches[0]
    if not known or (any(map(normalize_ipv4, candidates)) and not moved):
        return ""
    choice = ", ".join(
        f"{candidate} ({', '.join(sorted(names))})" if names else candidate
        for candidate, names in sorted(known.items(), key=lambda item: IPv4Address(item[0]))
    )
    raise Refused(
        f"the address of the dead host is not known; it may be one of {choice}",
        host=name,
        hint=GIVE_ADDRESS_HINT,
    )
