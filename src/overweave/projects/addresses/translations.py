"""Decides where clients send each address of a service, and which addresses need a holder. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from overweave.agent.model.addresses import Pin, Translation
from overweave.agent.model.members import has_members
from overweave.core.grouping import group_by_key
from overweave.network.planning.address_pools import can_choose

from .fleet import Attached
from .leases import Leases
from .targets import Choice, Targets, get_pin, is_serving
from .watchers import list_ordinary_clients

FAMILIES: Final = ("address", "address6")


def translate_addresses(leases: Leases, *, hides: bool) -> dict[str, Translation]:
    """Return the translations on a network, by address.

    An address that a container has is translated only for a while, so that no leftover rule can cut that
    container off. That is done for those that an update has hidden, and with ``hides`` for all that are not
    ready. The addresses of members are never hidden, and lead to no other member.
    """
    translations: dict[str, Translation] = {}
    members = group_by_key((found.endpoint["service"], found) for found in leases.members)
    # A container that has just got its address is no occupant yet, and one that is leaving no member.
    attached = (*leases.fleet.list_attached(leases.network), *leases.members)
    routes = {found.endpoint["address"]: found.endpoint["routes"] for found in attached}
    for service in sorted({*members, *(lease["service"] for lease in leases.leases.values())}):
        own = [found for found in members.get(service, ()) if found.endpoint["address"]]
        if has_members(leases.placement, service):
            translations |= _translate_for_members(leases, service, own)
            continue
        resting = {found.endpoint["address"]: found for found in own if not is_serving(found)}
        targets = Targets(leases, service, own)
        # The latest first: a client that remembers two replicas gets two others.
        idle = sorted(_iter_idle(leases, service), key=lambda pin: -leases.leases[pin["address"]]["changed"])
        for pin in idle:
            choice = targets.choose_for_idle(pin["address"])
            is_vacant = pin["address"] not in leases.occupants
            # One that Docker has chosen can get its holder only when its container has gone.
            expires = (
                not is_vacant and not leases.leases[pin["address"]]["is_pin"] and _is_leaving(leases, pin)
            )
            translations |= _translate(pin, choice, service, routes, is_vacant=is_vacant, expires=expires)
        for found in (found for found in resting.values() if hides or found.endpoint["is_hidden"]):
            choice = targets.choose_for_hidden(found)
            translations |= _translate(get_pin(found), choice, service, routes, is_vacant=False, expires=True)
    return translations


def _translate_for_members(leases: Leases, service: str, own: list[Attached]) -> dict[str, Translation]:
    """Lead ordinary clients from each vacant address of a member to the one that it has now."""
    translations: dict[str, Translation] = {}
    for pin in _iter_idle(leases, service):
        if pin["address"] in leases.occupants or not (member := leases.leases[pin["address"]]["member"]):
            continue
        targets = [get_pin(found) for found in own if leases.find_member(found) == member] or [
            Pin(address=address, address6=lease["address6"])
            for address, lease in leases.leases.items()
            if (lease["service"], lease.get("member")) == (service, member) and not lease["is_idle"]
        ]
        # Among the replicas on one host, nothing tells which had the address.
        if len(targets) == 1:
            choice = Choice(targets[0], targets[0])
            translations |= _translate(pin, choice, service, {}, is_vacant=True, expires=False)
    audience = list_ordinary_clients(leases, service) if translations else []
    return {address: wanted | {"audience": audience} for address, wanted in translations.items()}


def _is_leaving(leases: Leases, pin: Pin) -> bool:
    return any(found.endpoint["is_hidden"] for found in leases.occupants[pin["address"]])


def _iter_idle(leases: Leases, service: str) -> Iterator[Pin]:
    """Yield a service's idle addresses, except for those that a stranger has taken."""
    for address, lease in leases.leases.items():
        if lease["service"] == service and lease["is_idle"] and not list_strangers(leases, address):
            yield Pin(address=address, address6=lease["address6"])


def list_strangers(leases: Leases, address: str) -> list[Attached]:
    """Return the containers that have a leased address, and don't belong to its service."""
    owner = leases.project, leases.leases[address]["service"]
    return [
        found
        for found in leases.occupants.get(address, ())
        if (found.endpoint["project"], found.endpoint["service"]) != owner
    ]


def _translate(
    source: Pin, choice: Choice, service: str, routes: Mapping[str, str], *, is_vacant: bool, expires: bool
) -> dict[str, Translation]:
    target, successor = (pin or Pin(address="", address6="") for pin in choice)
    changes_routes = routes.get(source["address"]) != routes.get(target["address"])
    return {
        source[family]: Translation(
            address=target[family],
            successor=successor[family],
            expires=expires,
            service=service,
            is_vacant=is_vacant,
            changes_routes=changes_routes,
        )
        for family in FAMILIES
        if source[family] and target[family] not in ("", source[family])
    }


def choose_holders(leases: Leases) -> Iterator[tuple[str, Pin]]:
    """Yield each vacant address that Docker might give away, with the host that is to hold it."""
    attached, networks = leases.fleet.list_attached(leases.network), leases.fleet.networks[leases.network]
    present = {e["address"]: host for host, e in attached if e["holds_for"] == leases.project}
    for address, lease in leases.leases.items():
        if lease["is_pin"] or not lease["is_idle"] or address in leases.occupants:
            continue
        able = [host for host, network in networks.items() if can_choose(network, address)]
        # A swarm keeps the addresses of a node that is down, and a skipped host may have the holder.
        if address not in present and (leases.skips_hosts or not able):
            able = [host for host in able if not networks[host]["is_overlay"] or host == lease["host"]]
        placed = leases.placement["services"].get(lease["service"], ())
        if host := present.get(address) or next((h for h in (*placed, *able) if h in able), ""):
            yield host, Pin(address=address, address6=lease["address6"])
