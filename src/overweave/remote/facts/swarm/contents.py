"""The services, secrets, configs and volumes in a swarm, which are lost when the last manager leaves, and the
addresses that its managers have assigned."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.model import PROBE_LABEL
from overweave.core.protocols import EngineReader, Json
from overweave.remote.facts.parsing import ipv4, nested, objects, reading_answer, text, text_at, texts

OVER = frozenset({"complete", "failed", "rejected", "shutdown", "remove", "orphaned"})
"""The states of a task that no longer uses a network (swarmkit)."""


@frozen
class Service:
    """``networks`` are ids, or names if the user gave one and the engine stored it as it was. ``aliases``
    are pairs of such a network and another name of the service there."""

    name: str
    networks: frozenset[str] = frozenset()
    aliases: frozenset[tuple[str, str]] = frozenset()


@frozen
class Joined:
    """A plain container on a network, as the managers list it. They also keep those of a node that is down,
    and the network can't be removed before that node is. All fields but the last are ids."""

    container: str
    node: str
    network: str
    address: str = ""


@frozen
class Contents:
    """What users have in a swarm. ``volumes`` are those of the swarm itself (CSI)."""

    services: tuple[Service, ...] = ()
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    joined: tuple[Joined, ...] = ()


def gather_contents(engine: EngineReader) -> Contents | None:
    """Ask a manager. None if it does not answer."""
    try:
        answers = (engine.services(), engine.secrets(), engine.configs(), engine.volumes(), engine.joined())
        with reading_answer("the swarm's contents can't be read", "`docker service ls`"):
            return parse_contents(*answers)
    except EngineError:
        return None


def parse_contents(
    services: Iterable[Json],
    secrets: Iterable[Json],
    configs: Iterable[Json],
    volumes: Iterable[Json],
    joined: Iterable[Json],
) -> Contents:
    """Read a manager's answers. ``joined`` are the tasks of plain containers."""
    of_users = [service for raw in services if (service := _service(raw))]
    return Contents(
        tuple(sorted(of_users, key=lambda service: service.name)),
        _names_of(secrets),
        _names_of(configs),
        tuple(sorted(text(volume["Name"]) for volume in volumes if volume.get("ClusterVolume"))),
        tuple(member for raw in joined for member in _joined(raw)),
    )


def _names_of(items: Iterable[Json]) -> tuple[str, ...]:
    return tuple(sorted(text(nested(item, "Spec", "Name") or item["ID"]) for item in items))


def _service(raw: Json) -> Service | None:
    """None for a service that a proof created."""
    spec = raw.get("Spec") or {}
    if PROBE_LABEL in (spec.get("Labels") or {}):
        return None
    # Before 1.13, the networks were not in the task template. Services from then still have them there.
    attachments = [*objects(nested(spec, "TaskTemplate", "Networks")), *objects(spec.get("Networks"))]
    addresses = objects(nested(raw, "Endpoint", "VirtualIPs"))
    networks = [attachment.get("Target") for attachment in attachments]
    networks += [address.get("NetworkID") for address in addresses]
    ids = frozenset(text(network) for network in networks if network)
    aliases = ((text_at(one, "Target"), name) for one in attachments for name in texts(one.get("Aliases")))
    return Service(text(spec.get("Name") or raw["ID"]), ids, frozenset(aliases))


def _joined(raw: Json) -> list[Joined]:
    if nested(raw, "Status", "State") in OVER:
        return []
    spec = raw.get("Spec") or {}
    container = text_at(spec, "NetworkAttachmentSpec", "ContainerID")
    node, addresses = text_at(raw, "NodeID"), addresses_of(raw)
    networks = (text_at(network, "Target") for network in objects(spec.get("Networks")))
    return [Joined(container, node, network, addresses.get(network, "")) for network in networks]


def addresses_of(task: Json) -> dict[str, str]:
    """The IPv4 address of a task by the id of each network on which it has one."""
    return {
        text(nested(attachment, "Network", "ID")): address
        for attachment in objects(task.get("NetworksAttachments"))
        for interface in attachment.get("Addresses") or ()
        if (address := ipv4(text(interface).partition("/")[0]))
    }


@frozen
class Assigned:
    """``addresses`` are those of services, their tasks, and plain containers. Each of the ``nodes`` on which
    these run has one more for its load balancer, which no manager shows."""

    addresses: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()


def assigned(engine: EngineReader) -> Mapping[str, Assigned]:
    """By the network's id, also on nodes outside the fleet. Empty if the manager does not answer."""
    addresses: dict[str, set[str]] = defaultdict(set)
    nodes: dict[str, set[str]] = defaultdict(set)
    try:
        services = engine.services()
        tasks = [*engine.joined(), *(engine.tasks() if services else ())]
        with reading_answer("the addresses of services make no sense", "`docker service ls`"):
            for service in services:
                for virtual in objects(nested(service, "Endpoint", "VirtualIPs")):
                    addresses[text(virtual.get("NetworkID"))].add(text_at(virtual, "Addr").partition("/")[0])
            for task in (task for task in tasks if nested(task, "Status", "State") not in OVER):
                for network, address in addresses_of(task).items():
                    addresses[network].add(address)
                    nodes[network].add(text_at(task, "NodeID"))
    except EngineError:
        return {}
    return {n: Assigned(frozenset(addresses[n] - {""}), frozenset(nodes[n] - {""})) for n in addresses}
