"""The part of Docker's API that the socket speaks."""

from __future__ import annotations

import re
from typing import Any

from overweave.agent.model.shared_containers import SharedContainer

from .request_parser import Refusal, Request, matches_filters, parse_filters
from .view import Change, FleetView

API_VERSION = "1.44"
CONSTANT_ANSWERS = {
    "/_ping": b"OK",
    "/version": {"Version": "overweave", "ApiVersion": API_VERSION, "MinAPIVersion": "1.24", "Os": "linux"},
    # With a swarm, callers would ask for its services.
    "/info": {"ServerVersion": "overweave", "OSType": "linux", "Swarm": {"LocalNodeState": "inactive"}},
}
ROUTE = re.compile(r"/events|/containers/(?:([^/]+)/)?json|/networks(?:/([^/]+))?")
EVENT_FILTERS = ("type", "event", "label", "container", "scope")


def match_route(request: Request) -> re.Match[str]:
    if not (match := ROUTE.fullmatch(request.path)):
        raise Refusal(
            403, f"Overweave's fleet socket has containers, networks and events, and no {request.path[:200]}"
        )
    return match


def answer_request(view: FleetView, caller: SharedContainer, request: Request) -> Any:
    """Return the JSON value for a request about containers or networks. Raises `Refusal`."""
    container, network = match_route(request).groups()
    networks = caller.networks or {}
    if container:
        if not (found := view.find_container(caller, container)):
            raise Refusal(404, f"No such container: {container}")
        return _render_details(found, networks)
    if network:
        for described in networks.values():
            if network == described["Name"] or described["Id"].startswith(network):
                return described
        raise Refusal(404, f"network {network} not found")
    if request.path == "/networks":
        filters = parse_filters(request, ("name", "id", "driver", "label"))
        return [
            n
            for n in networks.values()
            if matches_filters(
                filters, n["Labels"] or {}, name=[n["Name"]], id=[n["Id"]], driver=[n["Driver"]]
            )
        ]
    filters = parse_filters(request, ("label", "name", "id", "status", "health", "network"))
    view.listed[caller.id] = view.serial
    view.lock.notify_all()
    return [
        _render_entry(c, networks)
        for c in view.list_containers(caller)
        if not filters or _matches_container(filters, c, networks)
    ]


def _matches_container(filters: dict[str, list[str]], container: SharedContainer, networks: Any) -> bool:
    joined = [networks[key][field] for key in container.endpoints for field in ("Name", "Id")]
    return matches_filters(
        filters,
        container.labels,
        name=[container.name, container.name[1:]],
        id=[container.id],
        status=[container.state],
        health=[container.health or "none"],
        network=joined,
    )


def _render_networks(container: SharedContainer, networks: Any) -> tuple[Any, Any]:
    """Return its HostConfig and its networks, with the IDs that these have on the caller's host."""
    joined = {
        networks[key]["Name"]: {**end, "NetworkID": networks[key]["Id"]}
        for key, end in container.endpoints.items()
    }
    if container.mode.startswith("container:"):
        return {"NetworkMode": container.mode}, {}
    return {"NetworkMode": container.mode if container.mode in ("default", *joined) else min(joined)}, joined


def _render_details(container: SharedContainer, networks: Any) -> Any:
    host_config, joined = _render_networks(container, networks)
    health = {"Health": {"Status": container.health}} if container.health else {}
    return {
        "Id": container.id,
        "Name": container.name,
        "Config": {"Image": container.image, "Labels": container.labels},
        "State": {
            "Status": container.state,
            "Running": True,
            "Paused": container.state == "paused",
            **health,
        },
        "HostConfig": host_config,
        "NetworkSettings": {"Ports": container.ports, "Networks": joined},
    }


def _render_entry(container: SharedContainer, networks: Any) -> Any:
    host_config, joined = _render_networks(container, networks)
    ports: list[Any] = []
    for name, bindings in container.ports.items():
        number, protocol = name.split("/")
        published = [{"IP": b["HostIp"], "PublicPort": int(b["HostPort"])} for b in bindings or ()]
        ports += ({"PrivatePort": int(number), "Type": protocol, **binding} for binding in published or [{}])
    return {
        "Id": container.id,
        "Names": [container.name],
        "Image": container.image,
        "Labels": container.labels,
        "State": container.state,
        "Ports": ports,
        "HostConfig": host_config,
        "NetworkSettings": {"Networks": joined},
    }


def render_event(
    view: FleetView, caller: SharedContainer, change: Change, filters: dict[str, list[str]]
) -> Any:
    """Return the event for a change, or None if the caller gets none. Proxies list again at a start, so that
    stands for any change without an event of its own."""
    old, new = (view.show(caller, change.host, container) for container in (change.old, change.new))
    container = new or old
    if not container or (old == new and container.id != caller.id):
        return None
    action = (
        "die" if not new else f"health_status: {new.health}" if old and old.health != new.health else "start"
    )
    if old and new and old.state != new.state:
        action = "pause" if new.state == "paused" else "unpause"
    attributes = {**container.labels, "image": container.image, "name": container.name[1:]}
    if not matches_filters(
        filters,
        attributes,
        type=["container"],
        scope=["local"],
        event=[action, action.partition(":")[0]],
        container=[container.id, attributes["name"]],
    ):
        return None
    return {
        "status": action,
        "id": container.id,
        "Type": "container",
        "Action": action,
        "Actor": {"ID": container.id, "Attributes": attributes},
        "scope": "local",
        "time": change.nanoseconds // 10**9,
        "timeNano": change.nanoseconds,
    }
