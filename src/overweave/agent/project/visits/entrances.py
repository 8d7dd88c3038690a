"""Finds the ports at which a host's containers take visitors, and the routes that they ask proxies for."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.programs import ROUTERS
from overweave.agent.project.base.state import get_label, get_name
from overweave.agent.runtime.proxies import recognize_program

from .protocols import find_checked_ports
from .routes import list_routes

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

    from overweave.agent.model.visits import Route
    from overweave.agent.runtime.engine import EngineClient

ALL_ADDRESSES = "0.0.0.0"  # noqa: S104


class Binding(NamedTuple):
    """A TCP port of the host, and the container's port to which it leads."""

    address: str
    port: int
    inner_port: int


class Entrance(NamedTuple):
    """A running container that publishes a TCP port, or is in its host's network.

    - ``checked``: the scheme of each port that its health check calls.
    - ``proxy``: which of those that find their services by themselves it is, if any.
    - ``namespace``: the path of its network namespace.
    """

    project: str
    service: str
    name: str
    id: str
    bindings: Sequence[Binding] = ()
    networks: Sequence[str] = ()
    checked: Mapping[int, str] = {}
    proxy: str = ""
    namespace: str = ""

    @property
    def is_in_host_network(self) -> bool:
        return "host" in self.networks


def list_bindings(entry: Any) -> list[Binding]:
    """Return the published TCP ports of a listed container. One on all addresses of both families counts
    once."""
    found = {
        Binding(port["IP"], port["PublicPort"], port["PrivatePort"])
        for port in entry.get("Ports") or ()
        if port["Type"] == "tcp" and port.get("PublicPort") and port.get("IP")
    }
    served = {binding.inner_port for binding in found if binding.address == ALL_ADDRESSES}
    return sorted(b for b in found if b.address != "::" or b.inner_port not in served)


def _list_networks(entry: Any) -> list[str]:
    return sorted(entry["NetworkSettings"]["Networks"] or ())


class ContainerReader:
    """Reads listed containers. It inspects each once for each start, because its settings never change.
    Raises `EngineError`."""

    def __init__(self, engine: EngineClient) -> None:
        self._engine = engine
        self._entrances: dict[str, tuple[list[str], Entrance]] = {}
        self._variables: dict[str, dict[str, str]] = {}

    def keep_only(self, keys: Container[str]) -> None:
        self._entrances = {key: found for key, found in self._entrances.items() if key in keys}
        self._variables = {key: found for key, found in self._variables.items() if key in keys}

    def read_entrance(self, entry: Any) -> Entrance | None:
        """Return a running container of a service as an entrance, if it is one."""
        key, bindings, networks = entry["Id"], list_bindings(entry), _list_networks(entry)
        if not (bindings or "host" in networks):
            return None
        # Each start brings new endpoints, and a new namespace.
        endpoints = [entry["NetworkSettings"]["Networks"][name].get("EndpointID", "") for name in networks]
        if key not in self._entrances or self._entrances[key][0] != endpoints:
            container, variables = self._inspect_container(key)
            config = container.get("Config") or {}
            entrance = Entrance(
                get_label(entry, "project"),
                get_label(entry, "service"),
                "",
                key,
                checked=find_checked_ports((config.get("Healthcheck") or {}).get("Test") or (), variables),
                proxy=recognize_program(
                    config.get("Image", ""), entry["Labels"], entry.get("Command", ""), ROUTERS
                ),
                namespace=(container.get("NetworkSettings") or {}).get("SandboxKey", ""),
            )
            self._entrances[key] = endpoints, entrance
        return self._entrances[key][1]._replace(name=get_name(entry), bindings=bindings, networks=networks)

    def read_routes(self, entry: Any, *, with_variables: bool) -> list[Route]:
        """Return the routes that a container asks for. Only nginx-proxy needs its variables for that."""
        key = entry["Id"]
        if with_variables and key not in self._variables:
            variables = self._inspect_container(key)[1].items()
            self._variables[key] = {name: value for name, value in variables if name.startswith("VIRTUAL_")}
        return list_routes(entry.get("Labels") or {}, self._variables.get(key, {}), _list_networks(entry))

    def _inspect_container(self, key: str) -> tuple[Any, dict[str, str]]:
        """Return a container's details and its variables; nothing if it is gone."""
        container = self._engine.get(f"/containers/{key}/json") or {}
        words = (container.get("Config") or {}).get("Env") or ()
        return container, dict(word.partition("=")[::2] for word in words)
