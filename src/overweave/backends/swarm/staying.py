"""What users have in a swarm: it keeps a network in use, and hosts in the swarm after a teardown. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from overweave.core.errors import Refused
from overweave.core.grouping import grouped
from overweave.core.model import PROBE_LABEL, SPEC_LABEL, Fleet
from overweave.remote.facts.engine import SWARM_TASK_LABEL
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.contents import Contents
from overweave.remote.facts.swarm.nodes import READY, Node
from overweave.remote.steps import some

from . import nodes as swarm_nodes
from .managers import active_managers


def refusals(facts: FleetFacts) -> list[Refused]:
    """What prevents hosts from leaving the swarm that they joined by a deployment."""
    joined = joined_by_deployment(facts)
    if not joined:
        return []
    if facts.led_swarm is None or facts.led_swarm.contents is None:
        return [_nobody_can_tell(facts, joined)]
    if managers_from_before(facts):
        return []
    return [dead(facts.fleet, node) for node in swarm_nodes.foreign_nodes(facts) if node.state != READY]


def _nobody_can_tell(facts: FleetFacts, joined: Sequence[str]) -> Refused:
    managers = [name for name in facts.fleet.names if facts.hosts[name].member.manager]
    if not managers:
        return Refused(
            f"{some(joined)} can't find out what users have in the swarm: none of its managers answers",
            hint="name all hosts of the overlay; `fab unlock-swarm` unlocks managers that are locked",
        )
    command = f"fab runbook.recover-lost-swarm --from {managers[0]} -H {','.join(facts.fleet.names)}"
    return Refused(
        "the swarm has no leader, so nobody knows what users have in it",
        hint=f"`{command}` gives it one; `docker swarm leave --force` on each host ends it with all it has",
    )


def staying(facts: FleetFacts) -> dict[str, str]:
    """The hosts that stay, each with the reason.

    If the swarm is older than the deployment, or its managers are dead, all hosts leave it on which no user
    needs it. If a deployment has created the swarm, no host leaves while users have anything in it.
    """
    joined = joined_by_deployment(facts)
    if managers_from_before(facts) or not any(host.member.manager for host in facts.hosts.values()):
        users = {name: _containers_in_swarm(facts.hosts[name]) for name in joined}
        return {name: f": it runs {some(containers)}" for name, containers in users.items() if containers}
    contents = _users_contents(facts)
    return dict.fromkeys(joined, f", which has {'; '.join(contents)}") if contents else {}


def describe_staying(facts: FleetFacts) -> list[str]:
    """One sentence for each reason, with the hosts that stay."""
    hosts_by_reason = grouped((why, name) for name, why in staying(facts).items())
    return [
        f"{', '.join(names)} stay{'s' * (len(names) == 1)} in the swarm{why}"
        for why, names in hosts_by_reason.items()
    ]


def list_contents(contents: Contents, networks: Sequence[str], nodes: Sequence[str]) -> list[str]:
    kinds = {
        "service": [service.name for service in contents.services],
        "secret": contents.secrets,
        "config": contents.configs,
        "volume": contents.volumes,
        "network": networks,
        "node": nodes,
    }
    return [f"{kind}{'s' * (len(names) > 1)} {some(names)}" for kind, names in kinds.items() if names]


def users_networks(facts: FleetFacts) -> list[str]:
    """The names of the swarm's networks, without ours and the swarm's own."""
    networks = (network for host in facts.hosts.values() for network in host.networks)
    return sorted(
        {n.name for n in networks if n.scope == "swarm" and not n.is_ingress} - {facts.fleet.network.name}
    )


def joined_by_deployment(facts: FleetFacts) -> list[str]:
    hosts = (facts.hosts[name] for name in facts.fleet.names)
    return [host.name for host in hosts if host.member.there and host.before and not host.before.swarm]


def managers_from_before(facts: FleetFacts) -> list[str]:
    """Managers of a swarm that is older than the deployment. They stay, and remove the nodes of the
    others."""
    joined = joined_by_deployment(facts)
    return [name for name in active_managers(facts) if name not in joined]


def _users_contents(facts: FleetFacts) -> list[str]:
    """What users have in the swarm, and would lose with its last manager."""
    contents = (facts.swarm.contents if facts.swarm else None) or Contents()
    joined = joined_by_deployment(facts)
    nodes = [name for name in swarm_nodes.hosts_by_node(facts).values() if name not in joined]
    nodes += [node.name for node in swarm_nodes.foreign_nodes(facts)]
    return list_contents(contents, users_networks(facts), nodes)


def _containers_in_swarm(host: HostFacts) -> list[str]:
    """Users' containers on one host that need the swarm: tasks of services, and those on its networks."""
    networks = {network.name for network in host.networks if network.scope == "swarm"}
    return [
        c.name
        for c in host.containers
        if not {PROBE_LABEL, SPEC_LABEL} & c.labels.keys()
        and (c.running if SWARM_TASK_LABEL in c.labels else networks.intersection(c.networks))
    ]


def by_swarm(facts: FleetFacts, network: str) -> list[Refused]:
    """For a swarm's network: a refusal for the services on it, and for each node that was not named."""
    contents = facts.swarm.contents if facts.swarm else None
    if contents is None:
        return []
    # The swarm's records know a network by its name or by its id.
    ids = frozenset({network, *(n.id for host in facts.hosts.values() if (n := host.network(network)))})
    return [*_services(network, ids, contents), *_nodes(facts, network, ids, contents)]


def _services(network: str, ids: frozenset[str], contents: Contents) -> Iterator[Refused]:
    """A service keeps the network in use even while none of its tasks runs."""
    names = [service.name for service in contents.services if ids & service.networks]
    if names:
        yield Refused(
            f"services are on the overlay {network}: {some(names)}",
            hint=f"on a manager, `docker service rm {names[0]}`, or take it off the overlay: "
            f"`docker service update --network-rm {network} {names[0]}`",
        )


def _nodes(facts: FleetFacts, network: str, ids: frozenset[str], contents: Contents) -> Iterator[Refused]:
    """The managers remember the containers of a node that is down, and keep their network."""
    holding = {joined.node for joined in contents.joined if joined.network in ids}
    nodes = facts.nodes
    for id_, name in swarm_nodes.hosts_by_node(facts).items():
        if id_ in holding and id_ in nodes and nodes[id_].state != READY:
            yield Refused(
                f"the swarm keeps the overlay for this host, whose node is {nodes[id_].state}",
                host=name,
                hint="`fab doctor` shows why the managers don't reach it",
            )
    for node in swarm_nodes.foreign_nodes(facts):
        if node.id not in holding:
            continue
        if node.state == READY:
            yield Refused(
                f"containers of {node.name} ({node.address}) are on the overlay {network}, and that host "
                "was not named",
                hint="name all hosts of the overlay, or remove those containers there",
            )
        else:
            yield dead(facts.fleet, node)


def dead(fleet: Fleet, node: Node) -> Refused:
    return Refused(
        f"the swarm keeps the overlay for {node.name} ({node.address}), whose node is {node.state}",
        hint=f"if it is gone for good, run `fab remove-host {node.name} --dead -H {','.join(fleet.names)}`; "
        "otherwise start it, and name it too",
    )
