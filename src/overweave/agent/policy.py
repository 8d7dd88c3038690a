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

from .records import PROBE_LABEL, parse

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from .routed_config import Config

POLICY_FILE = "/var/lib/overweave/routed/policy.json"
GATE_FILE = "/etc/systemd/system/overweave-policy.service"
INGRESS, EGRESS = "to", "from"
"""The key with which a rule selects its containers."""
ANYBODY, CONTAINERS, HOSTS, RANGES = "anybody", "containers", "hosts", "ranges"
TCP, UDP, ICMP = PROTOCOLS = "tcp", "udp", "icmp"
LAST_PORT = 65535
EVERY = "every"
"""The term that each container of a user has. Overweave's own have none, so no rule cuts a proof off."""
OWN_LABELS = (PROBE_LABEL, "io.overweave.anchor")
PROJECT_LABEL, SERVICE_LABEL = "com.docker.compose.project", "com.docker.compose.service"
MOST_RULES, MOST_BYTES = 10_000, 4 << 20


def name_term(name: str) -> str:
    return f"name:{name}"


def label_term(label: str) -> str:
    """``label`` is ``KEY=VALUE``, or ``KEY`` for any value."""
    return f"label:{label}"


def terms_of(name: str, labels: Mapping[str, str]) -> frozenset[str]:
    if any(label in labels for label in OWN_LABELS):
        return frozenset()
    # The key "role=db" would pass for a label with a value.
    texts = (text for key, value in labels.items() if "=" not in key for text in (key, f"{key}={value}"))
    return frozenset((EVERY, name_term(name), *map(label_term, texts)))


class Ports(NamedTuple):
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
    """The other end of a connection, by its ``kind``: the ``values`` are a selector, hosts (none for all), or
    address ranges. ``ports`` are the server's; without any, all protocols are allowed."""

    kind: str = ANYBODY
    values: tuple[str, ...] = ()
    ports: tuple[Ports, ...] = ()

    def has_port(self, protocol: str, port: int) -> bool:
        return not self.ports or any(p.protocol == protocol and p.first <= port <= p.last for p in self.ports)


class Rule(NamedTuple):
    """In its ``direction``, the containers that it selects have only the connections that a rule allows."""

    direction: str
    selector: tuple[str, ...]
    allow: tuple[Allow, ...] = ()


CLOSED = (Rule(INGRESS, (EVERY,)), Rule(EGRESS, (EVERY,)))
"""In place of a policy that can't be read."""


def selectors_of(rules: Iterable[Rule]) -> Iterator[tuple[str, ...]]:
    for rule in rules:
        yield rule.selector
        yield from (allow.values for allow in rule.allow if allow.kind == CONTAINERS)


def describe(selector: Iterable[str]) -> str:
    """As in "label role=db and service api"."""
    keys = {label_term(f"{PROJECT_LABEL}="): "project:", label_term(f"{SERVICE_LABEL}="): "service:"}
    short = (
        next((new + t[len(old) :] for old, new in keys.items() if t.startswith(old)), t) for t in selector
    )
    return " and ".join(term.replace(":", " ", 1) for term in short if term != EVERY) or "every container"


def policy_text(rules: Collection[Rule]) -> str:
    return "[\n" + ",\n".join(map(json.dumps, rules)) + "\n]\n"


def parse_policy(text: str | bytes) -> tuple[Rule, ...]:
    """Raises `ValueError`."""
    try:
        if len(text) <= MOST_BYTES and isinstance(listed := parse(text), list):
            return tuple(_rule(*one) for one in listed)
    except (TypeError, ValueError):
        pass
    raise ValueError("this is no policy")


def _rule(direction: Any, selector: Any, allow: Any) -> Rule:
    if direction not in (INGRESS, EGRESS) or not selector:
        raise ValueError
    return Rule(direction, _texts(selector), tuple(_allow(*one) for one in allow))


def _allow(kind: Any, values: Any, ports: Any) -> Allow:
    spans = tuple(Ports(*one) for one in ports)
    valid = all(type(p.first) is type(p.last) is int and 0 <= p.first <= p.last <= LAST_PORT for p in spans)
    valid &= all(p.protocol in PROTOCOLS for p in spans) and kind in (ANYBODY, CONTAINERS, HOSTS, RANGES)
    if not valid or (kind == CONTAINERS and not values):
        raise ValueError
    for one in _texts(values) if kind == RANGES else ():
        ip_network(one.replace("%", "?"))
    return Allow(kind, _texts(values), spans)


def _texts(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list) or not all(isinstance(one, str) for one in value):
        raise ValueError
    return tuple(value)


def read_policy(path: str = POLICY_FILE) -> tuple[bytes, tuple[Rule, ...]]:
    """A host's file and its rules. A damaged file allows nothing, and so does a missing one if the host
    still has the policy's gate."""
    text = b""
    try:
        with open(path, "rb") as file:
            text = file.read(MOST_BYTES + 1)
        return text, parse_policy(text) or CLOSED
    except FileNotFoundError:
        return text, CLOSED if os.path.exists(GATE_FILE) else ()
    except (OSError, ValueError):
        return text, CLOSED


class End(NamedTuple):
    """One end of a connection. Only a container has ``terms``."""

    address: str
    terms: frozenset[str] = frozenset()


class Denial(NamedTuple):
    """The rules that select one end in this ``direction``, by their numbers from 1. None allows it."""

    direction: str
    numbers: tuple[int, ...]


class Policy:
    """The rules on one network. ``terms`` are those that any selector has: the others don't matter."""

    def __init__(self, rules: tuple[Rule, ...], config: Config) -> None:
        self.rules, self.config = rules, config
        self.terms = frozenset(term for selector in selectors_of(rules) for term in selector)
        self._ranges = [ip_network(one) for one in config.ranges]
        self.selecting = lru_cache(maxsize=4096)(self._selecting)

    def _selecting(self, direction: str, terms: frozenset[str]) -> tuple[int, ...]:
        numbered = enumerate(self.rules, 1)
        return tuple(n for n, rule in numbered if rule.direction == direction and terms >= {*rule.selector})

    def allowing(self, direction: str, terms: frozenset[str]) -> list[Allow] | None:
        """What a container may do in a direction; None if no rule selects it, so that it may do anything."""
        numbers = self.selecting(direction, terms)
        return [allow for number in numbers for allow in self.rules[number - 1].allow] if numbers else None

    def host_addresses(self, direction: str, names: Collection[str]) -> list[str]:
        """A host calls containers from the first address of its slice. Its own address does not prove that
        it is the caller: its containers have that, too, when they call a published port."""
        hosts = [member for member in self.config.members if not names or member.name in names]
        own = [a for host in hosts for a in (host.address, host.address6) if a and direction == EGRESS]
        return [*(gateway for host in hosts for gateway in self.config.gateways(host.number)), *own]

    def denial(self, client: End, server: End, protocol: str, port: int = 0) -> Denial | None:
        """None if the connection is allowed. Both ends have to allow it."""
        for direction, own, other in ((EGRESS, client, server), (INGRESS, server, client)):
            allows = self.allowing(direction, own.terms)
            if allows is not None and not any(
                allow.has_port(protocol, port) and self._matches(direction, allow, other) for allow in allows
            ):
                return Denial(direction, self.selecting(direction, own.terms))
        return None

    def _matches(self, direction: str, allow: Allow, other: End) -> bool:
        if allow.kind == CONTAINERS:
            return other.terms >= {*allow.values}
        if allow.kind == HOSTS:
            return other.address in self.host_addresses(direction, allow.values)
        if allow.kind == RANGES:
            # Addresses of the network change hands, so they give no rights.
            address = ip_address(other.address)
            outside = not any(address in whole for whole in self._ranges)
            return outside and any(address in ip_network(one) for one in allow.values)
        return True
