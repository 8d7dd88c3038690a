"""Compares the store's endpoints and addresses with the containers of all hosts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator

from overweave.backends.cluster_store.steps.endpoints import DisconnectEndpoint
from overweave.checks.doctor.endpoints import RETURNING_HOST_HINT, has_pin, make_rejoin_step
from overweave.core.findings import error, note
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import EndpointRecord
from overweave.remote.steps import HoldAddresses

STALE_GRACE_SECONDS = 10.0
"""For how many seconds an endpoint may look stale: it is in the store before its container's first process
runs."""
STALE_IMPACT = "nobody can have its name and address again: endpoint with name … already exists (moby#20398)"


def check_stale_endpoints(live: Live, places: Places) -> Iterator[Fault]:
    """Report endpoints in the store that their engine does not have, or whose engine is gone for good."""
    names = Counter((e.network, e.name) for e in live.endpoints)
    for endpoint in places.stale:
        network = _find_network_name(live, endpoint)
        seen = f"endpoint {endpoint.name} ({endpoint.address} on {network}) has no container"
        seen += f" on {_find_host_by_locator(endpoint.locator, live)}" if endpoint.locator else " on any host"
        via = _find_host_without_container(endpoint.name, live)
        fix = ""
        if not endpoint.locator:
            fix = "its record names no host, so it is left alone: find out who made it"
        elif names[endpoint.network, endpoint.name] > 1:
            fix = f"the store has another endpoint {endpoint.name}, and an engine knows them by name alone: "
            fix += "stop the container of that one first"
        elif not via:
            fix = (
                f"`overweave repair` needs a running engine that has no container {endpoint.name}: rename or "
                "remove that"
            )
        if fix:
            yield Fault(
                error("endpoints.stale", seen, matters=STALE_IMPACT, fix=fix), moment=STALE_GRACE_SECONDS
            )
            continue
        gone_address = endpoint.locator if endpoint.locator not in places.asked else ""
        step = DisconnectEndpoint(
            via, seen, endpoint.id, endpoint.name, endpoint.network, network, gone_address
        )
        fix = "`overweave repair` disconnects it"
        if gone_address:
            fix = (
                f"`overweave repair --gone {gone_address}` disconnects it, "
                f"if its host does not come back{RETURNING_HOST_HINT}"
            )
        fault = error("endpoints.stale", seen, matters=STALE_IMPACT, fix=fix)
        yield Fault(fault, (step,), moment=STALE_GRACE_SECONDS)


def report_unchecked_endpoints(live: Live, places: Places) -> Iterator[Fault]:
    """Report container endpoints in the store that could not be verified, because their host is not in the
    inventory or its Docker is down."""
    for locator, endpoints in places.unseen.items():
        where = _find_host_by_locator(locator, live) if locator else "hosts that are not in the inventory"
        count = f"{len(endpoints)} endpoint{'s' if len(endpoints) > 1 else ''}"
        seen = f"{count} of {where} not checked: its engine was not asked"
        fix = "name the host in the inventory, or start its engine"
        yield Fault(note("endpoints.unseen", seen, fix=fix))


def check_unrecorded_endpoints(live: Live, places: Places) -> Iterator[Fault]:
    """Report containers that their engine has on a network, but for which the store has no endpoint."""
    recorded = live.records.recorded if live.records else frozenset()
    for id_, place in places.live.items():
        if id_ in recorded:
            continue
        attachment = place.attachment
        seen = (
            f"the store has no endpoint of container {attachment.container} "
            f"({attachment.address} on {attachment.network_name})"
        )
        matters = "other hosts don't know its name, and its address may be given away (moby#18841)"
        fix = "`overweave repair` joins it to the network again, after asking"
        is_pinned = has_pin(live, place)
        is_users = attachment.fixed and not is_pinned
        remedies = () if is_users else (make_rejoin_step(place, seen, is_pinned=is_pinned),)
        if is_users:
            fix = "it has a fixed address: disconnect it by hand, and connect it again"
        yield Fault(error("endpoints.unrecorded", seen, matters=matters, fix=fix, host=place.host), remedies)


def check_address_reservations(live: Live, places: Places) -> Iterator[Fault]:
    """Report addresses in use that the store marks as free, so that the next container would get one of them.

    This happens when the store's data were lost, or restored from an older copy.
    """
    records = live.records
    if records is None:
        return
    stale_ids = {endpoint.id for endpoint in places.stale}
    used = {(e.network, e.address) for e in records.endpoints if e.address and e.id not in stale_ids}
    used |= {place.key for place in places.live.values()}
    for pool in records.pools:
        pool_networks = {
            n.id for n in records.networks.values() if pool.subnet in {s.subnet for s in n.subnets}
        }
        free = tuple(
            sorted(a for n, a in used if n in pool_networks and not _is_address_reserved(pool.is_assigned, a))
        )
        if not free:
            continue
        seen = f"the store marks {', '.join(free[:5])} of {pool.subnet} as free, but containers use them"
        step = HoldAddresses(live.fleet.store_host.name, seen, pool.key, str(pool.subnet), free)
        matters = "the next container gets an address that is in use (moby#33402)"
        fault = error("addresses.free", seen, matters=matters, fix="`overweave repair` corrects the store")
        yield Fault(fault, (step,))


def _is_address_reserved(holds: Callable[[str], bool], address: str) -> bool:
    """Return whether an address is allocated according to ``holds``, an address pool's lookup. An address
    that the pool rejects as invalid counts as allocated."""
    try:
        return holds(address)
    except ValueError:
        return True


def _find_network_name(live: Live, endpoint: EndpointRecord) -> str:
    network = live.networks.get(endpoint.network)
    return network.name if network else endpoint.network[:12]


def _find_host_by_locator(locator: str, live: Live) -> str:
    """Return the name of the host with this VTEP address, or else the address itself."""
    addresses = {**live.chosen, **live.vteps}
    return next((host for host, vtep in addresses.items() if vtep == locator), locator)


def _find_host_without_container(name: str, live: Live) -> str:
    """Return a host on which to force-disconnect the stale endpoint ``name``; "" if there is none.

    The host's Docker must run and have no container of that name, which it would disconnect instead.
    """
    engines = ((host, live.facts.engines.get(host)) for host in live.participating)
    return next((host for host, e in engines if e and e.running and e.container(name) is None), "")
