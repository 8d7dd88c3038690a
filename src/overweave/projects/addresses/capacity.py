"""Finds the networks that have fewer addresses than a change needs for its containers. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import NamedTuple

from overweave.agent.model.addresses import HostNetwork
from overweave.agent.model.records import RESERVED_ADDRESSES
from overweave.core.errors import Refused
from overweave.core.wording import format_count


class Occupancy(NamedTuple):
    """A network after a change.

    - ``by_host``: its addresses on each host, with only the endpoints that the change leaves as they are.
    - ``containers``: how many of the change's services run on each host.
    - ``surges``: the hosts on which an update starts a container before it stops one.
    - ``further_subnets``: those with which an overlay goes on when its first is full.
    """

    name: str
    by_host: Mapping[str, HostNetwork]
    containers: Counter[str]
    surges: Collection[str] = ()
    further_subnets: Sequence[IPv4Network] = ()
    is_new: bool = False


def refuse_overfull(network: Occupancy, *, has_balancers: bool) -> Iterator[Refused]:
    """Refuse a network on which some container would get no address. A swarm ``has_balancers``: each host
    takes an address for one."""
    is_overlay = any(own["is_overlay"] for own in network.by_host.values())
    for hosts in [[*network.by_host]] if is_overlay else [[host] for host in network.by_host]:
        first = network.by_host[hosts[0]]
        pool = IPv4Network(first["subnet" if is_overlay else "dynamic"])
        size = _count_usable(pool, first) + sum(
            more.num_addresses - RESERVED_ADDRESSES for more in network.further_subnets
        )
        staying = [
            endpoint
            for host in hosts
            for endpoint in network.by_host[host]["endpoints"]
            if is_overlay or IPv4Address(endpoint["address"]) in pool
        ]
        users = sum(endpoint["is_client"] for endpoint in staying)
        anchors = len(hosts) if network.is_new else len(staying) - users
        of_hosts = anchors + len(hosts) * (is_overlay and has_balancers)
        own = sum(network.containers[host] for host in hosts)
        spare = int(any(host in network.surges for host in hosts))
        if own and own + users + of_hosts + spare > size:
            where = f"its subnet {pool}" if is_overlay else f"this host's part {pool} of {first['span']}"
            uses = [f"{own + users} for containers", f"{of_hosts} for {format_count(len(hosts), 'host')}"]
            uses += ["1 for an update that starts first"] * spare
            option = "" if network.is_new else ", and add --replace-network to `up`"
            yield Refused(
                f"network {network.name} is too small: {where} has {size} addresses, and "
                f"{own + users + of_hosts + spare} are needed ({', '.join(uses)})",
                host="" if is_overlay else hosts[0],
                hint=f"give it a larger `subnet`{option}; or run fewer containers",
            )


def _count_usable(pool: IPv4Network, network: HostNetwork) -> int:
    subnet = IPv4Network(network["subnet"])
    # Docker takes the first address for a gateway unless it is told another.
    reserved = {*map(IPv4Address, network["reserved"])} or {subnet.network_address + 1}
    unusable = {subnet.network_address, subnet.broadcast_address, *reserved}
    return pool.num_addresses - sum(address in pool for address in unusable)
