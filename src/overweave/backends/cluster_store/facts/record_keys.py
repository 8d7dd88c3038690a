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
from overweave.remote.facts.base.parsing import require_text
from overweave.remote.facts.store import address_mask
from overweave.remote.facts.store.address_mask import WORD_BITS, AddressMask, compute_address_offset
from overweave.remote.facts.store.records import (
    ENDPOINTS_PREFIX,
    LIBNETWORK_PREFIX,
    NETWORKS_PREFIX,
    OVERLAYS_PREFIX,
    SUBNETS_PREFIX,
)

from .local_overlays import OverlayConnection, OverlaySubnet

VNI_MASK_KEY = f"{LIBNETWORK_PREFIX}idm/vxlan-id/"
IPAM_CONFIG_KEY = f"{LIBNETWORK_PREFIX}ipam/default/config/GlobalDefault/"
ADDRESS_SPACE = "GlobalDefault"
FIRST_VNI = 256
VNI_COUNT = (1 << 24) - FIRST_VNI
DEFAULT_MTU = 1500


@frozen
class RebuiltOverlay:
    """An overlay network, reconstructed from what all hosts know about it.

    - ``segments``: its subnets.
    - ``joined``: the endpoints of its containers.
    - ``options``: the options of the overlay driver.
    """

    id: str
    name: str
    segments: tuple[OverlaySubnet, ...]
    joined: tuple[OverlayConnection, ...]
    options: Mapping[str, str]
    internal: bool
    created: str


def format_network_key(network_id: str) -> str:
    """Return the cluster store key of libnetwork's definition of a network."""
    return f"{NETWORKS_PREFIX}{network_id}/"


def format_overlay_key(network_id: str) -> str:
    """Return the cluster store key of the overlay driver's data for a network."""
    return f"{OVERLAYS_PREFIX}{network_id}/"


def format_endpoint_key(network_id: str, endpoint_id: str) -> str:
    return f"{ENDPOINTS_PREFIX}{network_id}/{endpoint_id}/"


def format_address_mask_key(subnet: IPv4Network) -> str:
    """Return the cluster store key of a subnet's bitmap of assigned addresses."""
    return f"{SUBNETS_PREFIX}{subnet}/"


def encode_network_record(wanted: RebuiltOverlay) -> bytes:
    """Encode an overlay's definition as the JSON that libnetwork keeps in the cluster store."""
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
    info = [
        {"IPAMData": _encode_ipam_data(s), "PoolID": f"{ADDRESS_SPACE}/{s.subnet}"} for s in wanted.segments
    ]
    return _to_json_bytes(
        {
            "addrSpace": ADDRESS_SPACE,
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
            "ipamV4Config": _to_compact_json(config),
            "ipamV4Info": _to_compact_json(info),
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


def _encode_ipam_data(segment: OverlaySubnet) -> str:
    """Encode a subnet and its gateway as libnetwork's IPAMData JSON."""
    gateway = f"{segment.gateway}/{segment.subnet.prefixlen}"
    return _to_compact_json({"AddressSpace": ADDRESS_SPACE, "Gateway": gateway, "Pool": str(segment.subnet)})


def encode_overlay_record(wanted: RebuiltOverlay) -> bytes:
    """Encode the overlay driver's record of a network: its MTU, subnets and VNIs."""
    return _to_json_bytes(
        {
            "mtu": int(wanted.options.get(MTU_OPTION, 0)),
            "secure": False,
            "subnets": [
                {"SubnetIP": str(s.subnet), "GwIP": f"{s.gateway}/{s.subnet.prefixlen}", "Vni": s.vni}
                for s in wanted.segments
            ],
        }
    )


def encode_endpoint_record(joined: OverlayConnection, subnet: IPv4Network, locator: str) -> bytes:
    """Encode libnetwork's record of a container's endpoint.

    ``locator`` is the address that the container's engine advertises.
    """
    return _to_json_bytes(
        {
            "anonymous": joined.anonymous,
            "disableResolution": False,
            "ep_iface": {
                "addr": f"{joined.address}/{subnet.prefixlen}",
                "dstPrefix": "eth",
                "mac": joined.mac,
                "routes": None,
                "srcName": "",
                "v4PoolID": f"{ADDRESS_SPACE}/{subnet}",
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


def merge_vni_mask(old: bytes | None, used: Iterable[int]) -> bytes:
    """Return the encoded mask of assigned VNIs: those in ``old``, plus ``used``.

    A VNI that a user chose outside the engines' range is left out. Raises `ValueError` if ``old`` is not a
    mask.
    """
    offsets = [vni - FIRST_VNI for vni in used if 0 <= vni - FIRST_VNI < VNI_COUNT]
    return _set_mask_bits(old, _make_empty_mask("vxlan-id", VNI_COUNT), offsets)


def merge_address_mask(old: bytes | None, subnet: IPv4Network, used: Iterable[str]) -> bytes:
    """Return the encoded mask of a subnet's assigned addresses: those in ``old``, plus ``used`` and the
    subnet's first and last.

    Raises `ValueError` if ``old`` is not a mask, or an address is outside the subnet.
    """
    size = subnet.num_addresses
    reserved = (0, size - 1)
    offsets = [compute_address_offset(address, subnet) for address in used]
    return _set_mask_bits(old, _make_empty_mask(f"{ADDRESS_SPACE}/{subnet}", size), [*reserved, *offsets])


def merge_ipam_pools(old: bytes | None, subnets: Iterable[IPv4Network]) -> bytes:
    """Return the encoded list of allocated subnets: those in ``old``, plus ``subnets``. Raises `ValueError`
    if ``old`` is malformed."""
    try:
        raw: Any = json.loads(old) if old is not None else {"Scope": "global", "Subnets": {}}
        listed: dict[str, Any] = {**(raw["Subnets"] or {})}
    except (LookupError, TypeError, RecursionError) as e:
        raise ValueError(f"it is no list of subnets: {type(e).__name__}") from e
    missing = {
        f"{ADDRESS_SPACE}/{subnet}": subnet for subnet in subnets if f"{ADDRESS_SPACE}/{subnet}" not in listed
    }
    if old is not None and not missing:
        return old
    parent = {"AddressSpace": "", "Subnet": "", "ChildSubnet": ""}
    listed |= {
        key: {"ParentKey": parent, "Pool": str(subnet), "RefCount": 1} for key, subnet in missing.items()
    }
    return _to_json_bytes(raw | {"Subnets": listed})


def parse_ipam_pools(value: bytes) -> set[IPv4Network]:
    """Return the IPv4 subnets in a value of `IPAM_CONFIG_KEY`. Raises `ValueError` if it is malformed."""
    try:
        subnets = [require_text(entry["Pool"]) for entry in (json.loads(value)["Subnets"] or {}).values()]
    except (LookupError, TypeError, AttributeError, RecursionError) as e:
        raise ValueError(f"it is no list of subnets: {type(e).__name__}") from e
    return {IPv4Network(subnet) for subnet in subnets if ":" not in subnet}


def derive_driver_options(
    segments: Iterable[OverlaySubnet], known_options: Mapping[str, str]
) -> dict[str, str]:
    """Return the known options of an overlay, with the MTU option derived from its VXLAN devices."""
    options = {key: value for key, value in known_options.items() if key != MTU_OPTION}
    underlay_mtu = min((s.mtu for s in segments), default=DEFAULT_MTU - VXLAN_OVERHEAD) + VXLAN_OVERHEAD
    return options | ({MTU_OPTION: str(underlay_mtu)} if underlay_mtu != DEFAULT_MTU else {})


def _make_empty_mask(id_: str, bits: int) -> AddressMask:
    """Return an allocation bitmap with ``bits`` entries, all free. ``id_`` is libnetwork's name for the
    bitmap, such as ``vxlan-id``."""
    return AddressMask(id_, bits, bits, ((0, -(-bits // WORD_BITS)),))


def _set_mask_bits(old: bytes | None, empty: AddressMask, offsets: Iterable[int]) -> bytes:
    """Set bits in the encoded mask ``old``, or in ``empty`` if there is none. Return ``old`` itself if
    nothing changes."""
    mask = address_mask.parse_mask(old) if old is not None else empty
    new = address_mask.mark_assigned(mask, offsets)
    return old if old is not None and new == mask else address_mask.encode_mask(new)


def _to_compact_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def _to_json_bytes(value: object) -> bytes:
    return _to_compact_json(value).encode()
