"""Counts the containers that each network has after a change. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain

from overweave.agent.model.addresses import Endpoint, HostNetwork, can_pin, read_network
from overweave.core.errors import Refused
from overweave.core.ip import parse_ipv4_subnets
from overweave.fleet.interface.lookup import backend_of
from overweave.projects.addresses.capacity import Occupancy, refuse_overfull
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.model import JOB_CONDITION
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, Plan


def list_overfull_networks(
    projects: Sequence[ProjectPlan], facts: FleetFacts, plan: Plan
) -> Iterator[Refused]:
    """Refuse the networks that are too small for what the projects start, given the networks' ``plan``."""
    has_balancers = backend_of(facts.fleet).traits.scope == "swarm"
    for name in sorted({demand.network for project in projects for demand in project.demands}):
        yield from refuse_overfull(
            _foresee_occupancy(name, projects, facts, plan), has_balancers=has_balancers
        )


def _foresee_occupancy(
    name: str, projects: Sequence[ProjectPlan], facts: FleetFacts, plan: Plan
) -> Occupancy:
    present = {
        host: network
        for project in projects
        for host, state in project.states.items()
        if (network := state.addresses["networks"].get(name))
    }
    steps = [s for s in plan.steps if isinstance(s, CreateNetwork) and s.name == name and can_pin(s.spec)]
    by_host: dict[str, HostNetwork] = {
        host: network | {"endpoints": [e for e in network["endpoints"] if _stays(e, projects)]}
        for host, network in present.items()
    }
    subnets = [*chain(*(found.subnets for own in facts.hosts.values() if (found := own.network(name))))]
    for step in steps:
        network = read_network(step.spec)
        by_host |= dict.fromkeys(facts.fleet.names if network["is_overlay"] else [step.host], network)
        subnets = [pool["Subnet"] for pool in step.spec["IPAM"]["Config"]]
    is_overlay = any(network["is_overlay"] for network in by_host.values())
    further = {*map(str, subnets)} - {network["subnet"] for network in by_host.values()}
    return Occupancy(
        name,
        by_host,
        sum((_count_containers(project, name, with_fixed=is_overlay) for project in projects), Counter()),
        surges={
            demand.host
            for project in projects
            for demand in project.demands
            if demand.network == name and demand.containers > project.bundle.services[demand.service].replicas
        },
        further_subnets=[*parse_ipv4_subnets(sorted(further))] if is_overlay else (),
        is_new=bool(steps),
    )


def _stays(endpoint: Endpoint, projects: Sequence[ProjectPlan]) -> bool:
    """Return whether a container keeps an address that the change has no say in."""
    is_changed = any(
        endpoint["project"] == project.name and endpoint["service"] not in project.bundle.unselected
        for project in projects
    )
    is_present = endpoint["state"] in ("running", "paused") and bool(endpoint["address"])
    return is_present and not (is_changed or endpoint["holds_for"])


def _count_containers(project: ProjectPlan, network: str, *, with_fixed: bool) -> Counter[str]:
    """Return how many of a project's containers go on running on a network, by host. A fixed address may lie
    outside a host's part of a routed network."""
    jobs, counts = project.bundle.find_awaited(JOB_CONDITION), Counter[str]()
    for name, hosts in project.hosts.items():
        service = project.bundle.services[name]
        if network in service.networks and name not in jobs and (with_fixed or not service.has_fixed_address):
            running = (host for host in hosts if name in project.started or project.states[host].runs(name))
            counts.update(dict.fromkeys(running, service.replicas))
    return counts
