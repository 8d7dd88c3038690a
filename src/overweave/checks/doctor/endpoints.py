"""Addresses and MACs that several containers have."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address

from overweave.agent.model.docker_insides import DATA_ROOT, NETWORK_DATABASE
from overweave.core.findings import error, warning
from overweave.core.grouping import group_by_key
from overweave.core.model import ANCHOR_LABEL
from overweave.fleet.fault import Fault
from overweave.fleet.places import ContainerPlace, Places
from overweave.network.planning import pins
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.steps import HoldAddresses, RejoinNetwork

NEARLY_FULL_SHARE = 0.8
"""From this share of a subnet's addresses on, doctor warns."""
RETURNING_HOST_HINT = (
    f"; if that host does come back, stop its engine, remove {DATA_ROOT}/{NETWORK_DATABASE}, and "
    "start it: otherwise no container can join there"
)
"""Measured on 20.10.5: the engine remembers the endpoint, fails to restore it, and then every join fails."""


def check_duplicate_addresses(live: Live, places: Places) -> Iterator[Fault]:
    """Report containers that share an IP address, with repair steps that give them new ones. A user's
    fixed address stays, else a pinned one, and else that of the oldest container."""
    for (_, address), holders in group_by_key((place.key, place) for place in places.live.values()).items():
        if len(holders) < 2 or not address:
            continue
        free = [p for p in holders if not p.attachment.fixed or is_swarm_anchor(live, p.host, p.attachment)]
        keeper, *others = sorted(
            holders, key=lambda p: (p in free, has_pin(live, p), p.attachment.created, p.host)
        )
        holder_names = " and ".join(f"{p.attachment.container} on {p.host}" for p in (keeper, *others))
        message = f"{address} on {keeper.attachment.network_name} is the address of {holder_names}"
        reservation = plan_address_reservation(live, keeper.attachment.network, (address,), message)
        # Without the reservation, a pinned container would get the same address again.
        movable = [p for p in others if p in free or (reservation and has_pin(live, p))]
        steps = tuple(
            make_rejoin_step(p, message, reservation, is_pinned=has_pin(live, p), takes_any=p in free)
            for p in movable
        )
        fix = (
            f"`overweave repair` gives {', '.join(p.attachment.container for p in movable)} another, after "
            "asking"
            if len(movable) == len(others)
            else "both have it as a fixed address: change one of them"
        )
        matters = "hosts disagree about which of them has it (moby#33402)"
        yield Fault(error("endpoints.duplicate", message, matters=matters, fix=fix), steps)


def check_duplicate_macs(live: Live, places: Places) -> Iterator[Fault]:
    return report_duplicate_macs(places.live.values())


def report_duplicate_macs(containers: Iterable[ContainerPlace]) -> Iterator[Fault]:
    """Report containers that share a MAC but have different addresses. Those with the same address have a
    finding of their own."""
    by_mac = group_by_key(((p.attachment.network, p.attachment.mac), p) for p in containers)
    for (_, mac), holders in by_mac.items():
        if not mac or len({place.attachment.address for place in holders}) < 2:
            continue
        holder_names = " and ".join(f"{p.attachment.container} on {p.host}" for p in holders)
        message = f"{mac} on {holders[0].attachment.network_name} is the MAC of {holder_names}"
        matters = "packets for one of them go to the other; their FDB entries were not checked"
        fix = "recreate one of them without `--mac-address`, or Compose's `mac_address`"
        yield Fault(error("endpoints.mac", message, matters=matters, fix=fix))


def check_gateway_conflicts(live: Live, places: Places) -> Iterator[Fault]:
    """Report containers that have the address of their network's gateway."""
    for place in places.live.values():
        attachment = place.attachment
        network = live.networks.get(attachment.network)
        if network is None or attachment.address not in {s.gateway for s in network.subnets if s.gateway}:
            continue
        message = (
            f"container {attachment.container} has the address of the gateway of {network.name}, "
            f"{attachment.address}"
        )
        step = make_rejoin_step(
            place, message, plan_address_reservation(live, network.id, (attachment.address,), message)
        )
        fix = "`overweave repair` gives it another address, after asking"
        if attachment.fixed:
            fix = "give it another address"
        matters = "every host has that address itself (moby#34149)"
        fault = error("endpoints.gateway", message, matters=matters, fix=fix, host=place.host)
        yield Fault(fault, () if attachment.fixed else (step,))


def report_pool_usage(
    pool_name: str, used: int, size: int, enlarge: str = "", host: str = ""
) -> Iterator[Fault]:
    """Report an address pool that is full or nearly full. ``enlarge`` says how to get more addresses."""
    if size and used > NEARLY_FULL_SHARE * size:
        is_full = used >= size
        message = f"{'all' if is_full else f'{used} of'} {size} addresses of {pool_name} are in use"
        matters = "no more containers can join" if is_full else "a container that finds none does not start"
        enlarge = enlarge or "recreate the network with a larger subnet"
        fix = f"remove containers that nobody needs, or {enlarge}"
        make_finding = error if is_full else warning
        yield Fault(
            make_finding("addresses.use", message, matters=f"{matters} (moby#43052)", fix=fix, host=host)
        )


def plan_address_reservation(
    live: Live, network: str, addresses: tuple[str, ...], why: str
) -> HoldAddresses | None:
    """Return the step that marks a network's ``addresses`` as allocated in the cluster store, so that
    Docker does not hand them out. Return None if no address pool in the store contains them all."""
    record = live.networks.get(network)
    subnets = {s.subnet for s in record.subnets} if record else set()
    for pool in live.records.pools if live.records else ():
        if pool.subnet in subnets and all(IPv4Address(address) in pool.subnet for address in addresses):
            return HoldAddresses(live.fleet.store_host.name, why, pool.key, str(pool.subnet), addresses)
    return None


def has_pin(live: Live, place: ContainerPlace) -> bool:
    """Return whether a container's fixed address is the choice of `up`, and not that of a user."""
    found = place.attachment
    return found.fixed and pins.is_pinned(
        live.facts, place.host, found.container, found.network_name, found.address
    )


def is_swarm_anchor(live: Live, host: str, attachment: Attachment) -> bool:
    """Return whether an attachment is an anchor's on a swarm's network. That needs no particular address,
    although engines show each address of a swarm as a fixed one."""
    return live.facts.swarm is not None and any(
        c.name == attachment.container and ANCHOR_LABEL in c.labels for c in live.facts.hosts[host].containers
    )


def make_rejoin_step(
    place: ContainerPlace,
    why: str,
    reservation: HoldAddresses | None = None,
    *,
    is_pinned: bool = False,
    takes_any: bool = False,
) -> RejoinNetwork:
    """Return the step that reconnects a container to its network, so that it gets a new address.
    ``reservation`` keeps the old address from being handed out again."""
    attachment = place.attachment
    return RejoinNetwork(
        place.host,
        why,
        attachment.container,
        attachment.network,
        attachment.network_name,
        reservation,
        endpoint=attachment.endpoint,
        is_pinned=is_pinned,
        takes_any=takes_any,
    )
