"""Containers and their endpoints, as the engine of a host describes them."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from ipaddress import IPv4Address, ip_address

from overweave.agent.policy import terms_of
from overweave.core.frozen import frozen
from overweave.core.protocols import EngineReader, Json

from .parsing import nested, reading_answer, text, text_at, texts, whole

SHARES = "container:"
"""The network mode of a container begins with this if it uses the network of another one."""


@frozen
class Listed:
    """A container as its engine lists it."""

    host: str
    name: str
    id: str
    running: bool


@frozen
class Endpoint:
    """The connection of a container to a network. ``address`` (IPv4) and ``mac`` are "" while the container
    does not run. ``prefix`` is the prefix length of the subnet. ``aliases`` are the container's other names
    on this network. ``fixed`` is the address that its user chose, "" for any."""

    network: str
    network_id: str
    id: str
    address: str
    prefix: int
    mac: str
    gateway: str
    aliases: tuple[str, ...] = ()
    fixed: str = ""


@frozen
class ContainerFact:
    """A container as its engine shows it in detail.

    - ``mode`` is its network mode: ``host``, ``none``, ``container:ID``, or a network's name.
    - ``pid`` is 0 while it does not run.
    - ``shares`` is the name of the container whose sandbox it uses, "" if it has its own.
    - ``key`` is the name of its sandbox in Docker's folder of namespaces.
    - ``resolv`` is the file on the host that the container sees as /etc/resolv.conf.
    - ``terms`` are those by which a policy selects the owner of its sandbox.
    """

    host: str
    name: str
    id: str
    image: str
    running: bool
    pid: int
    mode: str
    endpoints: tuple[Endpoint, ...]
    shares: str = ""
    key: str = ""
    resolv: str = ""
    terms: frozenset[str] = frozenset()

    @property
    def sandbox(self) -> str:
        """The path of its network namespace on the host."""
        return f"/proc/{self.pid}/ns/net"

    def endpoint(self, network_id: str) -> Endpoint | None:
        return next((e for e in self.endpoints if e.network_id == network_id), None)


def listing(engine: EngineReader, host: str) -> tuple[Listed, ...]:
    """All containers of a host, also stopped ones. Raises `EngineError`."""
    with _reading("listing containers", host):
        return tuple(
            Listed(host, _name(raw.get("Names")), text(raw["Id"]), raw.get("State") == "running")
            for raw in engine.containers()
        )


def inspect(engine: EngineReader, host: str, id: str) -> ContainerFact:
    """A container, with the endpoints of the one whose sandbox it uses. Raises `EngineError`."""
    with _reading(f"inspecting container {id[:12]}", host):
        raw = engine.container(id)
        owner = engine.container(owner_of(raw)) if owner_of(raw) else raw
        return fact(raw, owner, host)


def owner_of(raw: Json) -> str:
    """The id or name of the container whose sandbox it uses, "" if it has its own."""
    mode = text_at(raw, "HostConfig", "NetworkMode")
    return mode.removeprefix(SHARES) if mode.startswith(SHARES) else ""


def fact(raw: Json, owner: Json, host: str) -> ContainerFact:
    """Read two answers to ``GET /containers/ID/json``. ``owner`` is that of the container whose sandbox it
    uses.

    Raises `ValueError`, `LookupError`, `TypeError` or `AttributeError` if they are not as the engine's API
    documents them.
    """
    settings = owner.get("NetworkSettings") or {}
    state = raw.get("State") or {}
    running = state.get("Running") is True
    return ContainerFact(
        host=host,
        name=text(raw["Name"]).lstrip("/"),
        id=text(raw["Id"]),
        image=text_at(raw, "Config", "Image"),
        running=running,
        pid=whole(state.get("Pid") or 0) if running else 0,
        mode=text_at(raw, "HostConfig", "NetworkMode"),
        endpoints=tuple(
            _endpoint(name, endpoint) for name, endpoint in sorted((settings.get("Networks") or {}).items())
        ),
        shares="" if owner is raw else text(owner["Name"]).lstrip("/"),
        key=text_at(settings, "SandboxKey").rpartition("/")[2] if running else "",
        resolv=text_at(raw, "ResolvConfPath"),
        terms=terms_of(text(owner["Name"]).lstrip("/"), nested(owner, "Config", "Labels") or {}),
    )


def swarm_address(engine: EngineReader, host: str) -> str:
    """The address at which an engine in a swarm receives VXLAN, "" outside a swarm. Raises `EngineError`."""
    with _reading("reading the engine's state", host):
        address = text_at(engine.info(), "Swarm", "NodeAddr")
        return str(ip_address(address)) if address else ""


def _endpoint(name: str, raw: Mapping[str, Json]) -> Endpoint:
    return Endpoint(
        network=text(name),
        network_id=text_at(raw, "NetworkID"),
        id=text_at(raw, "EndpointID"),
        address=_address(text_at(raw, "IPAddress")),
        prefix=whole(raw.get("IPPrefixLen") or 0),
        mac=text_at(raw, "MacAddress").lower(),
        gateway=text_at(raw, "Gateway"),
        aliases=texts(raw.get("Aliases")),
        fixed=_address(text_at(raw, "IPAMConfig", "IPv4Address")),
    )


def _name(names: Json) -> str:
    """The container's own name. A name from a link begins with that of the other container, as in /web/db."""
    all_names = [text(name) for name in names or ("/?",)]
    return next((n for n in all_names if n.count("/") == 1), all_names[0]).lstrip("/")


def _address(address: str) -> str:
    """Raises `ValueError` if this is no IPv4 address. "" stays."""
    return str(IPv4Address(address)) if address else ""


def _reading(doing: str, host: str) -> AbstractContextManager[None]:
    return reading_answer(f"{doing}: the engine's answer can't be read", host=host)
