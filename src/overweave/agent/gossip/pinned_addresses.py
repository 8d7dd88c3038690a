"""Frees the containers of addresses that Docker has pinned in them. The boot units of a swarm run it.

A start that fails after the swarm has assigned an address leaves that address in the container, as if --ip
had asked for it (measured with 28). Once another container has it, the start times out. Docker's API does not
tell the two apart, and its own file does so only until that failure. So ``note`` reads the files before the
engine starts, and ``release`` compares one with the notes before its container is started again.

Arguments: the action, the file of the notes, Docker's data directory, and for ``release`` a container's ID.
"""

from __future__ import annotations

import contextlib
import glob
import http.client
import json
import os
import socket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

ENGINE_SOCKET, ENGINE_SECONDS = "/var/run/docker.sock", 60
ANCHOR_LABEL = "io.overweave.anchor"
KEPT_SETTINGS = ("NetworkID", "Aliases", "Links", "DriverOpts", "GwPriority")


def read_json(path: str) -> Any:
    """Return a file's content; an empty object if it is missing, or if a power loss has damaged it."""
    with contextlib.suppress(OSError, ValueError), open(path, "rb") as file:
        return json.load(file)
    return {}


def list_endpoints(container: Any) -> dict[str, Any]:
    return (container.get("NetworkSettings") or {}).get("Networks") or {}


def get_asked_address(endpoint: Any) -> str:
    """Return the address that the next start will ask the swarm for; "" for any."""
    asked = {} if endpoint.get("IPAMOperational") else endpoint.get("IPAMConfig") or {}
    return str(asked.get("IPv4Address") or asked.get("IPv6Address") or "")


def may_be_pinned(container: Any, endpoint: Any) -> bool:
    """Return whether the last start has failed, and nobody has connected the container by hand since: that
    leaves no ID of the network."""
    state = container.get("State") or {}
    return bool(state.get("Error") and not state.get("Running") and endpoint.get("NetworkID"))


def write_notes(path: str, root: str) -> None:
    """Note the networks on which each container takes any address. The notes of an unfinished boot still hold
    for the containers that have not started since."""
    former, notes = read_json(path), {}
    for file in glob.iglob(f"{glob.escape(root)}/containers/*/config.v2.json"):
        container = read_json(file)
        notes[container.get("ID", "")] = [
            network
            for network, endpoint in list_endpoints(container).items()
            if not get_asked_address(endpoint)
            or (network in former.get(container["ID"], ()) and may_be_pinned(container, endpoint))
        ]
    with open(f"{path}.new", "w", encoding="utf-8") as new:
        json.dump(notes, new)
        new.flush()
        os.fsync(new.fileno())
    os.replace(f"{path}.new", path)


def call_engine(method: str, path: str, body: Any = None) -> tuple[int, Any]:
    """Return the status and the content of the engine's answer."""
    connection = http.client.HTTPConnection("docker")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.settimeout(ENGINE_SECONDS)
        connection.sock.connect(ENGINE_SOCKET)
        connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read() or "{}")


def forget_address(container_id: str, network: str, endpoint: Any) -> bool:
    """Connect a stopped container anew, with all its settings but the address. Return whether that worked."""
    status, found = call_engine("GET", f"/networks/{network}")
    # Until a worker has the network, a short name may stand for the beginning of another one's ID.
    if status == 200 and found["Name"] != network:
        return False
    settings = {key: endpoint[key] for key in KEPT_SETTINGS if endpoint.get(key)}
    if mac := endpoint.get("DesiredMacAddress"):
        settings["MacAddress"] = mac
    body = {"Container": container_id, "EndpointConfig": settings}
    return call_engine("POST", f"/networks/{network}/connect", body)[0] == 200


def release_addresses(path: str, root: str, container_id: str) -> None:
    container = read_json(f"{root}/containers/{container_id}/config.v2.json")
    name, labels = container.get("Name", "").lstrip("/"), (container.get("Config") or {}).get("Labels") or {}
    # In a swarm, no anchor has a fixed address.
    free = [*read_json(path).get(container_id, ()), labels.get(ANCHOR_LABEL)]
    for network, endpoint in list_endpoints(container).items():
        if not ((address := get_asked_address(endpoint)) and may_be_pinned(container, endpoint)):
            continue
        if network not in free:
            print(f"{name} asks for {address} on {network}, as it did before this boot")
        elif forget_address(container_id, network, endpoint):
            print(f"{name} no longer asks for {address} on {network}: a failed start had pinned it")


def main(action: str, path: str, root: str, container_id: str = "") -> int:
    if action == "note":
        write_notes(path, root)
    else:
        release_addresses(path, root, container_id)
    return 0
