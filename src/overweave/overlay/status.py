"""What `fab status` shows: a summary of the fleet's facts. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from overweave.backends.cluster_store import agent as store_agent
from overweave.backends.swarm.nodes import drained, hosts_by_node, member_of
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import LOCKED, Node
from overweave.remote.gossip.islands import islands, unseen
from overweave.remote.steps import some

from . import outage
from .addresses import addresses
from .tunnel.interface import in_user_space, is_up
from .tunnel.move import unrouted


@dataclass(frozen=True)
class HostState:
    """One line of the table of hosts. ``sees``: how many other engines of the fleet this one sees alive in
    the gossip. ``tunnel``: the state of its encrypted tunnel, "" in a fleet without one."""

    name: str
    engine: str
    advertise: str
    registered: bool
    sees: int
    store: str
    tunnel: str = ""
    tunnel_whole: bool = True


@dataclass(frozen=True)
class State:
    """The state of a fleet. ``islands``: groups of engines whose gossip is split. ``down`` and ``unlisted``
    are sentences; see `outage` for them and the next two."""

    hosts: tuple[HostState, ...]
    store: str
    islands: tuple[tuple[str, ...], ...]
    networks: tuple[str, ...]
    in_swarm: bool = False
    down: tuple[str, ...] = ()
    unlisted: tuple[str, ...] = ()
    deployed: bool = True
    led_elsewhere: bool = False
    user_space: tuple[str, ...] = ()
    """Hosts whose tunnel runs in wireguard-go."""

    @property
    def healthy(self) -> bool:
        """Every engine runs, is registered and sees all others, and so does every tunnel."""
        return not self.down and all(map(self.is_well, self.hosts))

    def is_well(self, host: HostState) -> bool:
        return host.tunnel_whole and host.registered and host.sees == len(self.hosts) - 1


def summarize(facts: FleetFacts) -> State:
    """The state of all hosts, of their store or swarm, and of their overlays."""
    alike: dict[str, list[str]] = {}
    for name, what in outage.down(facts):
        alike.setdefault(what, []).extend([name] if name else [])
    return replace(
        _describe(facts),
        down=tuple(f"{some(names)}: {what}" if names else what for what, names in alike.items()),
        unlisted=tuple(outage.unlisted(facts)),
        deployed=outage.is_deployed(facts),
        led_elsewhere=outage.is_led_elsewhere(facts),
        user_space=tuple(name for name, host in facts.hosts.items() if is_up(host) and in_user_space(host)),
    )


def _describe(facts: FleetFacts) -> State:
    fleet = facts.fleet
    advertise, _ = addresses(facts)
    unseen_by = unseen(facts.views)
    nodes = facts.store.nodes if facts.store else frozenset()
    past = set(unrouted(facts))
    ready = _count_ready(facts)
    hosts = []
    networks: dict[str, list[str]] = {}
    expected: dict[str, set[str]] = {}
    for name in fleet.names:
        engine = facts.hosts[name].engine
        own_address = advertise.get(name)
        node = _node(facts, engine)
        in_view = len(facts.views) - 1 - len(unseen_by.get(name, ())) if name in facts.views else 0
        hosts.append(
            HostState(
                name,
                _describe_engine(engine),
                own_address.address if own_address else "",
                node.ready if node else own_address is not None and own_address.node in nodes,
                ready - 1 if node and node.ready else in_view,
                _describe_role(engine, node) if fleet.in_swarm else _describe_store_part(facts.hosts[name]),
                *(_describe_tunnel(facts.hosts[name], past=name in past) if fleet.tunnel else ("", True)),
            )
        )
        for network in engine.networks if isinstance(engine, Engine) else ():
            if network.driver == "overlay":
                line = f"{network.name} {', '.join(network.subnets)} ({network.scope}, id {network.id[:12]})"
                networks.setdefault(line, []).append(name)
                if line not in expected:
                    expected[line] = _expected_on(facts, network.name)
    if fleet.in_swarm:
        swarm = _describe_swarm(facts) + _describe_late_certificate(facts)
        return State(tuple(hosts), swarm, (), _describe_networks(networks, expected), in_swarm=True)
    where = f"at {fleet.store.place}" if fleet.store.external else f"on {', '.join(fleet.servers)}"
    leader = f"{fleet.store.title} {where}, " + (
        f"leader {facts.store.leader}, {len(facts.store.nodes)} engines registered"
        if facts.store and facts.store.leader
        else "no leader"
    )
    return State(
        tuple(hosts),
        leader if facts.store else "none runs",
        tuple(islands(facts.views)),
        _describe_networks(networks, expected),
    )


def _describe_tunnel(host: HostFacts, *, past: bool) -> tuple[str, bool]:
    """In words, and whether all is well. ``past``: the host's overlay is not routed into it."""
    tunnel = host.tunnel
    if not is_up(host):
        return "DOWN" if tunnel.settings else "MISSING", False
    if past:
        return "BYPASSED", False
    relays = ", relays" if tunnel.settings and tunnel.settings.relays else ""
    return f"{tunnel.answering} of {len(tunnel.entries)}{relays}", tunnel.answering == len(tunnel.entries)


def _expected_on(facts: FleetFacts, network: str) -> set[str]:
    """The hosts that should list a network. A worker of a swarm lists only those that its containers use."""
    names = set(facts.fleet.names)
    if not facts.fleet.in_swarm:
        return names
    if network == facts.fleet.network.name:
        return names - drained(facts).keys()
    return {name for name in names if member_of(facts.hosts[name]).manager}


def _describe_networks(
    networks: Mapping[str, Sequence[str]], expected: Mapping[str, set[str]]
) -> tuple[str, ...]:
    return tuple(
        line if expected[line] <= {*on} else f"{line}, only on {', '.join(on)}"
        for line, on in networks.items()
    )


def _node(facts: FleetFacts, engine: Engine | Absent) -> Node | None:
    if facts.swarm is None or not isinstance(engine, Engine):
        return None
    return facts.swarm.nodes.get(engine.member.node)


def _count_ready(facts: FleetFacts) -> int:
    return sum(1 for name in facts.fleet.names if (n := _node(facts, facts.hosts[name].engine)) and n.ready)


def _describe_role(engine: Engine | Absent, node: Node | None) -> str:
    if isinstance(engine, Engine) and engine.member.state == LOCKED:
        return "manager LOCKED"
    if node is None:
        return "-"
    return f"{node.role} {'leads' if node.leader else node.manager or node.state}"


def _describe_swarm(facts: FleetFacts) -> str:
    if facts.swarm is None:
        return "no manager of a swarm answers"
    nodes = facts.swarm.nodes.values()
    ready = sum(node.ready for node in nodes)
    names = hosts_by_node(facts)
    leader = next((f"leader {names.get(node.id, node.name)}" for node in nodes if node.leader), "no leader")
    return f"swarm, {leader}, {ready} of {len(nodes)} nodes ready"


def _describe_late_certificate(facts: FleetFacts) -> str:
    """The node certificate that ends first, of those that an engine should have renewed by now; "" for
    none."""
    late = {n: c for n, host_facts in facts.hosts.items() if (c := host_facts.node_certificate) and c.late}
    if not late:
        return ""
    host = min(late, key=lambda name: late[name].ends)
    return (
        f", the certificate of {host} {'ended' if late[host].ended else 'ends'} on {late[host].ends:%Y-%m-%d}"
    )


def _describe_engine(engine: Engine | Absent) -> str:
    if isinstance(engine, Absent):
        return "no Docker"
    return f"{engine.version} {'up' if engine.running else 'HANGS' if engine.hangs else 'DOWN'}"


def _describe_store_part(host: HostFacts) -> str:
    part = store_agent.find_our_part(host)
    return f"{part.label} {'up' if part.running else 'STOPPED'}" if part else "-"
