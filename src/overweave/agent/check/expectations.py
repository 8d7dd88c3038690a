"""Predicts which probes the policy deployed on a host allows, and which it denies."""

from __future__ import annotations

import os
import time
from binascii import crc32
from functools import lru_cache
from ipaddress import ip_address
from typing import TYPE_CHECKING

from overweave.agent.model.policy import (
    CONTAINERS,
    EGRESS,
    ICMP,
    POLICY_FILE,
    TCP,
    UDP,
    ConnectionEnd,
    Denial,
    Policy,
    read_policy,
)
from overweave.agent.model.records import Endpoint
from overweave.agent.model.routed_config import parse_routed_config

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

CONFIG_FILE = "/var/lib/overweave/routed/config.json"
DNS_PORT, MAX_RULE_PORTS = 53, 3
UNTESTED = Denial(EGRESS, ())
"""The verdict for a probe that must not be sent, because its answer would prove nothing."""


class PolicyExpectations:
    """A predictor of which probes the network's firewall policy will allow, and which it will deny.

    Two hosts have the same rules if they have the same ``digest``.
    """

    def __init__(self, policy: Policy) -> None:
        self.policy, self.digest = policy, f"{crc32(repr(policy.rules).encode()):08x}"
        self.networks = tuple(policy.config.networks.values())
        # Only its terms give a container rights, so one verdict serves all that have the same.
        self._anywhere = policy.config.subnet.partition("/")[0]
        self._denial = lru_cache(maxsize=1 << 14)(policy.find_denial)
        self.named = lru_cache(maxsize=1 << 12)(self._list_rule_ports)

    def host(self, name: str, network: str = "") -> Endpoint:
        """Return an endpoint for this host as its containers on a network see it, with the gateway addresses.
        The default is the main network."""
        config = self.policy.config
        segment = config.find_segment(network)
        gateways = segment.list_gateways(config.number) if segment else config.gateways(config.number)
        address, address6, *_ = (*gateways, "")
        return Endpoint(name, name, network=network or config.network, address=address, address6=address6)

    def filter_selector_terms(self, container_terms: Iterable[str]) -> tuple[str, ...]:
        """Return those of a container's terms (its name and labels) that a selector of the policy uses. Only
        these leave the host, because labels may be secret."""
        return tuple(sorted(self.policy.terms.intersection(container_terms)))

    def find_denial(
        self, client: Endpoint | str, server: Endpoint | str, port: int, kind: str = TCP
    ) -> Denial | None:
        """Return why the policy denies a connection, or None if it is allowed.

        Each end is a container, the host, or an address. ``kind`` is the protocol.
        """
        return self._denial(self._to_policy_end(client), self._to_policy_end(server), kind, port)

    def _to_policy_end(self, end: Endpoint | str) -> ConnectionEnd:
        """Convert a container, a host or a bare address to the client or server that policy rules match."""
        if isinstance(end, str):
            return ConnectionEnd(end)
        return (
            ConnectionEnd(self._anywhere, frozenset(end.terms))
            if end.container
            else ConnectionEnd(end.address)
        )

    def find_outbound_denial(self, client: Endpoint, address: str, port: int) -> Denial | None:
        """Return why the policy forbids a container to connect to an address outside the network, or None
        if it is allowed. Port 0 means a ping, and any other a TCP connection.

        Return `UNTESTED` if no probe should be sent: for an address inside the network, and for a
        forbidden ping or DNS connection.
        """
        if self.policy.is_inside(address):
            return UNTESTED
        denial = self.find_denial(client, address, port, TCP if port else ICMP)
        # A dropped ping would be among the policy's drops, and name servers may be exempt.
        return UNTESTED if denial and port in (0, DNS_PORT) else denial

    def find_published_port_denial(
        self, server: Endpoint, port: int, address: str, is_proxy_running: Callable[[], object]
    ) -> Denial | None:
        """Return why the policy forbids this host to reach the container ``port`` that it publishes at
        ``address``, or None if it is allowed.

        The policy sees the gateway as the client if docker-proxy relays the connection, and ``address``
        otherwise. A running proxy relays loopback connections, and before Docker 27 also IPv6. Return
        `UNTESTED` if the verdict would depend on the Docker version.
        """
        by_proxy, by_nat = (
            self.find_denial(self.host(""), server, port),
            self.find_denial(address, server, port),
        )
        is_loopback = ip_address(address).is_loopback
        if by_proxy == by_nat or not (is_loopback or ":" in address) or not is_proxy_running():
            return by_nat
        return by_proxy if is_loopback else UNTESTED

    def can_query_name_servers(self, client: Endpoint, servers: Iterable[str]) -> bool:
        """Return whether a container may query these name servers, judging by their addresses."""
        remote_servers = (server for server in servers if not ip_address(server).is_loopback)
        return not any(
            self.policy.is_inside(address) or self.find_denial(client, address, DNS_PORT, UDP)
            for address in remote_servers
        )

    def _list_rule_ports(
        self, direction: str, terms: tuple[str, ...], peer_terms: tuple[str, ...], protocol: str = TCP
    ) -> list[int]:
        """Return a few ports that a container's ingress or egress rules allow. Port 0 stands for all of
        UDP or ICMP.

        ``terms`` are the container's name and labels, and ``peer_terms`` those of the container at the
        other end. Ports that are allowed only for containers other than that peer come last.
        """
        allows = sorted(
            self.policy.list_allowed_peers(direction, frozenset(terms)) or (),
            key=lambda allow: allow.kind == CONTAINERS and not set(allow.values).issubset(peer_terms),
        )
        ports = (
            span.first
            for allow in allows
            for span in allow.ports
            if span.protocol == protocol and (span.first or protocol != TCP)
        )
        return list(dict.fromkeys(ports))[:MAX_RULE_PORTS]


def find_policy_endpoint(endpoints: Iterable[Endpoint], address: str) -> Endpoint | None:
    """Return the endpoint with this address if its network has a firewall policy, or else None.

    A container's egress and published ports may use its address on a different network, to which the
    policy does not apply.
    """
    return next((endpoint for endpoint in endpoints if endpoint.policy and endpoint.address == address), None)


class DeployedPolicy:
    """The policy in the host's files, reloaded when they change. ``changed`` is the time when different rules
    were last seen."""

    def __init__(self, policy_file: str = POLICY_FILE, config_file: str = CONFIG_FILE) -> None:
        self.changed = float("-inf")
        self._files = policy_file, config_file
        self._written: list[int] | None = None
        self._expected: PolicyExpectations | None = None

    def read(self) -> PolicyExpectations | None:
        """Return the expectations for the current policy, or None if no policy is deployed."""
        try:
            change_times = [os.stat(path).st_ctime_ns for path in self._files]
        except OSError:
            change_times = []
        if change_times != self._written:
            before, self._expected = self._expected, self._load_expectations() if change_times else None
            if self._written is not None and (before and before.digest) != (
                self._expected and self._expected.digest
            ):
                self.changed = time.monotonic()
            self._written = change_times
        return self._expected

    def _load_expectations(self) -> PolicyExpectations | None:
        """Build the predictor from the policy and config files. Return None without rules or a readable
        config."""
        rules = read_policy(self._files[0])[1]
        try:
            with open(self._files[1], "rb") as file:
                return PolicyExpectations(Policy(rules, parse_routed_config(file.read()))) if rules else None
        except (OSError, ValueError):
            return None
