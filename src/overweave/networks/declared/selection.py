"""Chooses the networks of a run: the inventory's, those of Compose projects, and those that stay. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import COMPOSE_LABEL, OVERLAY, Subnet, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.ip import parse_ipv4_subnets
from overweave.overlay.fleet_networks import find_fleet_networks
from overweave.overlay.planning.network_diff import ENGINE_ADDED_OPTIONS
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts


@frozen
class NetworkSelection:
    """What a run is about.

    - ``listed``: whether it applies the inventory's ``networks``, and removes what that no longer lists.
    - ``removed``: the Compose projects, or single networks of them, that are to go.
    - ``ahead``: whether it only previews what follows a deployment that has not run yet.
    """

    projects: tuple[ComposeProject, ...] = ()
    listed: bool = True
    removed: tuple[str, ...] = ()
    ahead: bool = False


LISTED_ONLY = NetworkSelection()


def add_selected_networks(facts: FleetFacts, selection: NetworkSelection) -> tuple[FleetFacts, list[str]]:
    """Return the facts with all wanted networks as the fleet's ``networks``, and notes for the user. Raises
    `Refused` if two sources contradict each other."""
    fleet, deployed = facts.fleet, find_fleet_networks(facts)
    listed = {network.name: network for network in fleet.networks or ()}
    wanted = dict(listed) if selection.listed else {}
    owners = {
        name: network.labels[COMPOSE_LABEL]
        for name, network in deployed.items()
        if COMPOSE_LABEL in network.labels
    }
    unknown = set(selection.removed) - {*owners, *owners.values()}
    notes = [f"no host has a Compose project or network {name} to remove" for name in sorted(unknown)]
    for network in (network for project in selection.projects for network in project.networks):
        subject = f"network {network.name} of project {network.project}"
        if network.name in (fleet.network.name, *listed):
            hint = "declare it `external: true` in the Compose file"
            raise Refused(f"{subject} has the name of a network of the inventory", hint=hint)
        if {network.name, network.project} & set(selection.removed):
            raise Refused(
                f"{subject} is both wanted and to be removed", hint="take it out of `compose:` first"
            )
        if (owner := owners.setdefault(network.name, network.project)) == network.project:
            wanted[network.name] = network
        else:
            notes.append(f"{subject} belongs to project {owner}: the two share it, and their services' names")
    read = {project.name for project in selection.projects}
    for name, fact in deployed.items():
        is_unlisted = selection.listed and name not in owners
        if name not in wanted and not is_unlisted and not {name, owners.get(name)} & set(selection.removed):
            wanted[name] = _keep_network(fact, fleet.names)
            if owners.get(name) in read:
                notes.append(
                    f"no active service uses {name}: `fab apply-networks --remove {name}` removes it"
                )
    spanning = {
        fleet.network.name,
        *wanted,
        *(n.name for h in facts.hosts.values() for n in h.networks if n.spans_hosts),
    }
    notes += (
        f"the external network {name} does not span the hosts: `networks:` in the inventory can create it"
        for name in sorted({name for project in selection.projects for name in project.external} - spanning)
    )
    return facts.with_fleet(replace(fleet, networks=tuple(wanted.values()))), notes


def _keep_network(fact: NetworkFact, hosts: tuple[str, ...]) -> WantedNetwork:
    """Describe an existing network so that it stays as it is, and reaches the hosts that lack it."""
    return WantedNetwork(
        fact.name,
        OVERLAY,
        hosts,
        subnets=tuple(
            Subnet(subnet, subnet.network_address + 1) for subnet in parse_ipv4_subnets(fact.subnets)
        ),
        internal=fact.internal,
        labels=fact.labels,
        options={key: value for key, value in fact.options.items() if key not in ENGINE_ADDED_OPTIONS},
        kept=True,
    )
