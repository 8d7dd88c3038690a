"""The traps of Compose projects that span hosts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL, is_one_off
from overweave.agent.model.placement import Placement
from overweave.core.declared_networks import BRIDGE
from overweave.core.findings import error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.networks import list_networks
from overweave.fleet.places import Places
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names

from .networks import CUT_OFF_IMPACT


def check_undeployed_networks(live: Live, places: Places) -> Iterator[Fault]:
    """Report local bridges of deployed projects, as Compose creates them for an added or renamed network.

    That is an error if it separates containers: other hosts use a bridge of that name, too, or a container
    has no network in common with the project's containers there.
    """
    projects = {network.name: network.project for network in list_networks(live.facts)}
    engines = live.facts.engines
    running = [(host, c) for host, engine in engines.items() for c in engine.containers if c.running]
    for host, bridge in ((host, network) for host, engine in engines.items() for network in engine.networks):
        project, name = bridge.labels.get(PROJECT_LABEL), bridge.name
        is_local = bridge.driver == BRIDGE and not bridge.spans_hosts and name not in projects
        if not (is_local and project and project in projects.values()):
            continue
        remote = [c for other, c in running if other != host and c.labels.get(PROJECT_LABEL) == project]
        is_split = any(name in container.networks for container in remote)
        local = [c for other, c in running if other == host and name in c.networks]
        cut_off = [c.name for c in local if is_split or (remote and projects.keys().isdisjoint(c.networks))]
        message = f"network {to_safe_line(name, 70)} of project {project} is only on this host"
        yield Fault(
            (error if cut_off else warning)(
                "network.undeployed",
                f"{message}: it was added or renamed after the deployment",
                matters=f"it cuts off {abbreviate_names(cut_off)} from the other hosts"
                if cut_off
                else CUT_OFF_IMPACT,
                fix="deploy the project's current files and profiles with --compose and --replace-network",
                host=host,
            )
        )


def check_split_volumes(live: Live, places: Places) -> Iterator[Fault]:
    """Warn of services that keep data in a volume, and answer to one name from several hosts, unless
    `up` has placed them so."""
    spanning = {host: {n.name for n in e.networks if n.spans_hosts} for host, e in live.facts.engines.items()}
    hosts_by_service = group_by_key(
        ((container.labels[PROJECT_LABEL], container.labels.get(SERVICE_LABEL, "")), host)
        for host, engine in live.facts.engines.items()
        for container in engine.containers
        if container.running
        and container.has_data
        and PROJECT_LABEL in container.labels
        and not is_one_off(container.labels)
        and not spanning[host].isdisjoint(container.networks)
    )
    placements = live.facts.placements
    for (project, service), hosts in hosts_by_service.items():
        placement = placements.get(project)
        is_placed = placement is not None and {*hosts} <= {*placement["services"].get(service, ())}
        if len(set(hosts)) > 1 and not (placement and is_placed and _has_own_data(placement, service)):
            subject = to_safe_line(f"service {service} of project {project}")
            name = f"{project}-{service}-1"
            way = "stop all but one, and start other services with `--no-deps`"
            if is_placed:
                way = "it shares that with another service: place them on one host, or use a volume on NFS"
            finding = warning(
                "containers.volume",
                f"{subject} has a volume, and runs on {abbreviate_names(sorted(set(hosts)))}",
                matters="each copy has its own data, and clients reach any of them",
                fix=f"{way}. If the copies are intended, list "
                f"`{{finding: containers.volume, containers: {to_safe_line(name)}}}` under `check: accept:`",
            )
            yield Fault(replace(finding, containers=(name,)))


def _has_own_data(placement: Placement, service: str) -> bool:
    """Return whether each host's copy of a service's data is meant to be its own. What two services write
    is how they exchange files, unless the inventory says otherwise."""
    listed = (name for services in placement["listed_members"] for name in services)
    meant = {*placement["separate_data"], *placement["non_members"], *listed}
    writers = ({name for name, _ in place["mounts"]} for place in placement["data"].values())
    return not any(service in names and len(names) > 1 and meant.isdisjoint(names) for names in writers)
