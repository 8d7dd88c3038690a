"""Writes the keys of an overlay to the cluster store as engines do. `records` reads them.

Engines that find these keys continue to use the network as if they had never been missing, without a restart
(measured on 20.10.5). Fields that engines never read again stay empty: the ports, which belong to the
gateway's endpoint, and the name that the container's interface had before it was moved into the container.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network
from typing import Any

from overweave.core.frozen import frozen
from overweave.core.model import MTU_OPTION, VXLAN_OVERHEAD
from overweave.remote.facts.parsing import text

from . import address_mask
from .address_mask import WORD, AddressMask, number_of
from .records import ENDPOINTS, NETWORKS, OVERLAYS, ROOT, SUBNETS
from .remembered import Joined, Segment

BASE = f"{ROOT}network/v1.0/"
COUNTS = f"{BASE}endpoint_count/"
VNIS = f"{BASE}idm/vxlan-id/"
CONFIG = f"{BASE}ipam/default/config/GlobalDefault/"
SPACE = "GlobalDefault"
FIRST_VNI = 256
VNI_COUNT = (1 << 24) - FIRST_VNI
DEFAULT_MTU = 1500


@frozen
class Overlay:
    """An overlay, combined from what all hosts know. ``options`` are those of the driver."""

    id: str
    name: str
    segments: tuple[Segment, ...]
    joined: tuple[Joined, ...]
    options: Mapping[str, str]
    internal: bool
    created: str


def network_key(id_: str) -> str:
    return f"{NETWORKS}{id_}/"


def overlay_key(id_: str) -> str:
    return f"{OVERLAYS}{id_}/"


def count_key(id_: str) -> str:
    return f"{COUNTS}{id_}/"


def endpoint_key(network: str, id_: str) -> str:
    return f"{ENDPOINTS}{network}/{id_}/"


def mask_key(subnet: IPv4Network) -> str:
    return f"{SUBNETS}{subnet}/"


def network(wanted: Overlay) -> bytes:
    generic: dict[str, Any] = {
        "com.docker.network.enable_ipv6": False,
        "com.docker.network.generic": dict(wanted.options),
    }
    if wanted.internal:
        generic["com.docker.network.internal"] = True
    config = [
        {"PreferredPool": str(s.subnet), "SubPool": "", "Gateway": "", "AuxAddresses": None}
        for s in wanted.segments
    ]
    info = [{"IPAMData": _ipam_data(s), "PoolID": f"{SPACE}/{s.subnet}"} for s in wanted.segments]
    return _bytes(
        {
            "addrSpace": SPACE,
            "attachable": False,
            "configFrom": "",
            "configOnly": False,
            **({"created": wanted.created} if wanted.created else {}),
            "enableIPv6": False,
            "generic": generic,
            "id": wanted.id,
            "inDelete": False,
            "ingress": False,
            "internal": wanted.internal,
            "ipamOptions": None,
            "ipamType": "default",
            "ipamV4Config": _json(config),
            "ipamV4Info": _json(info),
            "labels": None,
            "loadBalancerIP": "",
            "loadBalancerMode": "NAT",
            "name": wanted.name,
            "networkType": "overlay",
            "persist": True,
            "postIPv6": False,
            "scope": "global",
        }
    )


def _ipam_data(segment: Segment) -> str:
    gateway = f"{segment.gateway}/{segment.subnet.prefixlen}"
    return _json({"AddressSpace": SPACE, "Gateway": gateway, "Pool": str(segment.subnet)})


def overlay(wanted: Overlay) -> bytes:
    """The record of the overlay driver."""
    return _bytes(
        {
            "mtu": int(wanted.options.get(MTU_OPTION, 0)),
            "secure": False,
            "subnets": [
                {"SubnetIP": str(s.subnet), "GwIP": f"{s.gateway}/{s.subnet.prefixlen}", "Vni": s.vni}
                for s in wanted.segments
            ],
        }
    )


def endpoint(joined: Joined, subnet: IPv4Network, locator: str) -> bytes:
    """``locator`` is the address that the container's engine advertises."""
    return _bytes(
        {
            "anonymous": joined.anonymous,
            "disableResolution": False,
            "ep_iface": {
                "addr": f"{joined.address}/{subnet.prefixlen}",
                "dstPrefix": "eth",
                "mac": joined.mac,
                "routes": None,
                "srcName": "",
                "v4PoolID": f"{SPACE}/{subnet}",
                "v6PoolID": "",
            },
            "exposed_ports": [],
            "generic": {
                "com.docker.network.endpoint.exposedports": [],
                "com.docker.network.portmap": [],
            },
            "id": joined.endpoint,
            "ingressPorts": None,
            "joinInfo": {"StaticRoutes": None, "disableGatewayService": False},
            "loadBalancer": False,
            "locator": locator,
            "myAliases": list(joined.aliases),
            "name": joined.container,
            "sandbox": joined.sandbox,
            "svcAliases": None,
            "svcID": "",
            "svcName": "",
            "virtualIP": "<nil>",
        }
    )


def count(endpoints: int) -> bytes:
    return _bytes({"Count": endpoints})


def vnis(old: bytes | None, used: Iterable[int]) -> bytes:
    """The mask of the assigned VNIs: those of ``old``, and ``used``. A VNI that a user chose outside the
    engines' range has no place in it. Raises `ValueError` if ``old`` is no mask."""
    numbers = [vni - FIRST_VNI for vni in used if 0 <= vni - FIRST_VNI < VNI_COUNT]
    return _with(old, _empty("vxlan-id", VNI_COUNT), numbers)


def mask(old: bytes | None, subnet: IPv4Network, used: Iterable[str]) -> bytes:
    """The mask of the assigned addresses in a subnet. Raises `ValueError` if ``old`` is no mask, or an
    address is outside the subnet."""
    size = subnet.num_addresses
    ends = (0, size - 1)
    numbers = [number_of(address, subnet) for address in used]
    return _with(old, _empty(f"{SPACE}/{subnet}", size), [*ends, *numbers])


def pools(old: bytes | None, subnets: Iterable[IPv4Network]) -> bytes:
    """The list of the subnets that networks have. Raises `ValueError` if ``old`` makes no sense."""
    try:
        raw: Any = json.loads(old) if old is not None else {"Scope": "global", "Subnets": {}}
        listed: dict[str, Any] = {**(raw["Subnets"] or {})}
    except (LookupError, TypeError, RecursionError) as e:
        raise ValueError(f"it is no list of subnets: {type(e).__name__}") from e
    missing = {f"{SPACE}/{subnet}": subnet for subnet in subnets if f"{SPACE}/{subnet}" not in listed}
    if old is not None and not missing:
        return old
    parent = {"AddressSpace": "", "Subnet": "", "ChildSubnet": ""}
    listed |= {
        key: {"ParentKey": parent, "Pool": str(subnet), "RefCount": 1} for key, subnet in missing.items()
    }
    return _bytes(raw | {"Subnets": listed})


def pools_there(value: bytes) -> set[IPv4Network]:
    """The IPv4 subnets in a value of `CONFIG`. Raises `ValueError` if it makes no sense."""
    try:
        subnets = [text(entry["Pool"]) for entry in (json.loads(value)["Subnets"] or {}).values()]
    except (LookupError, TypeError, AttributeError, RecursionError) as e:
        raise ValueError(f"it is no list of subnets: {type(e).__name__}") from e
    return {IPv4Network(subnet) for subnet in subnets if ":" not in subnet}


def options_of(segments: Iterable[Segment], wanted: Mapping[str, str]) -> dict[str, str]:
    """The options of an overlay, with the MTU of its vxlan devices. ``wanted`` are the options that are
    already known."""
    options = {key: value for key, value in wanted.items() if key != MTU_OPTION}
    underlay = min((s.mtu for s in segments), default=DEFAULT_MTU - VXLAN_OVERHEAD) + VXLAN_OVERHEAD
    return options | ({MTU_OPTION: str(underlay)} if underlay != DEFAULT_MTU else {})


def _empty(id_: str, bits: int) -> AddressMask:
    return AddressMask(id_, bits, bits, ((0, -(-bits // WORD)),))


def _with(old: bytes | None, empty: AddressMask, numbers: Iterable[int]) -> bytes:
    mask = address_mask.parse_mask(old) if old is not None else empty
    new = address_mask.with_taken(mask, numbers)
    return old if old is not None and new == mask else address_mask.value_of(new)


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def _bytes(value: object) -> bytes:
    return _json(value).encode()
