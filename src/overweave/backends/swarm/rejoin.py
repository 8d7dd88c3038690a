"""Makes a node leave its swarm and join again: for another address, or because it has lost its node. Pure.

A record on the host says what it had. So each phase sees what is left to do, wherever an earlier run stopped.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property

from overweave.core.errors import Refused, refuse
from overweave.core.frozen import frozen
from overweave.core.ip import with_port
from overweave.overlay import address_unit, anchor, boot_unit
from overweave.overlay.addresses import addresses
from overweave.overlay.images import provide_images
from overweave.overlay.phases import make_plan_of
from overweave.overlay.tunnel.move import update_routes
from overweave.overlay.tunnel.phases import install
from overweave.remote.facts.before import REJOIN
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import ACTIVE, SwarmMembership
from overweave.remote.facts.swarm.rejoin import Rejoin, Seats
from overweave.remote.steps import (
    ChangeRole,
    ConnectContainer,
    FinishBoot,
    JoinSwarm,
    LabelNode,
    LeaveNetwork,
    LeaveSwarm,
    Plan,
    ReconnectContainer,
    RemoveFile,
    Stage,
    Step,
    WriteFile,
    some,
)

from .deploy import remove_node
from .endpoints import control_addresses, manager_ports
from .nodes import hosts_by_node
from .preflight import swarm_nodes
from .strays import clones, describe_clone

WHY = "a node keeps the address with which it joined"


def rejoin(facts: FleetFacts, name: str, note: Rejoin, why: str = WHY) -> Plan:
    """Raises `Refused` if the record is about another host, as on a cloned machine."""
    if (owner := hosts_by_node(facts).get(note.node, name)) != name:
        raise Refused(f"{REJOIN} is about the node of {owner}", host=name, hint="remove it, and try again")
    phases = (
        pull_images,
        write_note,
        hand_over,
        leave,
        change_tunnel,
        join,
        run_anchor,
        remove_old_node,
        reconnect,
        finish,
    )
    return make_plan_of(phases, Rejoining(facts, name, note, why))


def as_left(facts: FleetFacts, name: str, state: str = "pending") -> FleetFacts:
    """The facts as if a host was just joining: it gets the address that a new one would."""
    host = facts.hosts[name]
    assert isinstance(host.engine, Engine)
    left = replace(host, engine=replace(host.engine, member=SwarmMembership(state)))
    return replace(facts, hosts={**facts.hosts, name: left})


def new_address(facts: FleetFacts, name: str) -> str:
    """Raises `Refused` if it is not clear."""
    advertise, refused = addresses(as_left(facts, name))
    refuse(refused)
    return advertise[name].address


def make_note(facts: FleetFacts, name: str, seats: Seats) -> Rejoin:
    """Raises `Refused` unless the swarm keeps its leader without the host, and takes its containers back."""
    node = facts.node(name)
    if node is None or facts.swarm is None:
        raise Refused("it is not a node of this swarm", host=name, hint="`fab deploy-overlay` lets it join")
    if original := clones(facts).get(name):
        raise Refused(describe_clone(original), host=name, hint=swarm_nodes.NEW_NODE)
    refuse(swarm_nodes.refused(facts, (name,) if seats else ()))
    others = [n for n in facts.swarm.nodes.values() if n.manager and n.id != node.id]
    if node.manager and others and 2 * sum(other.ready for other in others) <= len(others):
        raise Refused(
            "the other managers have no majority without it",
            host=name,
            hint="bring back those that are down, or remove them: `fab remove-host NAME --dead`",
        )
    stand_in = "" if others else _stand_in(facts, name)
    return replace(Rejoin.of(node), stand_in=stand_in, seats=seats)


def _stand_in(facts: FleetFacts, name: str) -> str:
    """A worker that can take the swarm's state from its only manager."""
    assert facts.swarm is not None
    host, old = facts.hosts[name], facts.hosts[name].member.address
    workers = [node.id for other in facts.fleet.names if other != name and (node := facts.node(other))]
    down = [node.name for node in facts.swarm.nodes.values() if not node.ready]
    if not host.interfaces.holding(old):
        why, hint = f"the nodes look for it at {old}", "give it that address again beside its new one"
    elif down:
        why, hint = f"{some(down)} would not learn where it is", "bring these nodes back, or remove them"
    elif not workers:
        why, hint = "no other node was named that could take over meanwhile", "name all hosts of the swarm"
    else:
        return workers[0]
    raise Refused(f"it is the only manager, and {why}", host=name, hint=f"{hint}; then try again")


@frozen
class Rejoining:
    facts: FleetFacts
    name: str
    note: Rejoin
    why: str

    @property
    def host(self) -> HostFacts:
        return self.facts.hosts[self.name]

    @property
    def has_left(self) -> bool:
        return not self.note.node or self.facts.node_id(self.name) != self.note.node

    @cached_property
    def address(self) -> str:
        if self.is_back:
            return addresses(self.facts)[0][self.name].address
        return new_address(self.facts, self.name)

    @property
    def is_back(self) -> bool:
        return self.has_left and self.host.member.there

    @property
    def seats(self) -> Seats:
        """No container can join on a node that is drained or paused."""
        return self.note.seats if self.note.availability == ACTIVE else {}

    @cached_property
    def via(self) -> str:
        """The host that manages the swarm meanwhile. Raises `Refused` if none was named."""
        stand_in = hosts_by_node(self.facts).get(self.note.stand_in)
        besides = "" if self.is_back else self.name
        if via := stand_in or self.facts.manager(self.facts.fleet.names, besides=besides):
            return via
        raise Refused("no other manager was named", host=self.name, hint="name all hosts of the swarm")

    @property
    def anchor(self) -> str:
        return anchor.name(self.facts.fleet, self.name)

    @property
    def other_networks(self) -> list[str]:
        """Those of the host's containers, besides the overlay."""
        return sorted({n for seats in self.seats.values() for n in seats} - {self.facts.fleet.network.name})


def pull_images(node: Rejoining) -> Stage:
    """Get the anchor's image while nothing has changed. A host that was never deployed lacks it."""
    return Stage("images", tuple(provide_images(node.facts.fleet, node.host)))


def write_note(node: Rejoining) -> Stage:
    """Record on the host what it has in the swarm."""
    write = WriteFile(node.name, "an interrupted run resumes from it", REJOIN, node.note.text())
    return Stage("note", () if node.host.rejoining else (write,))


def hand_over(node: Rejoining) -> Iterator[Stage]:
    """Let others manage the swarm. A manager that just left would still count for the majority."""
    if (stand_in := node.facts.nodes.get(node.note.stand_in)) and not stand_in.manager:
        why = "the swarm needs a manager meanwhile"
        yield Stage("stand-in", (ChangeRole(node.name, why, stand_in.id, node.via, True),))
    if (old := node.facts.nodes.get(node.note.node)) and old.manager:
        yield Stage("fewer managers", (ChangeRole(node.via, node.why, old.id, node.name, False),))


def leave(node: Rejoining) -> Stage:
    """Leave the swarm. The engine takes its containers off the swarm's networks, and lets them run."""
    return Stage("leave", () if node.has_left else (LeaveSwarm(node.name, node.why),))


def change_tunnel(node: Rejoining) -> tuple[Stage, ...]:
    """Let the new address through the tunnel, if there is one."""
    return install(node.facts).stages + update_routes(node.facts).stages


def join(node: Rejoining) -> Stage:
    """Join with the new address, in the role and with the labels of before."""
    name, note, manager = node.name, node.note, node.facts.hosts[node.via].member
    steps: list[Step] = [
        *boot_unit.install(name, node.host.boot, node.address, {}),
        *address_unit.update(node.facts.fleet.host(name), node.host.address_unit, node.address),
    ]
    if not node.is_back:
        ports, control = manager_ports(node.facts), control_addresses(as_left(node.facts, name))[name].address
        remotes = (with_port(manager.address, ports[node.via]),)
        how = note.manager, ports[name], node.address, note.availability
        steps.append(JoinSwarm(name, node.why, control, node.via, remotes, *how))
    if note.labels:
        steps.append(LabelNode(name, "services may be placed by them", node.via, note.labels))
    return Stage("join", tuple(steps))


def run_anchor(node: Rejoining) -> Stage:
    """Run a new anchor while the old node still holds the addresses of the host's containers. Otherwise the
    anchor, or the node's load balancer that comes with it, may get one of them."""
    is_open = node.note.availability == ACTIVE
    anchors = anchor.anchors(node.facts, gone=False, anew=not node.is_back) if is_open else []
    networks = node.other_networks if node.facts.nodes.get(node.note.node) else ()
    why = "the node takes an address there before its containers do"
    visits = (ConnectContainer(node.name, why, node.anchor, network) for network in networks)
    return Stage("anchor", (*(step for step in anchors if step.host == node.name), *visits))


def remove_old_node(node: Rejoining) -> Stage:
    """Remove the node that the host was, which frees the addresses of its containers."""
    old = node.facts.nodes.get(node.note.node)
    return Stage("old node", tuple(remove_node(replace(old, manager=""), node.via)) if old else ())


def reconnect(node: Rejoining) -> Stage:
    """Connect the users' containers, with their addresses and aliases."""
    steps = (
        ReconnectContainer(node.name, "it was there before", container, network, settings)
        for container, seats in node.seats.items()
        for network, settings in seats.items()
    )
    back = (
        LeaveNetwork(node.name, "the containers are there", node.anchor, n, n) for n in node.other_networks
    )
    boot = [FinishBoot(node.name, "it may have booted without its swarm")] if node.note.node else []
    return Stage("containers", (*steps, *back, *boot))


def finish(node: Rejoining) -> Stage:
    """Make the stand-in a worker again, and remove the record."""
    name, stand_in = node.name, node.note.stand_in
    demote = [ChangeRole(name, "it was a worker before", stand_in, node.via, False)] if stand_in else []
    return Stage("end", (*demote, RemoveFile(name, "the host is back", REJOIN)))
