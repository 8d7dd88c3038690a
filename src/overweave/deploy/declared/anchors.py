"""Gives listed overlays an anchor on each host (see `overlay.planning.anchor`). Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.core.declared_networks import DECLARED_NETWORK_LABEL, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.model import ANCHOR_LABEL
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.interface.lookup import backend_of
from overweave.network.engines.images import provide_images
from overweave.network.engines.rolling_restart import plan_restarts
from overweave.network.planning import anchor, pins
from overweave.network.planning.anchor import adapt_to_listed_network
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    CreateNetwork,
    Plan,
    RemoveContainer,
    RemoveNetwork,
    RunContainer,
    Stage,
    Step,
    abbreviate_names,
)

from .network_changes import NetworkChanges


def select_anchored_networks(
    wanted: Mapping[str, WantedNetwork], networks: NetworkChanges
) -> dict[str, WantedNetwork]:
    """Return the ``wanted`` overlays on which each host must run an idle container (anchor), so that the
    host never leaves the overlay.

    Engines with a cluster store need that. An anchor also keeps `docker compose down` and a prune from
    removing a network, and makes a swarm's worker list it. Only networks that Overweave creates get anchors,
    and in a swarm only those that a plain container may join.
    """
    must_be_attachable = backend_of(networks.facts.fleet).traits.attachable
    managed_names = {step.name for step in networks.create}
    managed_names |= {
        fact.name for _, fact in networks.iter_existing_networks() if DECLARED_NETWORK_LABEL in fact.labels
    }
    return {
        name: network
        for name, network in wanted.items()
        if network.is_fleet_wide and name in managed_names and (network.attachable or not must_be_attachable)
    }


def plan_anchor_removal(
    wanted: Mapping[str, WantedNetwork], networks: NetworkChanges, why: str
) -> Iterator[Step]:
    """Yield the steps that remove Overweave's anchors from overlays that are being replaced, no longer
    ``wanted``, or gone, and its holders from the networks that go. ``why`` is the plan's reason."""
    replaced = {step.name: step.why for step in networks.remove.values()}
    staying = select_anchored_networks(wanted, networks).keys() - replaced.keys() | networks.untouched
    for host in networks.facts.fleet.names:
        for container in anchor.find_listed_network_anchors(networks.facts.hosts[host]):
            if (network := container.labels[ANCHOR_LABEL]) not in staying:
                yield RemoveContainer(host, replaced.get(network, why), container.name)
        for network, reason in replaced.items():
            yield from pins.remove_holders(networks.facts.hosts[host], (network,), reason)


def plan_anchor_start(wanted: Mapping[str, WantedNetwork], networks: NetworkChanges) -> Iterator[Step]:
    """Yield the steps that run the idle anchor containers which keep each host on the inventory's overlays,
    where they are missing, stopped or outdated."""
    fleet = networks.facts.fleet
    members = [
        name
        for name in fleet.names
        if networks.ahead or backend_of(fleet).is_member(networks.facts.hosts[name])
    ]
    images = {
        name: provide_images(fleet, networks.facts.hosts[name]) for name in members if not networks.ahead
    }
    for name, network in select_anchored_networks(wanted, networks).items():
        facts = networks.facts.with_fleet(fleet.with_network(name))
        is_removed = any(step.name == name for step in networks.remove.values())
        is_created = any(step.name == name for step in networks.create)
        # Other networks have ranges without static addresses. And only the inventory tells whether a subnet
        # was configured, which a fixed address needs.
        is_listed = not network.project and DECLARED_NETWORK_LABEL not in network.labels
        is_fixed = is_listed and backend_of(fleet).traits.needs_anchors
        addresses = _iter_highest_free_addresses(network, networks) if is_fixed else iter(())
        is_recreated = is_created and not networks.per_host
        for step in anchor.plan_anchors(facts, already_removed=is_removed, network_recreated=is_recreated):
            if step.host in members:
                yield from images.pop(step.host, ())
                yield (
                    adapt_to_listed_network(step, name, next(addresses, ""))
                    if isinstance(step, RunContainer)
                    else step
                )


def _iter_highest_free_addresses(network: WantedNetwork, networks: NetworkChanges) -> Iterator[str]:
    """Yield the free addresses of the network's listed subnets, the highest first.

    An engine would hand out the lowest addresses, which users like to fix for their own containers. It
    accepts a fixed address only in a subnet that was configured.
    """
    on_hosts = networks.on_hosts
    taken = {
        *map(str, network.static_addresses),
        *pins.collect_service_addresses(networks.facts, network.name),
    }
    taken |= {address for _, address in _collect_endpoints(network.name, on_hosts)}
    for host in on_hosts.values():
        # A stopped container keeps its fixed address.
        taken |= {e.fixed for c in host.containers or () for e in c.endpoints if e.network == network.name}
    for subnet in network.subnets:
        taken.add(str(subnet.gateway))
        downwards = (str(subnet.subnet[index]) for index in range(subnet.subnet.num_addresses - 2, 0, -1))
        yield from (address for address in downwards if address not in taken)


def _collect_endpoints(network: str, on_hosts: Mapping[str, HostNetworks]) -> set[tuple[str, str]]:
    """Return the name and address of each endpoint on a network. With a cluster store, each engine lists the
    endpoints of all hosts."""
    host_views = (n for host in on_hosts.values() for n in host.networks or () if n.fact.name == network)
    return {(plug.name, plug.address.partition("/")[0]) for view in host_views for plug in view.plugs}


def list_hosts_needing_restart(networks: NetworkChanges) -> tuple[str, ...]:
    """Return the hosts that need a Docker restart after these changes: those with a container on an
    overlay that is being removed.

    Only engines with a cluster store are harmed when their last container leaves an overlay. For other
    backends the result is empty.
    """
    facts = networks.facts
    overlays = {
        f.name for _, f in networks.iter_existing_networks() if f.id in networks.remove and f.scope != "local"
    }
    names = facts.fleet.names if backend_of(facts.fleet).traits.needs_anchors else ()
    return tuple(
        name for name in names if any(anchor.has_container_on(facts.hosts[name], o) for o in overlays)
    )


def add_engine_restarts(plan: Plan, facts: FleetFacts, harmed: Collection[str]) -> Plan:
    """Return the plan with a restart of each engine that leaves an overlay.

    An engine that removes or creates networks restarts before it does so: if it lost the store halfway, the
    subnet would stay reserved. The others restart last, so that the networks are back soon.
    """

    def list_stages(hosts: Collection[str]) -> list[Stage]:
        return [s for part in plan_restarts(facts, hosts, anchor.LEFT_OVERLAY_REASON) for s in part.stages]

    removal = next(
        index
        for index, stage in enumerate(plan.stages)
        if any(isinstance(step, RemoveNetwork) for step in stage.steps)
    )
    before, after = plan.stages[:removal], plan.stages[removal:]
    writers = {step.host for step in Plan(after).steps if isinstance(step, RemoveNetwork | CreateNetwork)}
    return Plan((*before, *list_stages({*harmed} & writers), *after, *list_stages({*harmed} - writers)))


def refuse_unnamed_hosts(
    plan: Plan, facts: FleetFacts, on_hosts: Mapping[str, HostNetworks]
) -> Iterator[Refused]:
    """Yield a refusal for each network that the plan removes although it has Overweave's idle containers
    (anchors) on hosts that the user did not select.

    The plan can't remove those containers, which would keep running without a network.
    """
    for step in (step for step in plan.steps if isinstance(step, RemoveNetwork)):
        known_containers = {
            anchor.make_anchor_name(facts.fleet.with_network(step.name), host) for host in facts.fleet.names
        }
        known_containers |= {c.name for host in facts.hosts.values() for c in host.containers}
        names = {name for name, _ in _collect_endpoints(step.name, on_hosts)} - known_containers
        if foreign_anchors := sorted(name for name in names if name.startswith(ANCHOR_PREFIX)):
            yield Refused(
                f"network {step.name} can't be removed: "
                f"hosts that were not named have {abbreviate_names(foreign_anchors)} on it",
                hint=NAME_ALL_HOSTS,
            )
