"""A network policy, and which connections it allows. The tool shares these types.

A container has *terms*: one for its name, and two for each label. A selector is some terms, and matches the
containers that have them all. So users' text is only ever compared, and never written into a packet filter.
"""

from __future__ import annotations

import json
import os
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

from .addresses import HOLD_LABEL
from .compose_insides import PROJECT_LABEL, SERVICE_LABEL
from .labels import PROBE_LABEL
from .record_json import load_json_text

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from .routed_config import RoutedConfig

POLICY_FILE = "/var/lib/overweave/routed/policy.json"
GATE_FILE = "/etc/systemd/system/overweave-policy.service"
INGRESS, EGRESS = "to", "from"
"""The key with which a rule selects its containers."""
ANYBODY, CONTAINERS, HOSTS, RANGES = "anybody", "containers", "hosts", "ranges"
TCP, UDP, ICMP = PROTOCOLS = "tcp", "udp", "icmp"
LAST_PORT = 65535
EVERY_CONTAINER = "every"
"""The term that each container of a user has. Overweave's own have none, so no rule cuts a proof off."""
OVERWEAVE_LABELS = (PROBE_LABEL, HOLD_LABEL, "io.overweave.anchor")
MAX_POLICY_RULES, MAX_POLICY_BYTES = 10_000, 4 << 20


def make_name_term(name: str) -> str:
    """Return the string ``name:NAME``, by which a policy rule selects a container by name."""
    return f"name:{name}"


def make_label_term(label: str) -> str:
    """Return the string by which a policy rule selects containers with a label, given as ``KEY=VALUE``, or as
    ``KEY`` for any value."""
    return f"label:{label}"


def build_container_terms(name: str, labels: Mapping[str, str]) -> frozenset[str]:
    """Return a container's terms: the strings, made of its name and labels, by which policy rules select it.
    Overweave's own containers have none."""
    if any(label in labels for label in OVERWEAVE_LABELS):
        return frozenset()
    # The key "role=db" would pass for a label with a value.
    texts = (text for key, value in labels.items() if "=" not in key for text in (key, f"{key}={value}"))
    return frozenset((EVERY_CONTAINER, make_name_term(name), *map(make_label_term, texts)))


class Ports(NamedTuple):
    """An inclusive range of ports of one protocol."""

    protocol: str
    first: int = 0
    last: int = LAST_PORT

    def __str__(self) -> str:
        if (self.first, self.last) == (0, LAST_PORT):
            return self.protocol
        if self.first == self.last:
            return f"{self.protocol}/{self.first}"
        return f"{self.protocol}/{self.first}-{self.last}"


class Allow(NamedTuple):
    """A peer with which a network policy rule allows connections.

    - ``kind``: the type of peer, which decides what ``values`` holds.
    - ``values``: a container selector, host names (empty for all hosts), or address ranges.
    - ``ports``: the allowed ports on the server's side; empty allows all protocols and ports.
    """

    kind: str = ANYBODY
    values: tuple[str, ...] = ()
    ports: tuple[Ports, ...] = ()

    def has_port(self, protocol: str, port: int) -> bool:
        """Return whether this entry allows the protocol and port. An entry without ports allows all."""
        return not self.ports or any(p.protocol == protocol and p.first <= port <= p.last for p in self.ports)


class Rule(NamedTuple):
    """A firewall rule that restricts the ingress or egress (``direction``) of the containers that match
    ``selector``. They may then talk only to the peers in the ``allow`` of a rule that selects them."""

    direction: str
    selector: tuple[str, ...]
    allow: tuple[Allow, ...] = ()


DENY_ALL_RULES = (Rule(INGRESS, (EVERY_CONTAINER,)), Rule(EGRESS, (EVERY_CONTAINER,)))
"""The rules that replace a policy that can't be read."""


def iter_selectors(rules: Iterable[Rule]) -> Iterator[tuple[str, ...]]:
    """Yield every container selector in the rules, including those of allowed peers."""
    for rule in rules:
        yield rule.selector
        yield from (allow.values for allow in rule.allow if allow.kind == CONTAINERS)


def describe_selector(selector: Iterable[str]) -> str:
    """Describe a selector in words, as in "label role=db and service api"."""
    keys = {
        make_label_term(f"{PROJECT_LABEL}="): "project:",
        make_label_term(f"{SERVICE_LABEL}="): "service:",
    }
    short = (
        next((new + t[len(old) :] for old, new in keys.items() if t.startswith(old)), t) for t in selector
    )
    return (
        " and ".join(term.replace(":", " ", 1) for term in short if term != EVERY_CONTAINER)
        or "every container"
    )


def format_policy_file(rules: Collection[Rule]) -> str:
    return "[\n" + ",\n".join(map(json.dumps, rules)) + "\n]\n"


def parse_policy(text: str | bytes) -> tuple[Rule, ...]:
    """Parse and validate the JSON of a policy file. Raises `ValueError`."""
    try:
        if len(text) <= MAX_POLICY_BYTES and isinstance(listed := load_json_text(text), list):
            return tuple(_parse_rule(*fields) for fields in listed)
    except (TypeError, ValueError):
        pass
    raise ValueError("this is no policy")


def _parse_rule(direction: Any, selector: Any, allow: Any) -> Rule:
    if direction not in (INGRESS, EGRESS) or not selector:
        raise ValueError
    return Rule(
        direction, _parse_string_list(selector), tuple(_parse_allowed_peer(*fields) for fields in allow)
    )


def _parse_allowed_peer(kind: Any, values: Any, ports: Any) -> Allow:
    spans = tuple(Ports(*item) for item in ports)
    valid = all(type(p.first) is type(p.last) is int and 0 <= p.first <= p.last <= LAST_PORT for p in spans)
    valid &= all(p.protocol in PROTOCOLS for p in spans) and kind in (ANYBODY, CONTAINERS, HOSTS, RANGES)
    if not valid or (kind == CONTAINERS and not values):
        raise ValueError
    for item in _parse_string_list(values) if kind == RANGES else ():
        ip_network(item.replace("%", "?"))
    return Allow(kind, _parse_string_list(values), spans)


def _parse_string_list(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise ValueError
    return tuple(value)


def read_policy(path: str = POLICY_FILE) -> tuple[bytes, tuple[Rule, ...]]:
    """Return the content of the host's policy file, and its rules.

    A damaged file gives deny-all rules. So does a missing file, if the systemd unit that blocks new
    containers for a policy is still installed.
    """
    text = b""
    try:
        with open(path, "rb") as file:
            text = file.read(MAX_POLICY_BYTES + 1)
        return text, parse_policy(text) or DENY_ALL_RULES
    except FileNotFoundError:
        return text, DENY_ALL_RULES if os.path.exists(GATE_FILE) else ()
    except (OSError, ValueError):
        return text, DENY_ALL_RULES


class ConnectionEnd(NamedTuple):
    """The client or server of a connection. Only a container has ``terms``: its name and labels, as policy
    rules match them."""

    address: str
    terms: frozenset[str] = frozenset()


class Denial(NamedTuple):
    """The reason why the policy denies a connection: the numbers, from 1, of the rules that apply to its
    client (egress) or server (ingress). None of these rules allows the connection."""

    direction: str
    numbers: tuple[int, ...]


class Policy:
    """The firewall rules of a routed fleet's networks, which decide whether a connection is allowed.

    ``terms`` are the container names and labels that any rule selects by; others don't matter.
    """

    def __init__(self, rules: tuple[Rule, ...], config: RoutedConfig) -> None:
        self.rules, self.config = rules, config
        self.terms = frozenset(term for selector in iter_selectors(rules) for term in selector)
        self._ranges = [ip_network(one) for one in config.all_ranges]
        self._list_gateways = lru_cache(maxsize=None)(config.list_all_gateways)
        self.selecting = lru_cache(maxsize=4096)(self._find_selecting_rules)

    def is_inside(self, address: str) -> bool:
        """Return whether an address is on one of the fleet's networks."""
        parsed = ip_address(address)
        return any(parsed in subnet for subnet in self._ranges)

    def _find_selecting_rules(self, direction: str, terms: frozenset[str]) -> tuple[int, ...]:
        """Return the numbers, from 1, of the ingress or egress rules that apply to a container with this name
        and these labels (``terms``)."""
        numbered = enumerate(self.rules, 1)
        return tuple(n for n, rule in numbered if rule.direction == direction and terms >= {*rule.selector})

    def list_allowed_peers(self, direction: str, terms: frozenset[str]) -> list[Allow] | None:
        """Return the peers and ports allowed to a container in one direction, or None if no rule selects it,
        so that everything is allowed."""
        numbers = self.selecting(direction, terms)
        return [allow for number in numbers for allow in self.rules[number - 1].allow] if numbers else None

    def list_host_addresses(self, direction: str, names: Collection[str]) -> list[str]:
        """Return the addresses by which an ingress or egress rule matches the named hosts, or all hosts if
        ``names`` is empty.

        These are the gateway addresses of the hosts' container subnets, from which hosts connect to
        containers. For egress, the hosts' own addresses are added. For ingress they are not, because a
        container that calls a published port also appears under its host's address.
        """
        hosts = [member for member in self.config.members if not names or member.name in names]
        underlay_addresses = [
            a for host in hosts for a in (host.address, host.address6) if a and direction == EGRESS
        ]
        return [
            *(gateway for host in hosts for gateway in self._list_gateways(host.number)),
            *underlay_addresses,
        ]

    def find_denial(
        self, client: ConnectionEnd, server: ConnectionEnd, protocol: str, port: int = 0
    ) -> Denial | None:
        """Return the rules that deny a connection, or None if it is allowed. Both ends have to allow it."""
        for direction, selected_end, peer in ((EGRESS, client, server), (INGRESS, server, client)):
            allows = self.list_allowed_peers(direction, selected_end.terms)
            if allows is not None and not any(
                allow.has_port(protocol, port) and self._matches_peer(direction, allow, peer)
                for allow in allows
            ):
                return Denial(direction, self.selecting(direction, selected_end.terms))
        return None

    def _matches_peer(self, direction: str, allow: Allow, peer: ConnectionEnd) -> bool:
        """Return whether ``peer`` is among the containers, hosts or outside address ranges that ``allow``
        names."""
        if allow.kind == CONTAINERS:
            return peer.terms >= {*allow.values}
        if allow.kind == HOSTS:
            return peer.address in self.list_host_addresses(direction, allow.values)
        if allow.kind == RANGES:
            # Addresses of the network change hands, so they give no rights.
            address = ip_address(peer.address)
            is_outside = not self.is_inside(peer.address)
            return is_outside and any(address in ip_network(allowed_range) for allowed_range in allow.values)
        return True
