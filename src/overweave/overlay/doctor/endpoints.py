"""Addresses, MACs and names that several containers have."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address

from overweave.core.findings import error, warning
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts.attachments import Attachment, inspect_aliases
from overweave.remote.facts.live import Live
from overweave.remote.steps import HoldAddresses, RejoinNetwork

from .fault import Fault
from .places import Place, Places

FULL = 0.8
"""From this share of a subnet's addresses on, doctor warns."""
GONE = (
    "; if that host does come back, stop its engine, remove /var/lib/docker/network/files/local-kv.db, and "
    "start it: otherwise no container can join there"
)
"""Measured on 20.10.5: the engine remembers the endpoint, fails to restore it, and then every join fails."""


def duplicates(live: Live, places: Places) -> Iterator[Fault]:
    """Two containers with one address. The one that was created first keeps it."""
    for (_, address), holders in grouped((place.key, place) for place in places.live.values()).items():
        if len(holders) < 2 or not address:
            continue
        keeps, *others = sorted(holders, key=lambda p: (not p.attachment.fixed, p.attachment.created, p.host))
        who = " and ".join(f"{p.attachment.container} on {p.host}" for p in (keeps, *others))
        seen = f"{address} on {keeps.attachment.network_name} is the address of {who}"
        movable = [p for p in others if not p.attachment.fixed]
        keep = holding(live, keeps.attachment.network, (address,), seen)
        steps = tuple(rejoin(p, seen, keep) for p in movable)
        fix = (
            f"`fab repair` gives {', '.join(p.attachment.container for p in movable)} another, after asking"
            if len(movable) == len(others)
            else "both have it as a fixed address: change one of them"
        )
        matters = "hosts disagree about which of them has it (moby#33402)"
        yield Fault(error("endpoints.duplicate", seen, matters=matters, fix=fix), steps)


def macs(live: Live, places: Places) -> Iterator[Fault]:
    """Two containers with one MAC and different addresses. `duplicates` reports those with the same
    address."""
    by_mac = grouped(((p.attachment.network, p.attachment.mac), p) for p in places.live.values())
    for (_, mac), holders in by_mac.items():
        if not mac or len({place.attachment.address for place in holders}) < 2:
            continue
        who = " and ".join(f"{p.attachment.container} on {p.host}" for p in holders)
        seen = f"{mac} on {holders[0].attachment.network_name} is the MAC of {who}"
        matters = "packets for one of them go to the other; their FDB entries were not checked"
        fix = "recreate one of them without `--mac-address`"
        yield Fault(error("endpoints.mac", seen, matters=matters, fix=fix))


def gateways(live: Live, places: Places) -> Iterator[Fault]:
    for place in places.live.values():
        attachment = place.attachment
        network = live.networks.get(attachment.network)
        if network is None or attachment.address not in {s.gateway for s in network.subnets if s.gateway}:
            continue
        seen = (
            f"container {attachment.container} has the address of the gateway of {network.name}, "
            f"{attachment.address}"
        )
        step = rejoin(place, seen, holding(live, network.id, (attachment.address,), seen))
        fix = "`fab repair` gives it another address, after asking"
        if attachment.fixed:
            fix = "give it another address"
        matters = "every host has that address itself (moby#34149)"
        fault = error("endpoints.gateway", seen, matters=matters, fix=fix, host=place.host)
        yield Fault(fault, () if attachment.fixed else (step,))


def filling(where: str, used: int, size: int, enlarge: str = "", host: str = "") -> Iterator[Fault]:
    if size and used > FULL * size:
        full = used >= size
        seen = f"{'all' if full else f'{used} of'} {size} addresses of {where} are in use"
        matters = "no more containers can join" if full else "a container that finds none does not start"
        enlarge = enlarge or "recreate the network with a larger subnet"
        fix = f"remove containers that nobody needs, or {enlarge}"
        make = error if full else warning
        yield Fault(make("addresses.use", seen, matters=f"{matters} (moby#43052)", fix=fix, host=host))


def holding(live: Live, network: str, addresses: tuple[str, ...], why: str) -> HoldAddresses | None:
    """The step that reserves addresses of a network; None if the store has no mask for them."""
    record = live.networks.get(network)
    subnets = {s.subnet for s in record.subnets} if record else set()
    for pool in live.records.pools if live.records else ():
        if pool.subnet in subnets and all(IPv4Address(address) in pool.subnet for address in addresses):
            return HoldAddresses(live.fleet.store_host.name, why, pool.key, str(pool.subnet), addresses)
    return None


def rejoin(place: Place, why: str, keep: HoldAddresses | None = None) -> RejoinNetwork:
    a = place.attachment
    return RejoinNetwork(place.host, why, a.container, a.network, a.network_name, keep, endpoint=a.endpoint)


def gather_aliases(session: Session, live: Live) -> dict[str, frozenset[str]]:
    """The aliases of the Compose containers that `aliases` compares, by endpoint."""
    members = dict.fromkeys(member for _, members in _overlays(live) for member in members)
    wanted = grouped((host, attachment) for host, attachment in members if attachment.project)
    found = session.each(wanted, lambda host: inspect_aliases(session.hosts[host].engine, wanted[host]))
    return {endpoint: names for of_host in found.all().values() for endpoint, names in of_host.items()}


def aliases(live: Live, places: Places) -> Iterator[Fault]:
    """Names that lead to containers of several Compose projects: Compose makes the name of a service an alias
    on each of its networks, and an overlay has one DNS for all. Replicas share their alias on purpose."""
    for network, members in _overlays(live):
        holders = grouped((name, (host, one)) for host, one in members for name in one.names(live.aliases))
        for name, its in sorted(holders.items()):
            on_overlay = [one for _, one in its if one.network == network]
            if on_overlay and len({one.project for _, one in its}) > 1:
                yield _shared_alias(name, on_overlay[0].network_name, its)


def _shared_alias(name: str, network: str, holders: list[tuple[str, Attachment]]) -> Fault:
    by_project = grouped((one.project, f"{one.container} on {host}") for host, one in holders)
    owners = "; ".join(
        f"{f'project {project}' if project else 'outside of Compose'}: {some(containers)}"
        for project, containers in sorted(by_project.items())
    )
    name = one_line(name, 60)
    finding = warning(
        "endpoints.aliases",
        f"the name {name} has several owners for containers on {network} ({owners})",
        matters="requests for it can reach the containers of another project (moby#41532)",
        fix=f"give the service or its alias a name of its own in each project, "
        f"as in {max(by_project)}-{name}; then `docker compose up -d --remove-orphans`",
    )
    return Fault(finding)


def _overlays(live: Live) -> Iterator[tuple[str, list[tuple[str, Attachment]]]]:
    """For each overlay, the endpoints whose names its containers resolve, with their hosts. Those on the
    containers' other networks count: a name on the overlay can hide a project's private one."""
    running = [
        (host, one) for host, its in live.hosts.items() for one in its.attachments or () if one.running
    ]
    for network in live.networks:
        on_it = {(host, one.container) for host, one in running if one.network == network}
        seen = {one.network for host, one in running if (host, one.container) in on_it}
        # Other overlays have their own turn.
        seen -= live.networks.keys() - {network}
        yield network, [(host, one) for host, one in running if one.network in seen and one.has_dns]
