"""The addresses of a project's services, and how clients translate them. The tool shares these types.

Many programs look a name up only once. So each container is *pinned* to an address that only its service
gets, and the network's other containers send the service's *idle* addresses to those that serve.
"""

from __future__ import annotations

import json
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Dict, TypedDict

from .labels import ROUTED_LABEL
from .placement import STATE_FOLDER

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from .placement import ProjectRecord

HOLD_LABEL, HOLD_PREFIX = "io.overweave.hold", "overweave-hold-"
"""A *holder* is an idle container that keeps Docker from giving an address away. The label has the
project."""
BOOK_SUFFIX = ".addresses"
OWN_NETWORK_STACKS = ("runsc", "gvisor", "kata")
"""Runtimes whose containers' packets don't pass the rules of their namespace."""
SPARE_SECONDS = 120
"""How much longer than planned a container stays hidden from its clients, by name and by address. Then that
ends by itself, in case the run was cut off."""


class LeaseOfMember(TypedDict, total=False):
    """Only the lease of a service in a set has the number of its ``member``, which is 0 if nobody knows.

    Any other belongs to the replica on its host, or on the host that this has ``moved_to``. It
    ``has_fellows`` if the service had further hosts when it last had that one.
    """

    member: int
    has_fellows: bool
    moved_to: str


class Lease(LeaseOfMember):
    """An IPv4 address, with its IPv6 companion, that a service has or had.

    - ``host``, ``container``: where it was last.
    - ``is_pin``: Overweave has chosen it. Otherwise Docker has, and may give it to any container.
    - ``is_idle``: no container of the service has it any more.
    - ``changed``: when it was last taken or left, in seconds since the epoch. Of two copies, the later wins.
    """

    service: str
    host: str
    container: str
    address6: str
    is_pin: bool
    is_idle: bool
    changed: float


Book = Dict[str, Dict[str, Lease]]
"""A project's leases, by network and IPv4 address. Each host has a copy."""


class Endpoint(TypedDict):
    """A container on a network.

    - ``project``, ``service``: "" unless Compose has created it for a service.
    - ``address``, ``address6``: what it has, or will ask for. ``is_asked`` if Docker did not choose them.
    - ``is_ready``: it runs, and has passed its health check, if it has one.
    - ``is_hidden``: an update keeps requests from it.
    - ``is_client``: it runs, and is not one of Overweave's own.
    - ``age``: the seconds since a client's start.
    - ``holds_for``: the project, if it is a holder.
    - ``image``, ``image_id``: the name of the image from which it was created, and that image's ID.
    - ``routes``: a digest of its labels for proxies. ``reads_routes`` if it is such a proxy.
    - ``proxy``: the program, if nothing but a proxy runs in a client's namespace. Such a client
      ``takes_detours``, unless the inventory says otherwise.
    """

    container: str
    name: str
    project: str
    service: str
    address: str
    address6: str
    is_asked: bool
    state: str
    is_ready: bool
    is_hidden: bool
    is_client: bool
    age: float
    holds_for: str
    image: str
    image_id: str
    routes: str
    reads_routes: bool
    proxy: str
    takes_detours: bool


class HostNetwork(TypedDict):
    """One of the fleet's networks on a host.

    - ``span``: all its IPv4 addresses in the fleet. ``subnet`` has those that are valid on this host.
    - ``dynamic``, ``dynamic6``: those from which Docker chooses here.
    - ``reserved``: its gateways and auxiliary addresses.
    """

    is_overlay: bool
    span: str
    subnet: str
    dynamic: str
    dynamic6: str
    reserved: list[str]
    endpoints: list[Endpoint]


class Target(TypedDict):
    """Where a client's kernel sends an address. One that ``expires`` hides a container for a while."""

    address: str
    expires: bool


class Audience(TypedDict, total=False):
    """If a translation has an ``audience``, only the containers with these IDs get it."""

    audience: list[str]


class Translation(Target, Audience):
    """A `Target` for an address of a service. It ``is_vacant`` if no container has that address, and
    ``changes_routes`` if the one that has it differs from the target in its labels for proxies.

    A client that takes no detours is led to the ``successor`` instead, or nowhere if that is "".
    """

    service: str
    successor: str
    is_vacant: bool
    changes_routes: bool


class AddressSurvey(TypedDict):
    """What a host knows of addresses.

    - ``books``: those of all projects. ``records`` has only the surveyed ones.
    - ``tables``: by client, project and address.
    - ``detours``: by client and address, where the monitor has lately sent its calls instead.
    - ``unprotected``: by client, why it can't translate addresses.
    - ``holds``: by client and project, the fields of each `HeldPort`. The client "" is the host itself.
    """

    networks: dict[str, HostNetwork]
    books: dict[str, Book]
    records: dict[str, ProjectRecord]
    tables: dict[str, dict[str, dict[str, Target]]]
    detours: dict[str, dict[str, str]]
    unprotected: dict[str, str]
    holds: dict[str, Mapping[str, Sequence[Sequence[Any]]]]


class Claim(TypedDict):
    """A stopped container's wish for an address. ``inherited`` is that of its predecessor, or ""."""

    container: str
    network: str
    inherited: str


class Pin(TypedDict):
    address: str
    address6: str


class Question(TypedDict):
    """A host's request, in the middle of a step, to bring all hosts' translations up to date. The
    ``leaving`` containers are about to be removed."""

    claims: list[Claim]
    leaving: list[str]


Grants = Dict[str, Dict[str, Pin]]
"""The answer to a `Question`, by container and network. A claim for which no address is left is missing."""


def make_empty_survey() -> AddressSurvey:
    return AddressSurvey(networks={}, books={}, records={}, tables={}, detours={}, unprotected={}, holds={})


def can_pin(network: Any) -> bool:
    """Return whether a network spans hosts, given the engine's entry or the request that creates it."""
    is_fleet_wide = network["Driver"] == "overlay" or ROUTED_LABEL in (network.get("Labels") or {})
    return is_fleet_wide and any(":" not in pool["Subnet"] for pool in network["IPAM"].get("Config") or ())


def read_network(network: Any) -> HostNetwork:
    """Return the addresses of a network on which we `can_pin`, without its endpoints."""
    pools = {":" in pool["Subnet"]: pool for pool in reversed(network["IPAM"]["Config"])}
    pool, pool6, is_overlay = pools[False], pools.get(True, {"Subnet": ""}), network["Driver"] == "overlay"
    reserved = [pool.get("Gateway") or "", *(pool.get("AuxiliaryAddresses") or {}).values()]
    return HostNetwork(
        is_overlay=is_overlay,
        span=pool["Subnet"] if is_overlay else network["Labels"][ROUTED_LABEL],
        subnet=pool["Subnet"],
        dynamic=pool.get("IPRange") or pool["Subnet"],
        dynamic6=pool6.get("IPRange") or pool6["Subnet"],
        reserved=[address.partition("/")[0] for address in reserved if address],
        endpoints=[],
    )


def locate_book(project: str) -> str:
    return f"{STATE_FOLDER}/{project}{BOOK_SUFFIX}"


def parse_book(text: str | bytes) -> Book:
    """Return the book in a host's file. A damaged one counts as empty: the other hosts have copies."""
    try:
        return {
            network: {str(ip_address(address)): _parse_lease(lease) for address, lease in leases.items()}
            for network, leases in json.loads(text).items()
        }
    except (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError):
        return {}


def _parse_lease(saved: Any) -> Lease:
    lease = Lease(
        service=str(saved["service"]),
        host=str(saved["host"]),
        container=str(saved["container"]),
        address6=str(ip_address(saved["address6"])) if saved["address6"] else "",
        is_pin=bool(saved["is_pin"]),
        is_idle=bool(saved["is_idle"]),
        changed=float(saved["changed"]),
    )
    if "member" in saved:
        lease["member"] = int(saved["member"])
    if saved.get("has_fellows"):
        lease["has_fellows"] = True
    if "moved_to" in saved:
        lease["moved_to"] = str(saved["moved_to"])
    return lease


def get_home(lease: Lease) -> str:
    """Return the host of the replica that an address belongs to."""
    return lease.get("moved_to", lease["host"])


def list_member_addresses(book: Book) -> set[str]:
    """Return the addresses that members have or had."""
    leases = (entry for network in book.values() for entry in network.items() if "member" in entry[1])
    return {address for key, lease in leases for address in (key, lease["address6"]) if address}


def merge_books(books: Iterable[Book]) -> Book:
    """Return the latest lease of each address in several hosts' copies."""
    merged: Book = {}
    for network, leases in (entry for book in books for entry in book.items()):
        known = merged.setdefault(network, {})
        for address, lease in leases.items():
            if address not in known or known[address]["changed"] < lease["changed"]:
                known[address] = lease
    return merged


def compose_tables(
    project: str, translations: Mapping[str, Mapping[str, Translation]], networks: Mapping[str, HostNetwork]
) -> dict[str, dict[str, Target]]:
    """Return the table of each client on a host, given a project's translations by network."""
    tables: dict[str, dict[str, Target]] = {}
    for name, network in networks.items():
        for client in (endpoint for endpoint in network["endpoints"] if endpoint["is_client"]):
            table = tables.setdefault(client["container"], {})
            for address, wanted in translations.get(name, {}).items():
                if "audience" in wanted and client["container"] not in wanted["audience"]:
                    continue
                target = wanted["address"] if client["takes_detours"] else wanted["successor"]
                if target and (wanted["is_vacant"] or not _must_reach_occupant(client, project, wanted)):
                    table[address] = Target(address=target, expires=wanted["expires"])
    return tables


def _must_reach_occupant(client: Endpoint, project: str, translation: Translation) -> bool:
    """Return whether a client's calls must arrive at the container that has an address, even a hidden one.

    Replicas may form a cluster that nobody has listed. A proxy calls each container at the port and the path
    in its labels, which the target may not serve.
    """
    is_replica = (client["project"], client["service"]) == (project, translation["service"])
    return is_replica or (client["reads_routes"] and translation["changes_routes"])
