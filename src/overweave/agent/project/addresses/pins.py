"""Gives stopped containers their services' addresses, and asks the tool to tell the clients.

Compose can give an address only to a service with one container, and would count it as a change of settings.
So a container is connected anew between its creation and its start. That makes Docker 25 to 29.2 forget a
`mac_address`, so a container gets no pin where it has one.
"""

from __future__ import annotations

import json
import re
import select
import sys
from typing import TYPE_CHECKING, Any

from overweave.agent.model.addresses import Claim, Grants, Pin, Question
from overweave.agent.model.pins import is_our_pin, list_endpoints
from overweave.agent.project.base.frames import NEED, NOTE, Failure, read_chunks, send_frame
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, get_name, read_saved_endpoints

from .books import read_books
from .requests import list_fleet_networks

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

ANSWER_SECONDS = 120
"""A service may be down while its host waits for the tool, whose connection may be dead."""
TOOL_IS_GONE = "the tool does not answer"
KEPT_SETTINGS = ("Aliases", "Links", "DriverOpts", "GwPriority")
ADDRESS_ERROR = re.compile(
    r"attaching to network failed|(?<!bind: )address already in use|invalid address|no configured subnet",
    re.I,
)


def ask_tool(claims: Iterable[Claim] = (), leaving: Iterable[str] = ()) -> Grants:
    """Wait until all hosts' translations agree with their containers, and return the claimed addresses.
    Raises `EOFError` if the tool is gone."""
    grants: Grants = send_question(Question(claims=[*claims], leaving=[*leaving]))
    return grants


def send_question(question: object) -> Any:
    """Return the tool's answer in the middle of a request. Raises `EOFError` if the tool is gone."""
    try:
        send_frame(NEED, question)
    except BrokenPipeError as e:
        raise EOFError(TOOL_IS_GONE) from e
    if not select.select([sys.stdin], [], [], ANSWER_SECONDS)[0]:
        raise EOFError(TOOL_IS_GONE)
    return json.loads(b"".join(read_chunks()))


class Pinner:
    """Pins containers during one request."""

    def __init__(self, project: HostProject) -> None:
        self._project, self._networks = project, list_fleet_networks(project).keys()
        self._is_alone = False

    def publish(self, claims: Sequence[Claim] = ()) -> Grants:
        """Ask the tool, if it is still there. A service that has stopped must start in any case."""
        if self._networks and not self._is_alone:
            try:
                return ask_tool(claims)
            except EOFError:
                self._is_alone = True
        return {}

    def require_tool(self) -> None:
        """Raise `EOFError` if the tool has failed to answer."""
        if self._is_alone:
            raise EOFError(TOOL_IS_GONE)

    def list_pins(self, entries: Iterable[Any]) -> dict[tuple[str, str], list[Pin]]:
        """Return the addresses that Overweave has given to these containers, by service and network."""
        book = read_books().get(self._project.name, {})
        pins: dict[tuple[str, str], list[Pin]] = {}
        for entry, service in ((entry, get_label(entry, "service")) for entry in entries):
            for network, endpoint in list_endpoints(entry).items():
                address = _get_asked_address(endpoint)
                if is_our_pin(entry["Labels"], book, network, address):
                    pin = Pin(address=address, address6=book[network][address]["address6"])
                    pins.setdefault((service, network), []).append(pin)
        return pins

    def pin_containers(
        self, entries: Sequence[Any], heritage: Mapping[tuple[str, str], list[Pin]], *, must_publish: bool
    ) -> None:
        """Give stopped containers addresses: first those of the ``heritage``, which then lacks them.

        If that has one for each, and not ``must_publish``, the tool is not asked: no client needs to know.
        """
        claims: list[Claim] = []
        inherited: Grants = {}
        for entry in entries:
            for network in sorted(list_endpoints(entry).keys() & self._networks):
                if _get_asked_address(list_endpoints(entry)[network]) or self._has_own_mac(entry, network):
                    # It may get an address that clients translate.
                    must_publish = True
                    continue
                claims.append(Claim(container=entry["Id"], network=network, inherited=""))
                if pins := heritage.get((get_label(entry, "service"), network)):
                    pin = inherited.setdefault(entry["Id"], {})[network] = pins.pop(0)
                    claims[-1]["inherited"] = pin["address"]
        grants = inherited
        if entries and (must_publish or not all(claim["inherited"] for claim in claims)):
            grants = self.publish(claims) or inherited
        self._reconnect([entry for entry in entries if entry["Id"] in grants], grants)

    def _has_own_mac(self, entry: Any, network: str) -> bool:
        """Return whether a stopped container asks for a MAC address. The API shows that only until its first
        start, and after a power loss it shows the one that Docker had chosen."""
        if entry["State"] == "created" and list_endpoints(entry)[network].get("MacAddress"):
            return True
        details = self._project.engine.get(f"/containers/{entry['Id']}/json")
        return bool(details and read_saved_endpoints(details).get(network, {}).get("DesiredMacAddress"))

    def unpin_refused(self, entries: Sequence[Any]) -> bool:
        """Let Docker choose the addresses of the containers that could not get theirs. Return whether there
        were any."""
        refused: dict[str, dict[str, Pin | None]] = {}
        for entry in (entry for entry in entries if entry["State"] != "running"):
            details = self._project.engine.get(f"/containers/{entry['Id']}/json")
            pins = self.list_pins([entry])
            if details and pins and ADDRESS_ERROR.search(details["State"].get("Error") or ""):
                refused[entry["Id"]] = {network: None for _, network in pins}
                send_frame(
                    NOTE, f"warning: {get_name(entry)} can't have its address, and starts with another"
                )
        self._reconnect([entry for entry in entries if entry["Id"] in refused], refused)
        return bool(refused)

    def _reconnect(self, entries: Sequence[Any], pins: Mapping[str, Mapping[str, Pin | None]]) -> None:
        """Connect containers anew. If that is cut off, the next run recreates them: they may lack a
        network."""
        if not entries:
            return
        record, before = self._project.record, self._project.record["outdated"]
        record["outdated"] = sorted({*before, *(get_label(entry, "service") for entry in entries)})
        self._project.save_record_if_possible()
        for entry in entries:
            details = self._project.engine.get(f"/containers/{entry['Id']}/json")
            for network, pin in pins[entry["Id"]].items():
                self._reconnect_endpoint(details, network, pin)
        record["outdated"] = before
        self._project.save_record_if_possible()

    def _reconnect_endpoint(self, container: Any, network: str, pin: Pin | None) -> None:
        endpoint, name = list_endpoints(container)[network], container["Name"].lstrip("/")
        settings = {key: endpoint[key] for key in KEPT_SETTINGS if endpoint.get(key)}
        own = {key: value for key, value in (endpoint.get("IPAMConfig") or {}).items() if value}
        if not pin:
            own = {key: value for key, value in own.items() if key not in ("IPv4Address", "IPv6Address")}
        pinned = {"IPv4Address": pin["address"], "IPv6Address": pin["address6"], **own} if pin else own

        def post(action: str, **body: object) -> str:
            path = f"/networks/{network}/{action}"
            return self._project.engine.post(path, {"Container": container["Id"], **body})

        # Docker ignores the settings for a network that a stopped container has already.
        problem = post("disconnect")
        if not problem:
            problem = post("connect", EndpointConfig={**settings, "IPAMConfig": pinned})
            if refusal := problem and post("connect", EndpointConfig={**settings, "IPAMConfig": own or None}):
                raise Failure(f"{name} can't be connected to {network}", refusal)
        if problem:
            send_frame(NOTE, f"warning: {name} gets no lasting address on {network}: {problem}")


def _get_asked_address(endpoint: Any) -> str:
    return str((endpoint.get("IPAMConfig") or {}).get("IPv4Address") or "")
