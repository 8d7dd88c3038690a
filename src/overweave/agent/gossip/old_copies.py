"""Tells whether a stopped container of `up` is an old copy of a service that has left this host.

A host that was away has an outdated record, and can't read those of the others. But its network tells it
their containers' names: a service that runs on more hosts than the record allows has been placed anew.
"""

from __future__ import annotations

import re

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL, make_replica_pattern
from overweave.agent.model.pins import ANCHOR_LABEL, list_endpoints

from .pinned_addresses import call_engine, get_labels, read_json

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    NamesByHost = dict[str, list[str]]

ROUTED_CONFIG, ROUTED_RUN_FOLDER = "/var/lib/overweave/routed/config.json", "/run/overweave-routed"


def has_left_by_record(record: Any, service: str) -> bool:
    """Return whether this host's record has a service, or its data, on other hosts or on the way to them."""
    host, placement = record["host"], record["placement"]
    return host not in placement["services"][service] or any(
        place["next"] and host not in place["next"]
        for place in placement.get("data", {}).values()
        if any(writer == service for writer, _ in place["mounts"])
    )


def has_successor(record: Any, container: Any, others: NamesByHost) -> bool:
    """Return whether a container's service runs on more of the other hosts than the record expects."""
    labels, placement = get_labels(container), record["placement"]
    project, service = labels[PROJECT_LABEL], labels[SERVICE_LABEL]
    own_name = re.escape(container["Name"].lstrip("/"))
    pattern = re.compile(f"{own_name}|{make_replica_pattern(project, service)}", re.IGNORECASE)
    expected = {*placement["services"][service], *placement.get("abandoned", {}).get(service, ())}
    found = [host for host, names in others.items() if any(map(pattern.fullmatch, names))]
    return len(found) > len(expected - {record["host"]})


def list_containers_elsewhere(container: Any) -> NamesByHost | None:
    """Return the names of the containers that other hosts run on a container's networks; None if this host
    is cut off from them. A host with an empty list is heard, but its names have yet to arrive."""
    networks = {name: _inspect_network(name) for name in list_endpoints(container)}
    config = read_json(ROUTED_CONFIG)
    if config and all(found.get("Scope") == "local" for found in networks.values()):
        return read_routed_names(config)
    swarm = call_engine("GET", "/info")[1]["Swarm"]
    if swarm["LocalNodeState"] == "inactive":
        return _list_store_names(networks)
    # Nothing moves while the only manager is away.
    is_only_manager = swarm["ControlAvailable"] and len(swarm["RemoteManagers"] or ()) == 1
    if not is_only_manager and _lacks_gossip(networks):
        return None
    return list_swarm_names(networks, swarm["NodeAddr"])


def read_routed_names(config: Any, folder: str = ROUTED_RUN_FOLDER) -> NamesByHost | None:
    """Return the names that the routed agent has from its peers; None if it is alone or in a minority."""
    unheard, names = read_json(f"{folder}/state.json").get("unheard", {}), {}
    peers = [member for member in config["members"] if member[0] != config["number"]]
    for number, _, address, *_ in peers:
        listed = read_json(f"{folder}/peers/{number}-{address}")
        if isinstance(listed, list) and str(number) not in unheard:
            names[address] = [its_names[0] for _, its_names, *_ in listed if its_names]
    is_cut_off = peers and (not names or 2 * (len(names) + 1) < len(config["members"]))
    return None if is_cut_off else {address: own for address, own in names.items() if own}


def list_swarm_names(networks: dict[str, Any], own_address: str) -> NamesByHost:
    """Return the names that the gossip has from the other living nodes. A node is a network's peer only while
    it has a container there."""
    names: NamesByHost = {}
    for network in networks.values():
        peers = {peer["IP"] for peer in network.get("Peers") or ()} - {own_address}
        names.update((peer, []) for peer in peers - names.keys())
        for service in (network.get("Services") or {}).values():
            for task in service["Tasks"] or ():
                if (host := (task.get("Info") or {}).get("Host IP", "")) in peers:
                    names[host].append(task["Name"])
    return names


def _list_store_names(networks: dict[str, Any]) -> NamesByHost:
    """Return the names in a cluster store, as if one host had them all. The engine does not say whose they
    are, and also lists what a power loss has left of this host's own."""
    own = {name.lstrip("/") for entry in _list_own_containers() for name in entry["Names"]}
    listed = (entry for network in networks.values() for entry in (network.get("Containers") or {}).values())
    names = [entry["Name"] for entry in listed if entry["Name"] not in own]
    return {"": names} if names else {}


def _lacks_gossip(networks: dict[str, Any]) -> bool:
    """Return whether a swarm's node has yet to hear of the others. It hears only of the overlays on which it
    has a container, so without anchors there is nothing to wait for."""
    anchored = {(entry["Labels"] or {}).get(ANCHOR_LABEL) for entry in _list_own_containers()} - {None}
    listed = call_engine("GET", "/networks")[1]
    others = (_inspect_network(entry["Name"]) for entry in listed if entry["Driver"] == "overlay")
    return bool(anchored) and (
        any(name in anchored and not found.get("Peers") for name, found in networks.items())
        or not any(len(found.get("Peers") or ()) > 1 for found in others)
    )


def _list_own_containers() -> Any:
    return call_engine("GET", "/containers/json?all=1")[1]


def _inspect_network(name: str) -> Any:
    """Return a network with the containers of all hosts; an empty object if the engine lacks it."""
    status, found = call_engine("GET", f"/networks/{name}?verbose=true")
    return found if status == 200 and found["Name"] == name else {}
