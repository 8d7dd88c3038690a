"""Chooses the networks of a run: the inventory's, those of Compose projects, and those that stay. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from shlex import quote

from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import (
    BRIDGE,
    COMPOSE_LABEL,
    EXTERNAL_LABEL,
    OVERLAY,
    Subnet,
    WantedNetwork,
)
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.ip import parse_ipv4_subnets
from overweave.fleet.networks import find_fleet_networks
from overweave.network.planning.network_diff import ENGINE_ADDED_OPTIONS
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.fleet import FleetFacts

from .adoption import describe_external_network, keep_fixed_addresses, keep_trusted_ranges
from .substitutes import require_valid_external_name


@frozen
class NetworkSelection:
    """What a run is about.

    - ``listed``: whether it applies the inventory's ``networks``, and removes what that no longer lists.
    - ``removed``: the Compose projects, single networks of them, or external networks that are to go.
    - ``ahead``: whether it only previews what follows a deployment that has not run yet.
    - ``external``: the networks that are wanted by their names alone.
    - ``restarts``: whether it may restart the engines that it harms, as a deployment does.
    """

    projects: tuple[ComposeProject, ...] = ()
    listed: bool = True
    removed: tuple[str, ...] = ()
    ahead: bool = False
    external: tuple[str, ...] = ()
    restarts: bool = False


LISTED_ONLY = NetworkSelection()


def add_selected_networks(
    facts: FleetFacts, selection: NetworkSelection, on_hosts: Mapping[str, HostNetworks] | None = None
) -> tuple[FleetFacts, list[str]]:
    """Return the facts with all wanted networks as the fleet's ``networks``, and notes for the user. Raises
    `Refused` if two sources contradict each other. ``on_hosts`` has the containers that may be adopted."""
    fleet, deployed = facts.fleet, find_fleet_networks(facts)
    listed = {network.name: network for network in fleet.networks or ()}
    wanted = dict(listed) if selection.listed else {}
    owners = {
        name: network.labels[COMPOSE_LABEL]
        for name, network in deployed.items()
        if COMPOSE_LABEL in network.labels
    }
    external = {name for name, network in deployed.items() if EXTERNAL_LABEL in network.labels}
    unknown = set(selection.removed) - {*external, *owners, *owners.values()}
    notes = [f"no host has a Compose project or network {name} to remove" for name in sorted(unknown)]
    for network in (network for project in selection.projects for network in project.networks):
        subject = f"network {network.name} of project {network.project}"
        if network.name in (fleet.network.name, *listed, *external, *selection.external):
            hint = "declare it `external: true` in the Compose file"
            raise Refused(
                f"{subject} has the name of a network of the inventory, or of an external one", hint=hint
            )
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
        is_unlisted = selection.listed and name not in {*owners, *external, *selection.external}
        if name not in wanted and not is_unlisted and not {name, owners.get(name)} & set(selection.removed):
            wanted[name] = _keep_network(fact, fleet.names, listed.get(name))
            if owners.get(name) in read:
                notes.append(
                    f"no active service uses {name}: `overweave apply-networks --remove {name}` removes it"
                )
    spanning = {n.name: n for host in facts.hosts.values() for n in host.networks if n.spans_hosts}
    needed = {*selection.external, *(name for project in selection.projects for name in project.external)}
    absent = find_absent_external_networks(facts, selection.projects)
    for name in sorted(needed - {fleet.network.name, *wanted, *selection.removed}):
        if (entry := listed.get(name)) and entry.is_fleet_wide:
            wanted[name] = _keep_network(spanning[name], fleet.names, entry) if name in spanning else entry
        elif name in selection.external or name in absent:
            require_valid_external_name(facts, name, selection.projects)
            wanted[name] = describe_external_network(facts, name)
        elif name not in spanning and not entry:
            notes += _advise_on_external_network(facts, name)
    networks = (
        keep_fixed_addresses(network, facts, on_hosts) if on_hosts and name not in spanning else network
        for name, network in wanted.items()
    )
    trusted = tuple(keep_trusted_ranges(network, facts, selection.projects) for network in networks)
    return facts.with_fleet(replace(fleet, networks=trusted)), notes


def find_absent_external_networks(facts: FleetFacts, projects: Iterable[ComposeProject]) -> set[str]:
    """Return the projects' external networks that are to be created, since neither a host nor the inventory
    has one of their name."""
    known = {network.name for host in facts.hosts.values() for network in host.networks}
    known.update(network.name for network in facts.fleet.networks or ())
    return {name for project in projects for name in project.creatable} - known


def _advise_on_external_network(facts: FleetFacts, name: str) -> list[str]:
    """Return the note for an external network that the fleet lacks; none for a macvlan or the like."""
    drivers = {network.driver for host in facts.hosts.values() if (network := host.network(name))}
    if drivers - {BRIDGE} or name == BRIDGE:
        return []
    command = f"overweave apply-networks --external {quote(name)}"
    remedy = (
        f"`{command} --replace` moves its containers to one that does"
        if drivers
        else f"`{command}` creates it"
    )
    return [f"the external network {name} does not span the hosts: {remedy}"]


def _keep_network(fact: NetworkFact, hosts: tuple[str, ...], listed: WantedNetwork | None) -> WantedNetwork:
    """Describe an existing network so that it stays as it is, and reaches the hosts that lack it. ``listed``
    is its entry in the inventory, which knows the addresses that an overlay's anchors must avoid."""
    if listed and listed.is_fleet_wide and fact.driver == OVERLAY:
        return replace(listed, attachable=fact.attachable, kept=True)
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
