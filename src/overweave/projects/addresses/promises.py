"""Finds, before any change, why clients may not follow a project's services. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from overweave.agent.model.addresses import can_pin, make_empty_survey, read_network
from overweave.core.wording import format_count
from overweave.network.planning.address_pools import is_in_pool, iter_free_addresses
from overweave.remote.steps import CreateNetwork, Step

from .decisions import AddressDecisions, AddressScope
from .fleet import FleetAddresses
from .leases import Leases


class Demand(NamedTuple):
    """A service is to have so many containers at once on a host and a network."""

    service: str
    host: str
    network: str
    containers: int


class Doubt(NamedTuple):
    """Why some clients on a network may lose a service, and what helps."""

    network: str
    note: str


def find_doubts(decided: AddressDecisions, demands: Sequence[Demand]) -> Iterator[Doubt]:
    """Yield the reasons for which clients may not follow the services that a run starts."""
    for name, leases in decided.leases.items():
        if not (own := [demand for demand in demands if demand.network == name]):
            continue
        if lacking := _count_lacking(leases, own):
            host, count = max(lacking.items(), key=lambda entry: entry[1])
            yield Doubt(
                name,
                f"the subnet of network {name} is too small: {format_count(count, 'container')}"
                f"{host and f' on {host}'} would get no lasting address, and clients may lose them at a "
                "restart. Give the network a larger `subnet`; if it exists, add --replace-network",
            )
        yield from (Doubt(name, note) for note in _describe_unprotected(decided, name))


def find_small_networks(project: str, demands: Sequence[Demand], steps: Iterable[Step]) -> Iterator[Doubt]:
    """Yield the doubts about the networks that some steps are yet to create."""
    surveys = {demand.host: make_empty_survey() for demand in demands}
    for step in (step for step in steps if isinstance(step, CreateNetwork) and can_pin(step.spec)):
        network = read_network(step.spec)
        for host in surveys.keys() if network["is_overlay"] else surveys.keys() & {step.host}:
            surveys[host]["networks"][step.name] = network
    return find_doubts(AddressDecisions(FleetAddresses(surveys, 0), project, AddressScope()), demands)


def _count_lacking(leases: Leases, demands: list[Demand]) -> Mapping[str, int]:
    """Return how many addresses each host's pool lacks. All hosts of an overlay share one, that of ""."""
    networks, wanted = leases.fleet.networks[leases.network], Counter[tuple[str, str]]()
    demands = [demand for demand in demands if demand.host in networks]
    pools = {"" if networks[d.host]["is_overlay"] else d.host: networks[d.host] for d in demands}
    for demand in demands:
        wanted["" if "" in pools else demand.host, demand.service] += demand.containers
    lacking = {}
    for pool, network in pools.items():
        owned = Counter(
            lease["service"]
            for address, lease in leases.leases.items()
            if lease["is_pin"]
            and is_in_pool(network, address)
            and not (leases.skips_hosts and lease["is_idle"])
        )
        needed = sum(max(0, count - owned[service]) for (at, service), count in wanted.items() if at == pool)
        free = len([*islice(iter_free_addresses(network, leases.list_taken()), needed)])
        if free < needed:
            lacking[pool] = needed - free
    return lacking


def _describe_unprotected(decided: AddressDecisions, network: str) -> Iterator[str]:
    for host, client in decided.fleet.iter_clients(network):
        if reason := decided.fleet.surveys[host]["unprotected"].get(client["container"]):
            yield (
                f"{client['name']} on {host} can't be told of new addresses, because {reason}. If it looks "
                "names up only once, restart it afterwards"
            )
