"""The containers of a routed network, as hosts announce them, and the names that they have."""

from __future__ import annotations

import json
import re
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.record_json import load_json_text

from .dns_server import AAAA, MX, PTR, A, DnsQuestion, Record, encode_name, is_single_label

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from overweave.agent.model.segments import Segment

    from .policy_digests import TermDigests

MAX_NAME_BYTES, MAX_HOST_NAME_BYTES = 254, 128
"""Bytes of a name in a question, without its last zero: for containers, and for hosts."""
MAX_CONTAINERS, MAX_NAMES = 20_000, 100
"""Of one host, and of one container."""
VALID_DNS_NAME = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")
NOT_READY_TERM = "!ready"
"""Announced among a container's terms, where an older agent ignores it: no policy has such a term."""
SEGMENT_TERM = "!segment="


class RoutedContainer(NamedTuple):
    """A container on one network of a routed fleet.

    Only the container's own host knows the last four fields listed here.

    - ``names``: its DNS names, beginning with the container's own name.
    - ``terms``: its name and labels, for the selectors of a network policy.
    - ``is_ready``: false if it is stopping or hidden by an update, or has a health check that it does not
      pass.
    - ``segment``: the number of the network's segment; 0 for the main network.
    - ``port``: the name of the bridge port to which it is attached.
    - ``published``: its published ports, each as (protocol, host address or "" for all, host port, container
      port).
    - ``networks``: its networks, in the order in which Docker searches them for a name.
    - ``links``: its Docker links, each as (alias, network, name of the target).
    """

    addresses: tuple[str, ...]
    names: tuple[str, ...]
    terms: tuple[str, ...] = ()
    port: str = ""
    published: tuple[tuple[str, str, int, int], ...] = ()
    is_ready: bool = True
    networks: tuple[str, ...] = ()
    links: tuple[tuple[str, str, str], ...] = ()
    segment: int = 0


def select_valid_names(names: Iterable[str]) -> tuple[str, ...]:
    """Return the names that DNS can carry, in lower case. An alias may be any text."""
    lower = dict.fromkeys(name.lower() for name in names if len(name) < MAX_NAME_BYTES)
    return tuple(name for name in lower if VALID_DNS_NAME.fullmatch(name) and name != "localhost")[:MAX_NAMES]


def encode_containers(
    containers: Iterable[RoutedContainer],
    terms: frozenset[str],
    digests: TermDigests | None = None,
    segments: Iterable[Segment] = (),
) -> bytes:
    """Encode this host's containers as JSON for the other hosts.

    Labels may be secret, so only the selector strings that the policy uses (``terms``) go in clear, and
    others only as keyed ``digests``.
    """
    listed, identities = [], {segment.number: segment.identity for segment in segments}
    for container in containers:
        identity = identities.get(container.segment, container.segment)
        announced = [f"{SEGMENT_TERM}{identity}"] if identity else []
        announced += (term for term in container.terms if term in terms)
        if digests and container.terms:
            announced.append(digests.conceal(container.terms))
        listed.append(
            (
                container.addresses,
                container.names,
                *announced,
                *(() if container.is_ready else (NOT_READY_TERM,)),
            )
        )
    return json.dumps(listed, separators=(",", ":")).encode()


def parse_containers(
    body: bytes, slices: Sequence[IPv4Network | IPv6Network], segments: Sequence[Segment] = ()
) -> list[RoutedContainer]:
    """Parse the JSON container list that another host sent. Raises `ValueError`, also for an address outside
    that host's subnets, ``slices``.

    Containers that fit none of the ``segments`` are left out: the other host may have an outdated or a
    newer network, even with the same name, number and subnet.
    """
    try:
        listed = load_json_text(body)
        if not isinstance(listed, list) or len(listed) > MAX_CONTAINERS:
            raise ValueError(f"it is no list of at most {MAX_CONTAINERS} containers")
        containers = [
            RoutedContainer(
                tuple(map(str, addresses)),
                select_valid_names(names),
                tuple(str(term) for term in terms if not term.startswith((NOT_READY_TERM, SEGMENT_TERM))),
                is_ready=NOT_READY_TERM not in terms,
                segment=next((int(t[len(SEGMENT_TERM) :]) for t in terms if t.startswith(SEGMENT_TERM)), 0),
            )
            for addresses, names, *terms in listed
        ]
    except (TypeError, AttributeError) as e:
        raise ValueError("it is no list of containers") from e
    subnets = {0: slices, **{s.identity: list(map(ip_network, s.ranges)) for s in segments}}
    numbers = {segment.identity: segment.number for segment in segments}
    fitting = []
    for container in (container for container in containers if container.segment in subnets):
        strays = [text for text in container.addresses if not _is_within(text, subnets[container.segment])]
        if not strays:
            fitting.append(container._replace(segment=numbers.get(container.segment, 0)))
        elif not container.segment:
            raise ValueError(f"{strays[0]} is not in its slice")
    return fitting


def _is_within(text: str, subnets: Iterable[IPv4Network | IPv6Network]) -> bool:
    """Return whether a text is the usual form of an address in one of the subnets. Raises `ValueError`."""
    # Packet filters get this text, and Python takes any for the zone of an address.
    address = ip_address(text.replace("%", "?"))
    return str(address) == text and any(address in subnet for subnet in subnets)


class _NameOwner(NamedTuple):
    """One container behind a DNS name: its address records, and whether it is ready for traffic."""

    records: tuple[Record, ...]
    is_ready: bool


class _HostNames(NamedTuple):
    """The DNS data of one host's containers: the owners of each name, and the PTR record of each reverse
    name."""

    owners: dict[bytes, list[_NameOwner]]
    pointers: dict[bytes, Record]


class DnsZone:
    """The DNS records of all hosts' containers on one network. One thread changes them, and any may read."""

    def __init__(self, network: str) -> None:
        self.suffix = encode_name(network)
        self._hosts: dict[int, _HostNames] = {}

    def replace_host(self, number: int, containers: Iterable[RoutedContainer]) -> None:
        """Replace all DNS records of the host with this ``number`` by those of ``containers``."""
        names = _HostNames({}, {})
        for container in containers:
            addresses = [ip_address(address) for address in container.addresses]
            records = tuple((A if address.version == 4 else AAAA, address.packed) for address in addresses)
            owner, encoded = _NameOwner(records, container.is_ready), list(map(encode_name, container.names))
            for name in encoded:
                names.owners.setdefault(name, []).append(owner)
            if encoded and len(qualified_name := encoded[0] + self.suffix) <= MAX_NAME_BYTES:
                names.pointers.update(
                    {encode_name(a.reverse_pointer): (PTR, qualified_name + b"\0") for a in addresses}
                )
        self._hosts = {**self._hosts, number: names}

    def find(self, name: bytes, *, lists_all: bool = False) -> list[Record]:
        """Return the addresses of a container's name or alias. If no replica is ready, all count: members
        of a cluster become healthy only when they have found each other."""
        owners = [owner for host in self._hosts.values() for owner in host.owners.get(name, ())]
        ready = [owner for owner in owners if owner.is_ready or lists_all]
        return [record for owner in ready or owners for record in owner.records]

    def find_qualified(self, name: bytes) -> list[Record]:
        """Return the records of NAME.NETWORK, or of the reverse name of an address."""
        if name.endswith(self.suffix) and (records := self.find(name[: -len(self.suffix)])):
            return records
        return [host.pointers[name] for host in self._hosts.values() if name in host.pointers]

    def find_for_host(self, name: bytes) -> list[Record]:
        """Return the records for a query from the host itself. Bare aliases with dots are not resolved, since
        they could shadow a public domain."""
        return self.find(name) if name and is_single_label(name) else self.find_qualified(name)

    def list_host_names(self, number: int) -> Iterator[bytes]:
        """Yield the DNS names, including reverse names, by which hosts can look up the containers of the host
        with this ``number``."""
        owners, pointers = self._hosts[number]
        names = (*filter(is_single_label, owners), *(name + self.suffix for name in owners), *pointers)
        return (name for name in names if len(name) <= MAX_HOST_NAME_BYTES)


class NameDirectory:
    """Decides which DNS names a container sees.

    - ``zones``: the DNS zone of each routed network, by network name.
    - ``local_names``: the names on this host's other networks, by network. The Docker engine answers queries
      for those.
    """

    def __init__(self, zones: Mapping[str, DnsZone]) -> None:
        self.zones = zones
        self.local_names: Mapping[str, frozenset[bytes]] = {}

    def resolve(self, client: RoutedContainer, question: DnsQuestion) -> list[Record]:
        """Return the records that answer a DNS question of the container ``client``, or an empty list to
        leave the question to Docker's resolver.

        The search order is Docker's: the container's ``--link`` aliases, the plain name on each of the
        container's networks, and then NAME.NETWORK.
        """
        name, networks = question.name, client.networks
        for alias, network, target in client.links:
            if name in (encode_name(alias), encode_name(f"{alias}.{network}")):
                name, networks = encode_name(target), (network,)
                break
        # The first member to be healthy must not hide the others from each other.
        seeks_fellows = not client.is_ready and name in map(encode_name, client.names)
        for network in networks:
            if network not in self.zones:
                if name in self.local_names.get(network, ()):
                    return []
            elif records := self.zones[network].find(name, lists_all=seeks_fellows):
                # As in Docker, an alias such as example.com hides only the addresses of that domain.
                return records if is_single_label(name) or question.kind in (A, AAAA, MX) else []
        for network in networks:
            if network in self.zones and (records := self.zones[network].find_qualified(name)):
                return records
        return []
