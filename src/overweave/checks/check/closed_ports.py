"""Tells a published port that a firewall closes to other hosts from one that Docker's own rules drop."""

from __future__ import annotations

from ipaddress import IPv4Address
from typing import NamedTuple

from overweave.agent.model.docker_insides import CHAIN_PREFIX, USER_CHAIN
from overweave.agent.model.records import LISTED_PORT, REMOTE_PORT, Published, Result
from overweave.checks.preflight.forwarding import find_forwarding_stops
from overweave.core.findings import Outage
from overweave.core.ip import is_ipv6
from overweave.fleet.layers import get_caused_outages
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.net import firewall, forwarding
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops
from overweave.remote.firewall.remedy import describe_rule, find_dropping_chain
from overweave.remote.firewall.rules import Packet, Table


class _HostFilters(NamedTuple):
    tables: tuple[Table, ...]
    forwards_nothing: bool


class ClosedPorts:
    """Decides whether unreachable published ports are closed on purpose.

    ``rules`` describes the rule that drops each closed port, where one is known.
    """

    def __init__(self, session: Session, facts: FleetFacts) -> None:
        self.rules: dict[tuple[str, int], str] = {}
        self._hosts, self._facts = dict(session.hosts), facts
        self._own = choose_underlay_addresses(facts)[0]
        self._read: dict[str, _HostFilters] = {}

    def is_intended(self, result: Result, port: Published) -> bool:
        """Return whether a published port that another host failed to reach is closed on purpose. Record
        the dropping rule in ``rules``, if one is found.

        Docker adds an accept rule for every port that it publishes. Unless that rule is missing, the drop
        is attributed to a deliberate firewall: a rule on the host, or a security group in front of it. The
        port of a listed visit is never meant to close, nor is one on a host that forwards nothing.
        """
        if result.check not in (REMOTE_PORT, LISTED_PORT):
            return False
        if self._read_host(result.target_host).forwards_nothing:
            return False
        first = min(self._find_dropping_rules(result, port), key=lambda drop: not drop.certain, default=None)
        if first is None:
            return result.check == REMOTE_PORT
        verb = "drops" if first.certain else "may drop"
        self.rules[result.target_id, result.port] = f"{describe_rule(first)} {verb} it"
        return result.check == REMOTE_PORT and not (first.certain and is_docker_rule_missing(first))

    def _read_host(self, host: str) -> _HostFilters:
        if host not in self._read:
            answers = ask_all(self._hosts[host], firewall.question, forwarding.question)
            rules = answers[firewall.question]
            stops = find_forwarding_stops(self._facts, host, answers[forwarding.question], rules)
            is_stopped = any(Outage.FORWARDING in get_caused_outages(stop) for stop in stops)
            self._read[host] = _HostFilters(rules.tables, is_stopped)
        return self._read[host]

    def _find_dropping_rules(self, result: Result, port: Published) -> list[PacketDrop]:
        """Return the target host's firewall rules that may drop a probe of this published port."""
        host = result.target_host
        source, target = self._own.get(result.source_host), self._own.get(host)
        if not source or not target or not port.inner_address or is_ipv6(source.address + port.inner_address):
            return []
        inner, interfaces = IPv4Address(port.inner_address), self._facts.hosts[host].interfaces.all
        bridge = next((i.name for i in interfaces if any(inner in a.network for a in i.addresses)), "")
        ends = IPv4Address(source.address), inner
        packet = Packet("tcp", *ends, port.inner_port, target.interface, forwarded_to=bridge, dnat=True)
        return list(find_packet_drops(self._read_host(host).tables, packet)) if bridge else []


def is_docker_rule_missing(drop: PacketDrop) -> bool:
    """Whether a packet is dropped because Docker's rule that accepts it is missing."""
    chain = find_dropping_chain(drop)
    in_filter = (drop.table.family, drop.table.name) == ("ip", "filter")
    return in_filter and (not chain or (chain.startswith(CHAIN_PREFIX) and chain != USER_CHAIN))
