"""What users have in a swarm: it keeps a network in use, and hosts in the swarm after a teardown. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from overweave.agent.model.labels import SWARM_TASK_LABEL
from overweave.core.errors import Refused
from overweave.core.findings import findings_to_refusals
from overweave.core.grouping import group_by_key
from overweave.core.model import OWN_LABELS
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.contents import SwarmContents
from overweave.remote.facts.swarm.nodes import READY, Node
from overweave.remote.steps import abbreviate_names

from . import nodes as swarm_nodes
from .expiry import check_expired_nodes
from .managers import list_active_managers


def check_hosts_can_leave(facts: FleetFacts) -> list[Refused]:
    """Return errors that say why the hosts which a deployment joined to the swarm can't leave it; none if
    they can."""
    joined = list_hosts_joined_by_deploy(facts)
    if not joined:
        return []
    if facts.led_swarm is None or facts.led_swarm.contents is None:
        return findings_to_refusals(check_expired_nodes(facts)) or [_make_unknown_use_refusal(facts, joined)]
    if list_preexisting_managers(facts):
        return []
    return [
        make_dead_node_refusal(node) for node in swarm_nodes.list_foreign_nodes(facts) if node.state != READY
    ]


def _make_unknown_use_refusal(facts: FleetFacts, joined: Sequence[str]) -> Refused:
    """Build the error that refuses a teardown because no manager can list what users have in the swarm.

    ``joined`` names the hosts that a deployment joined to the swarm.
    """
    managers = [name for name in facts.fleet.names if facts.hosts[name].member.manager]
    if not managers:
        return Refused(
            f"{abbreviate_names(joined)} can't find out what users have in the swarm: "
            "none of its managers answers",
            hint="name all hosts of the overlay; `overweave unlock-swarm` unlocks managers that are locked",
        )
    command = f"overweave runbook.recover-lost-swarm --from {managers[0]} -H {','.join(facts.fleet.names)}"
    return Refused(
        "the swarm has no leader, so nobody knows what users have in it",
        hint=f"`{command}` gives it one; `docker swarm leave --force` on each host ends it with all it has",
    )


def find_staying_hosts(facts: FleetFacts) -> dict[str, str]:
    """Map each host that a deployment joined to the swarm, but that must stay after a teardown, to a
    clause that says why.

    If the swarm predates the deployment, or its managers are dead, a host stays only if users' containers
    there need the swarm. If a deployment created the swarm, all hosts stay while users have anything in
    it.
    """
    joined = list_hosts_joined_by_deploy(facts)
    if list_preexisting_managers(facts) or not any(host.member.manager for host in facts.hosts.values()):
        users = {name: _list_swarm_containers(facts.hosts[name]) for name in joined}
        return {
            name: f": it runs {abbreviate_names(containers)}"
            for name, containers in users.items()
            if containers
        }
    contents = _list_user_contents(facts)
    return dict.fromkeys(joined, f", which has {'; '.join(contents)}") if contents else {}


def describe_staying(facts: FleetFacts) -> list[str]:
    """Return sentences that say which hosts stay in the swarm after a teardown and why, one for each
    reason."""
    hosts_by_reason = group_by_key((why, name) for name, why in find_staying_hosts(facts).items())
    return [
        f"{', '.join(names)} stay{'s' if len(names) == 1 else ''} in the swarm{why}"
        for why, names in hosts_by_reason.items()
    ]


def list_contents(contents: SwarmContents, networks: Sequence[str], nodes: Sequence[str]) -> list[str]:
    """Return a phrase for each kind of object in the swarm, with the objects' names."""
    kinds = {
        "service": [service.name for service in contents.services],
        "secret": contents.secrets,
        "config": contents.configs,
        "volume": contents.volumes,
        "network": networks,
        "node": nodes,
    }
    return [
        f"{kind}{'s' if len(names) > 1 else ''} {abbreviate_names(names)}"
        for kind, names in kinds.items()
        if names
    ]


def list_user_networks(facts: FleetFacts) -> list[str]:
    """Return the names of the swarm-scoped networks, except the fleet's main network and the ingress
    network."""
    networks = (network for host in facts.hosts.values() for network in host.networks)
    return sorted(
        {n.name for n in networks if n.scope == "swarm" and not n.is_ingress} - {facts.fleet.network.name}
    )


def list_hosts_joined_by_deploy(facts: FleetFacts) -> list[str]:
    hosts = (facts.hosts[name] for name in facts.fleet.names)
    return [host.name for host in hosts if host.member.there and host.before and not host.before.swarm]


def list_preexisting_managers(facts: FleetFacts) -> list[str]:
    """Return the managers that were in the swarm before the deployment. In a teardown they stay, and remove
    the leaving hosts' nodes."""
    joined = list_hosts_joined_by_deploy(facts)
    return [name for name in list_active_managers(facts) if name not in joined]


def _list_user_contents(facts: FleetFacts) -> list[str]:
    """Describe the users' services, secrets, configs, volumes, networks and nodes that would be lost if the
    swarm ended."""
    contents = (facts.swarm.contents if facts.swarm else None) or SwarmContents()
    joined = list_hosts_joined_by_deploy(facts)
    nodes = [name for name in swarm_nodes.map_nodes_to_hosts(facts).values() if name not in joined]
    nodes += [node.name for node in swarm_nodes.list_foreign_nodes(facts)]
    return list_contents(contents, list_user_networks(facts), nodes)


def _list_swarm_containers(host: HostFacts) -> list[str]:
    """Return the names of users' containers on a host that need the swarm: running service tasks, and
    standalone containers on swarm-scoped networks."""
    networks = {network.name for network in host.networks if network.scope == "swarm"}
    return [
        c.name
        for c in host.containers
        if not OWN_LABELS & c.labels.keys()
        and (c.running if SWARM_TASK_LABEL in c.labels else networks.intersection(c.networks))
    ]


def check_network_unused(facts: FleetFacts, network: str) -> list[Refused]:
    """Return errors for what blocks the removal of a swarm network: attached services, and containers on
    nodes that are down or missing from the command's host list."""
    contents = facts.swarm.contents if facts.swarm else None
    if contents is None:
        return []
    # The swarm's records know a network by its name or by its id.
    ids = frozenset({network, *(n.id for host in facts.hosts.values() if (n := host.network(network)))})
    return [
        *_check_no_services_attached(network, ids, contents),
        *_check_no_nodes_attached(facts, network, ids, contents),
    ]


def _check_no_services_attached(
    network: str, ids: frozenset[str], contents: SwarmContents
) -> Iterator[Refused]:
    """Yield an error if swarm services are attached to the network, whose name and IDs are in ``ids``.

    A service keeps the network in use even while none of its tasks runs.
    """
    names = [service.name for service in contents.services if ids & service.networks]
    if names:
        yield Refused(
            f"services are on the overlay {network}: {abbreviate_names(names)}",
            hint=f"on a manager, `docker service rm {names[0]}`, or take it off the overlay: "
            f"`docker service update --network-rm {network} {names[0]}`",
        )


def _check_no_nodes_attached(
    facts: FleetFacts, network: str, ids: frozenset[str], contents: SwarmContents
) -> Iterator[Refused]:
    """Yield an error for each swarm node that has containers on the network, and is down or missing from
    the command's host list.

    ``ids`` has the network's name and IDs. A node that is down counts because the managers remember its
    containers, and keep the network for them.
    """
    holding = {joined.node for joined in contents.joined if joined.network in ids}
    nodes = facts.nodes
    for id_, name in swarm_nodes.map_nodes_to_hosts(facts).items():
        if id_ in holding and id_ in nodes and nodes[id_].state != READY:
            yield Refused(
                f"the swarm keeps the overlay for this host, whose node is {nodes[id_].state}",
                host=name,
                hint="`overweave doctor` shows why the managers don't reach it",
            )
    for node in swarm_nodes.list_foreign_nodes(facts):
        if node.id not in holding:
            continue
        if node.state == READY:
            yield Refused(
                f"containers of {node.name} ({node.address}) are on the overlay {network}, and that host "
                "was not named",
                hint="name all hosts of the overlay, or remove those containers there",
            )
        else:
            yield make_dead_node_refusal(node)


def make_dead_node_refusal(node: Node) -> Refused:
    """Build the error that the overlay can't be removed because the swarm keeps it for a node that is
    down."""
    return Refused(
        f"the swarm keeps the overlay for {node.name} ({node.address}), whose node is {node.state}",
        hint=NAME_ALL_HOSTS,
    )
