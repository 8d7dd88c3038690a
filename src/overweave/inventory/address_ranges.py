"""Divides a subnet into one range for each host, so that no two hosts give out the same address. Pure.

On a macvlan or ipvlan network, each engine gives out addresses by itself, and does not know what the others
have given out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import pairwise

DEFAULT_SLOT_COUNTS = (16, 64, 256, 1024)
"""If the inventory gives no `slots`, the smallest of these that is enough for all hosts. So hosts can be
added later without changing the other ranges."""
MIN_RANGE_SIZE = 4
"""The fewest addresses in a range that leave some for containers."""


def choose_slot_count(host_count: int) -> int:
    """Return the number of equal per-host ranges to divide a subnet into: the smallest of
    `DEFAULT_SLOT_COUNTS` that is at least ``host_count``. Raises `ValueError` if none is."""
    for count in DEFAULT_SLOT_COUNTS:
        if host_count <= count:
            return count
    raise ValueError(
        f"{host_count} hosts are more than {DEFAULT_SLOT_COUNTS[-1]} ranges: give them yourself with `ranges`"
    )


def divide_subnet(
    subnet: IPv4Network, hosts: Sequence[str], fixed: Mapping[str, IPv4Network], slots: int | None
) -> dict[str, IPv4Network]:
    """Return a range of ``subnet`` for each host: its ``fixed`` range, or else one of ``slots`` equal parts.

    The part follows from the host's place in ``hosts``, so a host that is added at the end changes no other
    range. Raises `ValueError` with a message that says what would be right.
    """
    ranges = dict(fixed)
    unassigned = [name for name in hosts if name not in fixed]
    if unassigned:
        count = slots or choose_slot_count(len(hosts))
        if count & (count - 1):
            raise ValueError(f"{count} slots are no power of two, as in 4, 8 or 16")
        if count < len(hosts):
            raise ValueError(f"{count} slots are not enough for {len(hosts)} hosts")
        length = subnet.prefixlen + count.bit_length() - 1
        size = subnet.num_addresses // count
        if size < MIN_RANGE_SIZE:
            raise ValueError(
                f"{subnet} has {subnet.num_addresses} addresses, too few for {count} ranges: give fewer "
                "`slots`, a larger subnet, or `ranges`"
            )
        first = int(subnet.network_address)
        for number, name in enumerate(hosts):
            if name not in fixed:
                ranges[name] = IPv4Network((first + number * size, length))
    for name, part in ranges.items():
        if not part.subnet_of(subnet):
            raise ValueError(f"{part} of {name} is not in {subnet}")
    sorted_ranges = sorted(ranges.items(), key=lambda item: (int(item[1].network_address), item[1].prefixlen))
    for (name, part), (other, next_) in pairwise(sorted_ranges):
        if part.overlaps(next_):
            raise ValueError(
                f"{part} of {name} and {next_} of {other} overlap: both would give out the same addresses"
            )
    return {name: ranges[name] for name in hosts if name in ranges}


def select_ranges_with_room(
    subnet: IPv4Network, parts: Mapping[str, IPv4Network], taken: Sequence[IPv4Address]
) -> dict[str, IPv4Network]:
    """Return those per-host ranges (``parts``) that have two free addresses: one for the host and one for
    a container.

    ``taken`` addresses are not free. A range that is the whole ``subnet`` is left out.
    """
    unusable = {subnet.network_address, subnet.broadcast_address, *taken}
    return {
        host: part
        for host, part in parts.items()
        if part != subnet and part.num_addresses - sum(address in part for address in unusable) > 1
    }


def find_last_usable_address(
    subnet: IPv4Network, part: IPv4Network, taken: Sequence[IPv4Address]
) -> IPv4Address:
    """Return the last address of a range that is not ``taken``, and is neither the subnet's own nor its
    broadcast address.

    Raises `ValueError` if there is none.
    """
    unusable = {subnet.network_address, subnet.broadcast_address, *taken}
    for number in range(int(part.broadcast_address), int(part.network_address) - 1, -1):
        if (address := IPv4Address(number)) not in unusable:
            return address
    raise ValueError(f"{part} has no address left for the host itself")
