"""The services, secrets, configs and volumes in a swarm, which are lost when the last manager leaves, and the
addresses that its managers have assigned."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from overweave.agent.model.labels import PROBE_LABEL
from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.protocols import EngineReader, Json
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    normalize_ipv4,
    require_list,
    require_text,
    require_texts,
    translate_parse_errors,
)

FINISHED_TASK_STATES = frozenset({"complete", "failed", "rejected", "shutdown", "remove", "orphaned"})
"""The states of a task that no longer uses a network (swarmkit)."""


@frozen
class ServiceSummary:
    """A swarm service and the networks that it uses.

    - ``networks``: the ID of each network, or its name if the user gave a name and the engine stored it
      unchanged.
    - ``aliases``: pairs of such a network and an alias that the service has on it.
    """

    name: str
    networks: frozenset[str] = frozenset()
    aliases: frozenset[tuple[str, str]] = frozenset()


@frozen
class ContainerAttachment:
    """A standalone container's attachment to a swarm network, as the managers list it. All fields but
    ``address`` are IDs.

    Managers keep the attachments of a node that is down. These block the network's removal until the node
    is removed.
    """

    container: str
    node: str
    network: str
    address: str = ""


@frozen
class SwarmContents:
    """The objects that users have in a swarm.

    - ``volumes``: the cluster volumes (CSI).
    - ``joined``: the standalone containers that are attached to the swarm's networks.
    """

    services: tuple[ServiceSummary, ...] = ()
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    joined: tuple[ContainerAttachment, ...] = ()


def gather_contents(engine: EngineReader) -> SwarmContents | None:
    """Ask a manager for the swarm's services, secrets, configs, volumes and attached containers. Return None
    if it does not answer."""
    try:
        answers = (engine.services(), engine.secrets(), engine.configs(), engine.volumes(), engine.joined())
        with translate_parse_errors("the swarm's contents can't be read", "`docker service ls`"):
            return parse_contents(*answers)
    except EngineError:
        return None


def parse_contents(
    services: Iterable[Json],
    secrets: Iterable[Json],
    configs: Iterable[Json],
    volumes: Iterable[Json],
    attachment_tasks: Iterable[Json],
) -> SwarmContents:
    """Parse a swarm manager's API lists of services, secrets, configs and volumes. ``attachment_tasks`` stand
    for the standalone containers on the swarm's networks."""
    user_services = [service for raw in services if (service := _parse_user_service(raw))]
    return SwarmContents(
        tuple(sorted(user_services, key=lambda service: service.name)),
        _list_sorted_names(secrets),
        _list_sorted_names(configs),
        tuple(sorted(require_text(volume["Name"]) for volume in volumes if volume.get("ClusterVolume"))),
        tuple(member for raw in attachment_tasks for member in _parse_attachment_task(raw)),
    )


def _list_sorted_names(items: Iterable[Json]) -> tuple[str, ...]:
    """Return the sorted names of swarm secrets or configs, with the ID for any that has no name."""
    return tuple(sorted(require_text(get_nested(item, "Spec", "Name") or item["ID"]) for item in items))


def _parse_user_service(raw: Json) -> ServiceSummary | None:
    """Parse a service, or return None if it is one of Overweave's probe services."""
    spec = raw.get("Spec") or {}
    if PROBE_LABEL in (spec.get("Labels") or {}):
        return None
    # Before 1.13, the networks were not in the task template. Services from then still have them there.
    attachments = [
        *require_list(get_nested(spec, "TaskTemplate", "Networks")),
        *require_list(spec.get("Networks")),
    ]
    addresses = require_list(get_nested(raw, "Endpoint", "VirtualIPs"))
    networks = [attachment.get("Target") for attachment in attachments]
    networks += [address.get("NetworkID") for address in addresses]
    ids = frozenset(require_text(network) for network in networks if network)
    aliases = (
        (get_text_at(target, "Target"), name)
        for target in attachments
        for name in require_texts(target.get("Aliases"))
    )
    return ServiceSummary(require_text(spec.get("Name") or raw["ID"]), ids, frozenset(aliases))


def _parse_attachment_task(raw: Json) -> list[ContainerAttachment]:
    """Return a standalone container's network attachments from its swarm task; none if the task has
    finished."""
    if get_nested(raw, "Status", "State") in FINISHED_TASK_STATES:
        return []
    spec = raw.get("Spec") or {}
    container = get_text_at(spec, "NetworkAttachmentSpec", "ContainerID")
    node, addresses = get_text_at(raw, "NodeID"), parse_task_addresses(raw)
    networks = (get_text_at(network, "Target") for network in require_list(spec.get("Networks")))
    return [ContainerAttachment(container, node, network, addresses.get(network, "")) for network in networks]


def parse_task_addresses(task: Json) -> dict[str, str]:
    """Return a task's IPv4 addresses by network id."""
    return {
        require_text(get_nested(attachment, "Network", "ID")): address
        for attachment in require_list(task.get("NetworksAttachments"))
        for interface in attachment.get("Addresses") or ()
        if (address := normalize_ipv4(require_text(interface).partition("/")[0]))
    }


@frozen
class AssignedAddresses:
    """The addresses that a swarm's managers have assigned on one network.

    - ``addresses``: the addresses of services, their tasks, and standalone containers.
    - ``nodes``: the nodes on which these run. Each node takes one more address for its load balancer, which
      no manager shows.
    """

    addresses: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()


def gather_assigned_addresses(engine: EngineReader) -> Mapping[str, AssignedAddresses]:
    """Return the assigned addresses by network id, including those on nodes outside the fleet. The result is
    empty if the manager does not answer."""
    addresses: dict[str, set[str]] = defaultdict(set)
    nodes: dict[str, set[str]] = defaultdict(set)
    try:
        services = engine.services()
        tasks = [*engine.joined(), *(engine.tasks() if services else ())]
        with translate_parse_errors("the addresses of services make no sense", "`docker service ls`"):
            for service in services:
                for virtual in require_list(get_nested(service, "Endpoint", "VirtualIPs")):
                    addresses[require_text(virtual.get("NetworkID"))].add(
                        get_text_at(virtual, "Addr").partition("/")[0]
                    )
            for task in (
                task for task in tasks if get_nested(task, "Status", "State") not in FINISHED_TASK_STATES
            ):
                for network, address in parse_task_addresses(task).items():
                    addresses[network].add(address)
                    nodes[network].add(get_text_at(task, "NodeID"))
    except EngineError:
        return {}
    return {
        n: AssignedAddresses(frozenset(addresses[n] - {""}), frozenset(nodes[n] - {""})) for n in addresses
    }
