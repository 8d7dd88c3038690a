"""Random policies as people write them, and what they mean. It shares no code with the product."""

from __future__ import annotations

from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

LABELS = {"role": ("web", "db", 'a "b" { drop }'), "com.docker.compose.project": ("shop", "blog")}
PORTS = ("tcp/81", "tcp/82", "udp/81", "udp/80-81", "tcp/82-90", "tcp", "udp", "icmp")


@dataclass(frozen=True)
class Party:
    """One end of a connection: a container if it has ``labels``, else a fleet ``host``, else an outside
    address."""

    name: str
    address: str
    labels: dict[str, str] | None = field(default=None, compare=False)
    host: str = ""


def random_labels(random):
    return {key: random.choice(values) for key, values in LABELS.items() if random.random() < 0.8}


def random_policy(random, names, hosts, ranges):
    def selector():
        choices = {
            "label": random.choice(("role", *(f"role={value}" for value in LABELS["role"]))),
            "project": random.choice(LABELS["com.docker.compose.project"]),
            "name": random.choice(names),
        }
        return {key: choices[key] for key in random.sample(list(choices), random.choice((0, 1, 1, 1, 1, 2)))}

    def allow(key):
        everything_but = {"range": ["0.0.0.0/0", "::/0"], "except": random.choice(ranges)}
        others = ({"host": random.choice((*hosts, "*"))}, {"range": random.choice(ranges)}, everything_but)
        entry = {key: random.choice((selector(), selector(), selector(), *others))}
        entry["ports"] = random.sample(PORTS, random.randint(1, 3))
        return {key: value for key, value in entry.items() if random.random() < 0.85}

    def rule():
        own, other = random.choice((("to", "from"), ("to", "from"), ("from", "to")))
        return {own: selector(), "allow": [allow(other) for _ in range(random.randint(0, 4))]}

    return [rule() for _ in range(random.randint(1, 5))]


def _selects(selector, party):
    if party.labels is None:
        return False
    key, has_value, value = selector.get("label", "").partition("=")
    project = party.labels.get("com.docker.compose.project")
    return (
        selector.get("name", party.name) == party.name
        and selector.get("project", project) == project
        and (not key or (key in party.labels and (not has_value or party.labels[key] == value)))
    )


def _is_in_ranges(address, ranges):
    return any(
        ip_address(address) in ip_network(cidr) for cidr in ([ranges] if isinstance(ranges, str) else ranges)
    )


def _is_peer(peer, party, network):
    if "host" in peer:
        return bool(party.host) and peer["host"] in ("*", party.host)
    if "range" in peer:
        return _is_in_ranges(party.address, peer["range"]) and not any(
            _is_in_ranges(party.address, ranges) for ranges in (peer.get("except", ()), network)
        )
    return _selects(peer, party)


def _has_port(ports, protocol, port):
    for text in ports:
        name, _, span = text.partition("/")
        if name == protocol and (not span or int(span.split("-")[0]) <= port <= int(span.split("-")[-1])):
            return True
    return False


def is_allowed(policy, network, client, server, protocol, port):
    """Return whether the policy lets ``client`` reach this port of ``server``. ``network`` has the
    containers' ranges."""
    for key, subject, other_key, other in (("from", client, "to", server), ("to", server, "from", client)):
        rules = [rule for rule in policy if key in rule and _selects(rule[key], subject)]
        if rules and not any(
            (other_key not in entry or _is_peer(entry[other_key], other, network))
            and ("ports" not in entry or _has_port(entry["ports"], protocol, port))
            for rule in rules
            for entry in rule["allow"]
        ):
            return False
    return True
