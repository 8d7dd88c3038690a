"""What a host's deployed policy lets its probes expect."""

from __future__ import annotations

import os
import time
from binascii import crc32
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING

from .policy import CONTAINERS, EGRESS, ICMP, POLICY_FILE, TCP, UDP, Denial, End, Policy, read_policy
from .records import Endpoint
from .routed_config import parse_config

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

CONFIG_FILE = "/var/lib/overweave/routed/config.json"
DNS, MOST_NAMED = 53, 3
UNTESTED = Denial(EGRESS, ())
"""For a probe that must not be sent, because its answer would prove nothing."""


class Expectations:
    """Two hosts have the same rules if they have the same ``digest``."""

    def __init__(self, policy: Policy) -> None:
        self.policy, self.digest = policy, f"{crc32(repr(policy.rules).encode()):08x}"
        self._range = ip_network(policy.config.subnet)
        # Only its terms give a container rights, so one verdict serves all that have the same.
        self._anywhere = str(self._range.network_address)
        self._denial = lru_cache(maxsize=1 << 14)(policy.denial)
        self.named = lru_cache(maxsize=1 << 12)(self._named)

    def host(self, name: str) -> Endpoint:
        """This host, as its containers see it."""
        config = self.policy.config
        address, address6, *_ = (*config.gateways(config.number), "")
        return Endpoint(name, name, network=config.network, address=address, address6=address6)

    def terms(self, of_container: Iterable[str]) -> tuple[str, ...]:
        """Only those that a selector has leave the host: labels may be secret."""
        return tuple(sorted(self.policy.terms.intersection(of_container)))

    def denial(
        self, client: Endpoint | str, server: Endpoint | str, port: int, kind: str = TCP
    ) -> Denial | None:
        """An end is a container, a `host`, or an address. ``kind`` is the protocol."""
        return self._denial(self._end(client), self._end(server), kind, port)

    def _end(self, end: Endpoint | str) -> End:
        if isinstance(end, str):
            return End(end)
        return End(self._anywhere, frozenset(end.terms)) if end.container else End(end.address)

    def outward(self, client: Endpoint, address: str, port: int) -> Denial | None:
        """Of a SYN to a host or to a target of the inventory; of a ping without a ``port``."""
        if ip_address(address) in self._range:
            return UNTESTED
        denial = self.denial(client, address, port, TCP if port else ICMP)
        # A dropped ping would be among the policy's drops, and name servers may be exempt.
        return UNTESTED if denial and port in (0, DNS) else denial

    def by_own_host(
        self, server: Endpoint, port: int, address: str, proxy: Callable[[], object]
    ) -> Denial | None:
        """Of a host's SYN to a ``port`` of a container that it publishes at an ``address``. If docker-proxy
        runs, the ``proxy`` calls from the gateway. It serves loopback, and IPv6 before Docker 27."""
        by_proxy, by_nat = self.denial(self.host(""), server, port), self.denial(address, server, port)
        is_loopback = ip_address(address).is_loopback
        if by_proxy == by_nat or not (is_loopback or ":" in address) or not proxy():
            return by_nat
        return by_proxy if is_loopback else UNTESTED

    def resolves(self, client: Endpoint, servers: Iterable[str]) -> bool:
        """Whether a container may ask these name servers, as far as their addresses tell."""
        others = (server for server in servers if not ip_address(server).is_loopback)
        return not any(ip_address(at) in self._range or self.denial(client, at, DNS, UDP) for at in others)

    def _named(
        self, direction: str, own: tuple[str, ...], other: tuple[str, ...], protocol: str = TCP
    ) -> list[int]:
        """A few ports that the rules of one end name, first those for the other end. 0 stands for all of UDP
        or ICMP."""
        allows = sorted(
            self.policy.allowing(direction, frozenset(own)) or (),
            key=lambda allow: allow.kind == CONTAINERS and not set(allow.values).issubset(other),
        )
        ports = (
            span.first
            for allow in allows
            for span in allow.ports
            if span.protocol == protocol and (span.first or protocol != TCP)
        )
        return list(dict.fromkeys(ports))[:MOST_NAMED]


def with_policy(endpoints: Iterable[Endpoint], address: str) -> Endpoint | None:
    """A container may leave by another network, and have its published ports there. No policy holds then."""
    return next((one for one in endpoints if one.policy and one.address == address), None)


class Deployed:
    """Follows the host's files. ``changed`` is when it last saw other rules than before."""

    def __init__(self, policy_file: str = POLICY_FILE, config_file: str = CONFIG_FILE) -> None:
        self.changed = float("-inf")
        self._files = policy_file, config_file
        self._written: list[int] | None = None
        self._expected: Expectations | None = None

    def read(self) -> Expectations | None:
        """None without a policy."""
        try:
            written = [os.stat(path).st_ctime_ns for path in self._files]
        except OSError:
            written = []
        if written != self._written:
            before, self._expected = self._expected, self._load() if written else None
            if self._written is not None and (before and before.digest) != (
                self._expected and self._expected.digest
            ):
                self.changed = time.monotonic()
            self._written = written
        return self._expected

    def _load(self) -> Expectations | None:
        rules = read_policy(self._files[0])[1]
        try:
            with open(self._files[1], "rb") as file:
                return Expectations(Policy(rules, parse_config(file.read()))) if rules else None
        except (OSError, ValueError):
            return None
