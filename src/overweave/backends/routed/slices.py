"""Which host has which slice. The hosts' own settings are the only record of that. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network

from overweave.agent.routed_config import FLANNEL, PREFIX6, Config, Member
from overweave.core.findings import Finding, error, warning
from overweave.core.frozen import frozen
from overweave.core.ip import ipv4_networks
from overweave.core.model import Fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

LARGEST, USUAL, SMALLEST = 22, 24, 28
"""Prefix lengths of slices. A bridge has at most 1,024 ports."""


def slice_length(subnet: IPv4Network, hosts: int) -> int:
    """With room for twice the hosts, as long as a slice is of any use."""
    for_growth = subnet.prefixlen + (2 * hosts - 1).bit_length()
    usual = max(LARGEST, min(USUAL, subnet.prefixlen + 8))
    return max(min(max(for_growth, usual), SMALLEST), subnet.prefixlen)


def subnet6(fleet: Fleet) -> str:
    """A unique local range (RFC 4193) that follows from the network, so every run finds the same."""
    digest = hashlib.sha256(f"{fleet.network.name} {fleet.network.subnet}".encode()).hexdigest()
    return str(IPv6Network(f"{PREFIX6}{digest[:2]}:{digest[2:6]}::/48"))


def configs(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> dict[str, Config]:
    """The settings that the hosts have of the fleet's network."""
    found = ((name, hosts[name].routed.config) for name in fleet.names)
    return {name: config for name, config in found if config and config.network == fleet.network.name}


def newest(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Config | None:
    return max(configs(fleet, hosts).values(), key=lambda config: config.serial, default=None)


def unnamed(facts: FleetFacts) -> list[Member]:
    """The members that are none of these hosts."""
    latest = newest(facts.fleet, facts.hosts)
    here = {config.number for config in configs(facts.fleet, facts.hosts).values()}
    away = (member for member in (latest.members if latest else ()) if member.number not in here)
    return [member for member in away if not facts.host_at(member.address)]


@frozen
class Slices:
    """``numbers`` has the slice of each host that gets one. ``others`` and ``retired`` keep theirs."""

    length: int
    numbers: Mapping[str, int]
    others: tuple[Member, ...]
    retired: tuple[Member, ...]
    findings: tuple[Finding, ...]


def assign(facts: FleetFacts, addresses: Mapping[str, str]) -> Slices:
    """A host keeps its slice. A new machine at the address of a member gets that one's."""
    fleet, subnet = facts.fleet, facts.fleet.network.subnet
    latest = newest(fleet, facts.hosts)
    if latest and (latest.subnet != str(subnet) or fleet.routed.slice not in (None, latest.length)):
        latest = None
    bridges = {name: its for name in fleet.names if (its := _bridge(facts.hosts[name], fleet))}
    found = latest.length if latest else next((its.prefixlen for its in bridges.values()), 0)
    length = max(fleet.routed.slice or found or slice_length(subnet, len(fleet.names)), subnet.prefixlen)
    if fleet.routed.mode == FLANNEL:
        return _leased(facts, latest, length)
    members = {member.number: member for member in latest.members} if latest else {}
    retired = {member.number: member for member in latest.retired} if latest else {}
    holders: dict[int, str] = {}
    findings: list[Finding] = []
    own = {
        n: c for n, c in configs(fleet, facts.hosts).items() if (c.subnet, c.length) == (str(subnet), length)
    }
    for name in sorted(
        own, key=lambda name: (-own[name].serial, own[name].own.address != addresses.get(name))
    ):
        was = own[name].own
        if (holder := holders.get(was.number)) or members.get(was.number, was).name != was.name:
            findings.append(report_taken_slice(name, own[name], holder or members[was.number].name))
        else:
            holders[was.number] = name
    new = [name for name in fleet.names if name not in own]
    by_address = {member.address: number for number, member in members.items()}
    for name in list(new):
        number = by_address.get(addresses.get(name, ""))
        if name in bridges and bridges[name].prefixlen == length:
            number = _number(bridges[name], subnet)
        if number is not None and number not in holders:
            holders[number] = name
            new.remove(name)
    count = 1 << (length - subnet.prefixlen)
    taken = {*members, *retired, *holders}
    free = _free(count, taken, [number for number in retired if number not in holders])
    for name in new:
        if (number := next(free, None)) is None:
            findings.append(_full(name, subnet, count, length))
            continue
        holders[number] = name
        if number in retired:
            findings.append(_reused(name, retired[number]))
    return Slices(
        length,
        {name: number for number, name in holders.items()},
        tuple(member for number, member in members.items() if number not in holders),
        tuple(member for number, member in retired.items() if number not in holders),
        tuple(findings),
    )


def _leased(facts: FleetFacts, latest: Config | None, length: int) -> Slices:
    """Flannel has chosen them. A host whose flanneld says nothing keeps its slice."""
    fleet, whole = facts.fleet, facts.fleet.network.subnet
    numbers = {name: config.number for name, config in configs(fleet, facts.hosts).items() if latest}
    for name in fleet.names:
        if (lease := facts.hosts[name].flannel.lease) and (lease.whole, lease.subnet.prefixlen) == (
            whole,
            length,
        ):
            numbers[name] = _number(lease.subnet, whole)
    taken = set(numbers.values())
    others, retired = (
        tuple(member for member in members if member.number not in taken)
        for members in ((unnamed(facts), latest.retired) if latest else ((), ()))
    )
    return Slices(length, numbers, others, retired, ())


def _number(part: IPv4Network, whole: IPv4Network) -> int:
    return (int(part.network_address) - int(whole.network_address)) >> (32 - part.prefixlen)


def _bridge(host: HostFacts, fleet: Fleet) -> IPv4Network | None:
    """The slice that a host's engine has, which outlasts the loss of its settings."""
    network = host.network(fleet.network.name)
    subnets = ipv4_networks(network.subnets) if network and network.routed else ()
    return next((one for one in subnets if one.subnet_of(fleet.network.subnet)), None)


def _free(count: int, taken: set[int], last: list[int]) -> Iterator[int]:
    """From 1 on, so that host1 has 10.211.1.0/24."""
    yield from (number % count for number in range(1, count + 1) if number % count not in taken)
    yield from last


def report_taken_slice(name: str, config: Config, holder: str) -> Finding:
    return error(
        "addresses.slice",
        f"its slice {config.slices(config.number)[0]} is that of {holder} now",
        matters="it was removed while it was away, or is a clone; two containers would have one address",
        fix=f"`fab remove-host {name} --disconnect`, then `fab add-host {name}`",
        host=name,
    )


def _full(name: str, subnet: IPv4Network, count: int, length: int) -> Finding:
    return error(
        "addresses.slice",
        f"no slice is left for it: {subnet} has {count} of /{length}",
        fix="free that of a lost host with `fab remove-host NAME --dead`; or take a larger range with "
        "--subnet, and --replace-network if the network exists",
        host=name,
    )


def _reused(name: str, former: Member) -> Finding:
    return warning(
        "addresses.slice",
        f"the range is full, so it gets the slice of {former.name}, which was removed while it was dead",
        matters=f"if {former.name} returns, its containers have the addresses of others",
        fix=f"keep {former.name} off, or install it anew",
        host=name,
    )
