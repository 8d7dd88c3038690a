"""What the remaining hosts know when one leaves: their live state, and a dead host's address. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address
from typing import TypeVar

from overweave.core.errors import Refused
from overweave.core.model import Host
from overweave.overlay.addresses import addresses
from overweave.remote.facts.boot_unit import UNIT_FILE
from overweave.remote.facts.live import Live
from overweave.remote.facts.parsing import ipv4
from overweave.remote.facts.store.consul import ConsulMember
from overweave.remote.facts.store.records import Endpoint
from overweave.remote.stores import consul

from .placement import mark_servers

T = TypeVar("T")


def without_host(live: Live, names: Collection[str]) -> Live:
    """The fleet and its facts with these hosts only, as a deployment of them would see them."""
    others = limited_to(live, names)
    hosts = tuple(host for host in live.fleet.hosts if host.name in names)
    others = others.with_fleet(mark_servers(replace(live.fleet, hosts=hosts), others.facts.hosts))
    advertise, _ = addresses(others.facts)
    return replace(others, chosen={name: a.address for name, a in advertise.items()})


def limited_to(live: Live, names: Collection[str]) -> Live:

    def only(by_host: Mapping[str, T]) -> dict[str, T]:
        return {name: value for name, value in by_host.items() if name in names}

    facts = replace(live.facts, hosts=only(live.facts.hosts), views=only(live.facts.views))
    return replace(live, facts=facts, hosts=only(live.hosts), chosen=only(live.chosen))


def without_engine(live: Live, address: str, held: Collection[str] = ()) -> Live:
    """The state once no host knows the engine at this address any more. ``held`` are the endpoints that this
    engine gives back itself."""
    views = {
        name: replace(view, members=tuple(m for m in view.members if str(m.address) != address))
        for name, view in live.facts.views.items()
    }
    records = live.records
    if records is not None:
        nodes = frozenset(node for node in records.nodes if node.rpartition(":")[0] != address)
        endpoints = tuple(e for e in records.endpoints if e.id not in held)
        records = replace(records, nodes=nodes, endpoints=endpoints)
    return replace(live, facts=replace(live.facts, views=views), records=records)


def still_answers(live: Live, members: Sequence[ConsulMember], address: str) -> bool:
    """Whether an engine or a store agent at this address still answers its peers."""
    return any(
        m.alive and str(m.address) == address for view in live.facts.views.values() for m in view.members
    ) or any(m.alive and m.address == address for m in members)


def endpoints_at(live: Live, address: str) -> tuple[Endpoint, ...]:
    return tuple(e for e in live.endpoints if e.locator == address)


HINT = "give the address that the host had: --address ADDRESS"


def strangers(
    live: Live, members: Sequence[ConsulMember], among: Collection[str]
) -> dict[str, frozenset[str]]:
    """Addresses of engines outside these hosts, with their names, as the store, the gossips and the hosts
    ``among`` know them."""
    names_at: dict[str, set[str]] = {}

    def add(address: str, name: str = "") -> None:
        if ipv4(address):
            names_at.setdefault(address, set()).update({name} - {""})

    for node in live.records.nodes if live.records else ():
        add(node.rpartition(":")[0])
    for endpoint in live.endpoints:
        add(endpoint.locator)
    for name, view in live.facts.views.items():
        for heard in view.members if name in among else ():
            add(str(heard.address), heard.name)
    for member in members:
        if not member.gone:
            add(member.address, member.name)
    own = set[str]()
    for name in among:
        host = live.facts.hosts[name]
        own |= host.ipv4_addresses
        for word in re.findall(r"\d{1,3}(?:\.\d{1,3}){3}", host.boot.files.get(UNIT_FILE, "")):
            add(word)
        for address in consul.servers_of(host.store_config):
            add(address)
    return {address: frozenset(names) for address, names in names_at.items() if address not in own}


def find_address(
    name: str,
    host: Host | None,
    known: Mapping[str, frozenset[str]],
    address: str = "",
    *,
    moved: bool = False,
) -> str:
    """The address that a host advertised, "" if nobody knows one. ``host`` is the inventory's entry,
    ``known`` comes from `strangers`, and ``address`` from the user. ``moved``: another machine has the host's
    name now, and perhaps another address.

    Raises `Refused` if several addresses are possible.
    """
    candidates = [address, host.advertise or "" if host else "", host.access.address if host else "", name]
    for candidate in map(ipv4, candidates):
        if candidate and (candidate in known or candidate == ipv4(address)):
            return candidate
    called = {name, host.access.address if host else name}
    fitting = [candidate for candidate, names in known.items() if names & called]
    if len(fitting) == 1:
        return fitting[0]
    if not known or (any(map(ipv4, candidates)) and not moved):
        return ""
    choice = ", ".join(
        f"{candidate} ({', '.join(sorted(names))})" if names else candidate
        for candidate, names in sorted(known.items(), key=lambda item: IPv4Address(item[0]))
    )
    raise Refused(
        f"the address of the dead host is not known; it may be one of {choice}", host=name, hint=HINT
    )
