"""The inventory's ``networks:``: checks what is given, and works out what each host is to have."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import AddressValueError, IPv4Address, IPv4Network
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from overweave.core.declared_networks import (
    BRIDGE,
    IPVLAN,
    LABEL,
    MACVLAN,
    ON_PARENT,
    OVERLAY,
    Joining,
    Subnet,
    WantedNetwork,
)
from overweave.core.errors import InventoryError
from overweave.core.model import ENCRYPTED, MTU_OPTION, Fleet
from overweave.core.printable import one_line

from . import address_ranges
from .fields import CautiousModel, Choice, Flag, HostName, Model, Mtu, Name, Net, Number, Text, read_word

INTERFACE = r"^[A-Za-z0-9][A-Za-z0-9_-]{0,14}$"
MODES = {MACVLAN: ("bridge", "private", "vepa", "passthru"), IPVLAN: ("l2", "l3", "l3s")}
PREDEFINED = ("bridge", "host", "none", "docker_gwbridge", "ingress")
OURS = "io.overweave."
LONGEST = 15
"""The longest name of an interface: the kernel's IFNAMSIZ without the zero at its end."""


def parse_range(value: object) -> IPv4Network:
    """A part of a subnet in CIDR form; host bits must be zero. Raises `ValueError`."""
    text = str(value).strip()
    wrong = f"'{one_line(text, 60)}' is not a range such as 10.0.0.64/26"
    if "/" not in text:
        raise ValueError(wrong)
    try:
        return IPv4Network(text)
    except ValueError as e:
        raise ValueError(wrong if isinstance(e, AddressValueError) else f"{wrong}: {e}") from None


def parse_address(value: object) -> IPv4Address:
    """Raises `ValueError`."""
    try:
        return IPv4Address(str(value).strip())
    except AddressValueError:
        raise ValueError(f"'{one_line(str(value), 60)}' is not an IPv4 address") from None


_Range = Annotated[IPv4Network, BeforeValidator(parse_range)]
_Address = Annotated[IPv4Address, BeforeValidator(parse_address)]
_Interface = Annotated[str, Field(pattern=INTERFACE), BeforeValidator(read_word)]


class GivenSubnet(Model):
    subnet: Net
    gateway: _Address | None = None
    range: _Range | None = None
    slots: Annotated[Number, Field(ge=1, le=4096)] | None = None
    ranges: dict[HostName, _Range] = {}
    reserved: dict[Name, _Address] = {}


class GivenContainer(Model):
    host: HostName
    name: Name
    aliases: list[Name] = []
    address: _Address | None = None


def _as_given_subnet(value: object) -> object:
    """A subnet on its own is short for a mapping with ``subnet`` alone."""
    return {"subnet": value} if isinstance(value, str) else value


_Subnet = Annotated[GivenSubnet, BeforeValidator(_as_given_subnet, json_schema_input_type=GivenSubnet | Net)]


class GivenNetwork(CautiousModel):
    if_omitted = {"hosts": "all hosts"}

    driver: Annotated[Literal["overlay", "bridge", "macvlan", "ipvlan"], Choice]
    hosts: Annotated[list[HostName], Field(min_length=1)] | None = None
    subnets: list[_Subnet] = []
    mtu: Mtu | None = None
    internal: Flag = False
    attachable: Flag = True
    encrypted: Flag = False
    labels: dict[Text, Text] = {}
    options: dict[Text, Text] = {}
    parent: _Interface | None = None
    parents: dict[HostName, _Interface] = {}
    vlan: Annotated[Number, Field(ge=1, le=4094)] | None = None
    mode: Annotated[str, Choice] | None = None
    shim: Flag = False
    containers: list[GivenContainer] = []


def wanted_networks(given_networks: Mapping[str, GivenNetwork], fleet: Fleet) -> tuple[WantedNetwork, ...]:
    """Raises `InventoryError` if a network contradicts itself, another one or the hosts."""
    networks = tuple(_wanted_network(name, network, fleet) for name, network in given_networks.items())
    _refuse_overlaps(networks, fleet)
    _refuse_shared_parents(networks)
    return networks


def _wanted_network(name: str, network: GivenNetwork, fleet: Fleet) -> WantedNetwork:
    at = f"networks.{name}"
    if name in (*PREDEFINED, fleet.network.name):
        what = "the overlay of `network:`" if name == fleet.network.name else "a network of the engine's own"
        raise InventoryError(at, f"is the name of {what}", hint="choose another name")
    _refuse_other_drivers(at, network, fleet)
    hosts = tuple(network.hosts or fleet.names)
    for where, names in ((f"{at}.hosts", hosts), (f"{at}.parents", network.parents)):
        refuse_unknown(where, names, fleet.names)
    parents = {}
    if network.driver in ON_PARENT:
        for host in hosts:
            base = network.parents.get(host) or network.parent
            if base is None:
                raise InventoryError(
                    f"{at}.parent", f"is missing for {host}", hint="name the interface that the network is on"
                )
            parents[host] = f"{base}.{network.vlan}" if network.vlan else base
            if len(parents[host]) > LONGEST:
                raise InventoryError(
                    f"{at}.vlan", f"{parents[host]} is longer than the {LONGEST} characters of an interface"
                )
    subnets = tuple(
        _cut_subnet(f"{at}.subnets.{number}", subnet, network, hosts)
        for number, subnet in enumerate(network.subnets)
    )
    values: dict[str, Any] = {
        **{key: value for key, value in network if key not in ("parent", "vlan")},
        "hosts": hosts,
        "subnets": subnets,
        "parents": parents,
        "mode": network.mode or "",
        "containers": tuple(_wanted_containers(f"{at}.containers", network, hosts, subnets)),
    }
    return WantedNetwork(name, **values)


def only_in_swarm(path: str) -> InventoryError:
    return InventoryError(
        path,
        "works in Swarm mode only: with a cluster store containers fail to join",
        hint="remove it, or say `backend: swarm`",
    )


def _refuse_other_drivers(at: str, network: GivenNetwork, fleet: Fleet) -> None:
    """Refuses keys that do not apply to the driver, and options that have a key of their own."""
    only: dict[str, tuple[tuple[str, ...], str]] = {
        **dict.fromkeys(("parent", "parents", "vlan", "mode", "shim"), (ON_PARENT, "macvlan and ipvlan")),
        "mtu": ((OVERLAY, BRIDGE), "overlay and bridge: others have their parent's"),
        "attachable": ((OVERLAY,), "overlay"),
        "encrypted": ((OVERLAY,), "overlay"),
    }
    for key, (drivers, meant) in only.items():
        if key in network.model_fields_set and network.driver not in drivers:
            raise InventoryError(
                f"{at}.{key}", f"is for {meant}", hint=f"remove it, or change `driver: {network.driver}`"
            )
    if network.encrypted and not fleet.in_swarm:
        raise only_in_swarm(f"{at}.encrypted")
    if network.mode is not None and network.mode not in MODES[network.driver]:
        raise InventoryError(
            f"{at}.mode",
            f"'{one_line(network.mode, 60)}' is none of {network.driver}",
            hint=f"take one of {', '.join(MODES[network.driver])}",
        )
    keys = {MTU_OPTION: "mtu", ENCRYPTED: "encrypted", "parent": "parent"}
    keys |= {f"{driver}_mode": "mode" for driver in ON_PARENT}
    for option in network.options:
        if option in keys:
            raise InventoryError(
                f"{at}.options.{option}", f"is set by `{keys[option]}:`", hint="give it there"
            )
    for label in network.labels:
        if label.startswith(OURS):
            raise InventoryError(f"{at}.labels.{label}", f"{OURS}* are Overweave's own", hint=f"as {LABEL}")
    if network.driver in ON_PARENT and not network.subnets:
        raise InventoryError(
            f"{at}.subnets",
            "is missing: each engine would choose another one, on one wire",
            hint="give the subnet that the hosts share, as in [10.0.50.0/24]",
        )
    if network.shim and network.internal:
        raise InventoryError(f"{at}.shim", "would give an internal network egress", hint="remove one of them")
    if network.shim and network.driver == MACVLAN and network.mode not in (None, "bridge"):
        raise InventoryError(
            f"{at}.shim", f"reaches nobody in mode {network.mode}", hint="remove it, or `mode: bridge`"
        )


def refuse_unknown(where: str, names: Sequence[str] | Mapping[str, object], known: Sequence[str]) -> None:
    for name in names:
        if name not in known:
            raise InventoryError(
                where, f"'{one_line(name, 60)}' is no host", hint=f"hosts: {', '.join(known)}"
            )
    if len(set(names)) < len(names):
        raise InventoryError(where, "has a host twice", hint="name each host once")


def _cut_subnet(at: str, wanted: GivenSubnet, network: GivenNetwork, hosts: Sequence[str]) -> Subnet:
    gateway = wanted.gateway or next(iter(wanted.subnet.hosts()))
    inside = {f"{at}.gateway": gateway, **{f"{at}.reserved.{n}": a for n, a in wanted.reserved.items()}}
    for where, address in inside.items():
        if not wanted.subnet.network_address < address < wanted.subnet.broadcast_address:
            raise InventoryError(where, f"{address} is no address of a host in {wanted.subnet}")
    for name, address in wanted.reserved.items():
        if address == gateway:
            raise InventoryError(f"{at}.reserved.{name}", "is the gateway, which nobody gives out anyway")
    if wanted.range and not wanted.range.subnet_of(wanted.subnet):
        raise InventoryError(f"{at}.range", f"{wanted.range} is not in {wanted.subnet}")
    if network.driver not in ON_PARENT:
        for key in ("slots", "ranges"):
            if key in wanted.model_fields_set:
                raise InventoryError(
                    f"{at}.{key}", "is for macvlan and ipvlan, whose engines share a subnet", hint="remove it"
                )
        same = dict.fromkeys(hosts, wanted.range) if wanted.range else {}
        return Subnet(wanted.subnet, gateway, same, wanted.reserved)
    refuse_unknown(f"{at}.ranges", wanted.ranges, hosts)
    whole = wanted.range or wanted.subnet
    try:
        if len(hosts) == 1 and not wanted.slots and not wanted.ranges:
            parts = {hosts[0]: whole}
        else:
            parts = address_ranges.cut_subnet(whole, hosts, wanted.ranges, wanted.slots)
        if network.shim and wanted.subnet in parts.values():
            raise ValueError("a shim needs a part of the subnet: give `range` or `slots`")
        taken = (gateway, *wanted.reserved.values())
        # Reserved even if nobody asks for a shim yet: an existing network can't reserve an address later.
        kept = parts if network.shim else address_ranges.with_room(wanted.subnet, parts, taken)
        shims = {h: address_ranges.last_usable(wanted.subnet, p, taken) for h, p in kept.items()}
    except ValueError as e:
        raise InventoryError(at, str(e)) from e
    return Subnet(wanted.subnet, gateway, parts, wanted.reserved, shims)


def _wanted_containers(
    at: str, network: GivenNetwork, hosts: Sequence[str], subnets: Sequence[Subnet]
) -> Iterator[Joining]:
    listed: set[tuple[str, str]] = set()
    fixed: dict[tuple[str, IPv4Address], str] = {}
    for number, container in enumerate(network.containers):
        where = f"{at}.{number}"
        refuse_unknown(f"{where}.host", (container.host,), hosts)
        if (container.host, container.name) in listed:
            raise InventoryError(
                where, f"{container.name} of {container.host} is given twice", hint="keep one of them"
            )
        listed.add((container.host, container.name))
        if container.address is not None:
            _refuse_address(f"{where}.address", container.host, container.address, subnets, network)
            # Bridges on different hosts may use the same addresses.
            key = (container.host if network.driver == BRIDGE else "", container.address)
            if key in fixed:
                raise InventoryError(f"{where}.address", f"{container.address} is {fixed[key]}'s already")
            fixed[key] = container.name
        address = str(container.address) if container.address is not None else ""
        yield Joining(container.host, container.name, tuple(container.aliases), address)


def _refuse_address(
    where: str, host: str, address: IPv4Address, subnets: Sequence[Subnet], network: GivenNetwork
) -> None:
    subnet = next((s for s in subnets if address in s.subnet), None)
    if subnet is None:
        known = ", ".join(str(s.subnet) for s in subnets) or "a subnet that is given"
        raise InventoryError(where, f"{address} is not in {known}")
    if address in (subnet.subnet.network_address, subnet.subnet.broadcast_address, subnet.gateway):
        raise InventoryError(where, f"{address} is no container's in {subnet.subnet}")
    kept = {**subnet.reserved, **{f"{name} itself": shim for name, shim in subnet.shims.items()}}
    for name, other in kept.items():
        if address == other:
            raise InventoryError(where, f"{address} is reserved for {name}")
    for other_host, part in subnet.ranges.items():
        if network.driver in ON_PARENT and other_host != host and address in part:
            raise InventoryError(
                where,
                f"{address} is in the range of {other_host}, which may give it to another container",
                hint=f"take one of {subnet.ranges[host]}, or one that is in no host's range",
            )


def _refuse_overlaps(networks: Sequence[WantedNetwork], fleet: Fleet) -> None:
    """Refuses two networks of one host with addresses in common: routes would lead to only one of them."""
    checked = [(fleet.network.name, fleet.network.subnet, fleet.names)]
    for network in networks:
        for number, wanted in enumerate(network.subnets):
            for name, subnet, hosts in checked:
                if subnet.overlaps(wanted.subnet) and set(hosts) & set(network.hosts):
                    raise InventoryError(
                        f"networks.{network.name}.subnets.{number}",
                        f"{wanted.subnet} overlaps {subnet} of {name}",
                        hint="choose another subnet",
                    )
            checked.append((network.name, wanted.subnet, network.hosts))


def _refuse_shared_parents(networks: Sequence[WantedNetwork]) -> None:
    """Engines refuse a second network on an interface: ``is already using parent interface``."""
    seen: dict[tuple[str, str], str] = {}
    for network in networks:
        for place in network.parents.items():
            host, parent = place
            if place in seen:
                raise InventoryError(
                    f"networks.{network.name}.parent",
                    f"{parent} of {host} is {seen[place]}'s already: an engine has one network on each",
                    hint="give it a VLAN of its own with `vlan:`, or more subnets to one network",
                )
            seen[place] = network.name
