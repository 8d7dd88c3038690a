"""Frees containers of fixed addresses that keep them from starting.

A container asks for an address for one of three reasons:

- Its user wants that. The address always stays.
- `up` has pinned it, and the project's book of addresses says so. It stays unless it can't be had.
- Docker has pinned it by accident. A start that fails after the swarm has assigned an address leaves that
  address in the container, as if --ip had asked for it (measured with 28). Docker's API does not tell this
  from the others, and its own file does so only until that failure. So ``note`` reads the files before a
  swarm's engine starts, and ``release`` compares one with the notes before its container is started again.
"""

from __future__ import annotations

import contextlib
import glob
import http.client
import json
import os
import re
import socket

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.docker_insides import CONTAINER_FILE
from overweave.agent.model.pins import ANCHOR_LABEL, HOLD_LABEL, get_asked_address, is_our_pin, list_endpoints

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

ENGINE_SOCKET, ENGINE_SECONDS = "/var/run/docker.sock", 60
BOOK_FOLDER = "/srv/overweave/.state"
SWARM_ID_LENGTH = 25
TIMEOUT = "context deadline exceeded"
ADDRESS_ERROR = re.compile(f"{TIMEOUT}|(?<!bind: )address already in use", re.IGNORECASE)
NO_MANAGER = "Could not attach to network"
"""With `TIMEOUT`, the error of a node that reaches no manager."""
PATIENCE = 3
"""How often a start may fail to get our pin. In a swarm, each try takes 20 s, and an engine that joins the
gossip may hang for a minute. The boot unit makes five tries."""
REMOVED = 3
"""The exit status of ``release`` if the container is gone."""
KEPT_SETTINGS = ("NetworkID", "Aliases", "Links", "DriverOpts", "GwPriority")


def read_json(path: str) -> Any:
    """Return a file's content; an empty object if it is missing, or if a power loss has damaged it."""
    with contextlib.suppress(OSError, ValueError), open(path, "rb") as file:
        return json.load(file)
    return {}


def has_failed(container: Any) -> bool:
    """Return whether a container's last start has failed."""
    state = container.get("State") or {}
    return bool(state.get("Error") and not state.get("Running"))


def may_be_pinned(container: Any, endpoint: Any) -> bool:
    """Return whether the last start has failed, and nobody has connected the container by hand since: that
    leaves no ID of the network."""
    return has_failed(container) and bool(endpoint.get("NetworkID"))


def write_notes(path: str, root: str) -> None:
    """Note the networks on which each container takes any address. The notes of an unfinished boot still hold
    for the containers that have not started since."""
    former, notes = read_json(path), {}
    for file in glob.iglob(f"{glob.escape(root)}/{CONTAINER_FILE.format('*')}"):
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
    if status == 200 and found["Scope"] != "swarm":
        # Only on a swarm's network do new settings replace the present ones.
        call_engine("POST", f"/networks/{network}/disconnect", {"Container": container_id})
    settings = {key: endpoint[key] for key in KEPT_SETTINGS if endpoint.get(key)}
    if mac := endpoint.get("DesiredMacAddress"):
        settings["MacAddress"] = mac
    body = {"Container": container_id, "EndpointConfig": settings}
    return call_engine("POST", f"/networks/{network}/connect", body)[0] == 200


def get_labels(container: Any) -> dict[str, str]:
    return (container.get("Config") or {}).get("Labels") or {}


def find_occupant(network: str, address: str, own_name: str) -> str:
    """Return the name of another container that has an address, on any host; "" if the engine knows none."""
    status, found = call_engine("GET", f"/networks/{network}?verbose=true")
    if status != 200 or found["Name"] != network:
        return ""
    owners = [(entry["Name"], entry["IPv4Address"]) for entry in (found.get("Containers") or {}).values()]
    for service in (found.get("Services") or {}).values():
        owners += ((task["Name"], task["EndpointIP"]) for task in service["Tasks"] or ())
    # Its own endpoint from before a power loss may still be listed.
    return next((name for name, its in owners if its.partition("/")[0] == address and name != own_name), "")


def list_running_anchors() -> list[Any]:
    status, running = call_engine("GET", "/containers/json")
    return (
        [entry for entry in running if ANCHOR_LABEL in (entry.get("Labels") or {})] if status == 200 else []
    )


def is_anchor_running() -> bool:
    """Return whether an anchor runs here, which shows that the control plane has begun to give addresses."""
    return bool(list_running_anchors())


def stop_colliding_anchors() -> None:
    """Stop each anchor of a swarm whose address another container has, and free it of that address. Print its
    ID, and then the reason.

    After a timeout, a start can skip the swarm with a pinned address. And an engine takes the first answer
    for a container, which may be that to an earlier request, whose address the swarm then gives away.
    """
    for anchor in list_running_anchors():
        name = anchor["Names"][0].lstrip("/")
        for network, endpoint in list_endpoints(anchor).items():
            address, is_swarms = endpoint["IPAddress"], len(endpoint["NetworkID"]) == SWARM_ID_LENGTH
            if is_swarms and address and (occupant := find_occupant(network, address, name)):
                print(f"{anchor['Id']} {name} gives up {address} on {network}: {occupant} has it", flush=True)
                call_engine("POST", f"/containers/{anchor['Id']}/stop")
                forget_address(anchor["Id"], network, endpoint)


class Attempts:
    """What has been tried with a container since Docker gave it up.

    - ``count``: the starts that did not get our pins, without the timeouts of a swarm that was not ready.
    - ``freed``: the networks on which it has lost its pin. Docker may pin it there by accident, too.
    - ``informed_at``: the monotonic time from which a host that was cut off trusts its list of the others.
    - ``outdated_serial``: that of a placement which a successor has proven outdated. The successor may be
      restarting at the next look.
    """

    def __init__(self, path: str) -> None:
        self._path, saved = path, read_json(path)
        self.count: int = saved.get("count", 0)
        self.freed: list[str] = saved.get("freed", [])
        self.informed_at: float = saved.get("informed_at", 0)
        self.outdated_serial: int | None = saved.get("outdated_serial")

    def save(self) -> None:
        # A full disk must not change the exit status.
        with contextlib.suppress(OSError), open(self._path, "w", encoding="utf-8") as file:
            json.dump(vars(self), file)


def may_be_refusal(error: str) -> bool:
    """Return whether a start may have failed because of its address."""
    return bool(ADDRESS_ERROR.search(error) and not (NO_MANAGER in error and TIMEOUT in error))


def explain_refusal(container: Any, network: str, address: str, attempts: Attempts) -> str:
    """Return why a container can't have its address; "" as long as it may still get it.

    A swarm answers with the same timeout if it is not ready, and if a dead node holds the address.
    """
    if occupant := find_occupant(network, address, container["Name"].lstrip("/")):
        return f"{occupant} has it"
    is_refused = attempts.count >= PATIENCE and may_be_refusal(container["State"]["Error"])
    return f"{attempts.count} starts did not get it" if is_refused else ""


def release_our_pins(container: Any, pins: dict[str, str], attempts: Attempts) -> int:
    """Free a container of those ``pins``, by network, that can't be had. Return the exit status."""
    name = container["Name"].lstrip("/")
    for network, address in pins.items():
        if not (why := explain_refusal(container, network, address, attempts)):
            continue
        if HOLD_LABEL in get_labels(container):
            # It exists only for that address.
            if call_engine("DELETE", f"/containers/{container['ID']}")[0] == 204:
                print(f"removed {name}: it can't hold {address} on {network}: {why}")
                return REMOVED
        elif forget_address(container["ID"], network, list_endpoints(container)[network]):
            attempts.freed.append(network)
            print(f"{name} takes another address than {address} on {network}: {why}")
    error = container["State"]["Error"]
    attempts.count += may_be_refusal(error) and (TIMEOUT not in error or is_anchor_running())
    return 0


def release_addresses(path: str, container: Any, attempts: Attempts) -> int:
    """Free a container whose last start has failed of the addresses that may be the cause. Return the exit
    status."""
    container_id, name, pins = container.get("ID", ""), container.get("Name", "").lstrip("/"), {}
    # In a swarm, no anchor has a fixed address.
    free = [*read_json(path).get(container_id, ()), *attempts.freed, get_labels(container).get(ANCHOR_LABEL)]
    labels = get_labels(container)
    book = read_json(f"{BOOK_FOLDER}/{labels.get(PROJECT_LABEL)}.addresses")
    for network, endpoint in list_endpoints(container).items():
        if not ((address := get_asked_address(endpoint)) and has_failed(container)):
            continue
        if is_our_pin(labels, book, network, address):
            pins[network] = address
        elif len(endpoint.get("NetworkID") or "") != SWARM_ID_LENGTH:
            # Only a swarm pins by accident, and a connection by hand leaves no ID.
            continue
        elif network not in free:
            print(f"{name} asks for {address} on {network}, as it did before")
        elif forget_address(container_id, network, endpoint):
            print(f"{name} no longer asks for {address} on {network}: a failed start had pinned it")
    return release_our_pins(container, pins, attempts) if pins else 0
