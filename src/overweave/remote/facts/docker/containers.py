"""Containers and their endpoints, as the engine of a host describes them."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from ipaddress import IPv4Address, ip_address

from overweave.agent.model.policy import build_container_terms
from overweave.core.frozen import frozen
from overweave.core.protocols import EngineReader, Json
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    require_text,
    require_texts,
    require_uint,
    translate_parse_errors,
)

SHARED_NETWORK_PREFIX = "container:"
"""The network mode of a container begins with this if it uses the network of another one."""


@frozen
class ListedContainer:
    """A container as its engine lists it."""

    host: str
    name: str
    id: str
    running: bool


@frozen
class ContainerEndpoint:
    """The connection of a container to a network.

    - ``address``, ``mac``: the container's IPv4 and MAC address; empty while it does not run.
    - ``prefix``: the prefix length of the subnet.
    - ``aliases``: the container's other names on this network.
    - ``fixed``: the address that the user chose for the container; empty if it may get any address.
    """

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
    """The details of a container, from `docker inspect`.

    - ``mode``: its network mode: ``host``, ``none``, ``container:ID``, or a network's name.
    - ``pid``: its process ID; 0 while it does not run.
    - ``shares``: the name of the container whose network namespace it uses; "" if it has its own.
    - ``key``: the file name of its network namespace, from Docker's ``SandboxKey``.
    - ``resolv``: the file on the host that the container sees as /etc/resolv.conf.
    - ``terms``: the name and labels that access policy rules match. They are taken from the container that
      owns the network namespace.
    """

    host: str
    name: str
    id: str
    image: str
    running: bool
    pid: int
    mode: str
    endpoints: tuple[ContainerEndpoint, ...]
    shares: str = ""
    key: str = ""
    resolv: str = ""
    terms: frozenset[str] = frozenset()

    @property
    def sandbox(self) -> str:
        """The path of its network namespace on the host."""
        return f"/proc/{self.pid}/ns/net"

    def endpoint(self, network_id: str) -> ContainerEndpoint | None:
        """Return the container's endpoint on a network, or None if it has none there."""
        return next((e for e in self.endpoints if e.network_id == network_id), None)


def list_host_containers(engine: EngineReader, host: str) -> tuple[ListedContainer, ...]:
    """List all containers of a host, including stopped ones. Raises `EngineError`."""
    with _translate_parse_errors("listing containers", host):
        return tuple(
            ListedContainer(
                host,
                pick_primary_name(raw.get("Names")),
                require_text(raw["Id"]),
                raw.get("State") == "running",
            )
            for raw in engine.containers()
        )


def inspect_container(engine: EngineReader, host: str, id: str) -> ContainerFact:
    """Inspect a container. If it shares another container's network namespace, the result has that
    container's endpoints. Raises `EngineError`."""
    with _translate_parse_errors(f"inspecting container {id[:12]}", host):
        raw = engine.container(id)
        owner = engine.container(get_sandbox_owner(raw)) if get_sandbox_owner(raw) else raw
        return parse_container_details(raw, owner, host)


def get_sandbox_owner(raw: Json) -> str:
    """Return the ID or name of the container whose sandbox this one uses; empty if it has its own."""
    mode = get_text_at(raw, "HostConfig", "NetworkMode")
    return mode.removeprefix(SHARED_NETWORK_PREFIX) if mode.startswith(SHARED_NETWORK_PREFIX) else ""


def parse_container_details(raw: Json, owner: Json, host: str) -> ContainerFact:
    """Parse a container from ``raw``, the answer to ``GET /containers/ID/json``.

    Its network settings come from ``owner``: the same answer for the container whose network namespace it
    shares, or else ``raw`` itself. Raises `ValueError`, `LookupError`, `TypeError` or `AttributeError` if the
    answers are not as the engine's API documents them.
    """
    settings = owner.get("NetworkSettings") or {}
    state = raw.get("State") or {}
    running = state.get("Running") is True
    return ContainerFact(
        host=host,
        name=require_text(raw["Name"]).lstrip("/"),
        id=require_text(raw["Id"]),
        image=get_text_at(raw, "Config", "Image"),
        running=running,
        pid=require_uint(state.get("Pid") or 0) if running else 0,
        mode=get_text_at(raw, "HostConfig", "NetworkMode"),
        endpoints=tuple(
            _parse_endpoint(name, endpoint)
            for name, endpoint in sorted((settings.get("Networks") or {}).items())
        ),
        shares="" if owner is raw else require_text(owner["Name"]).lstrip("/"),
        key=get_text_at(settings, "SandboxKey").rpartition("/")[2] if running else "",
        resolv=get_text_at(raw, "ResolvConfPath"),
        terms=build_container_terms(
            require_text(owner["Name"]).lstrip("/"), get_nested(owner, "Config", "Labels") or {}
        ),
    )


def fetch_swarm_address(engine: EngineReader, host: str) -> str:
    """Return the address at which an engine in a swarm receives VXLAN; empty outside a swarm. Raises
    `EngineError`."""
    with _translate_parse_errors("reading the engine's state", host):
        address = get_text_at(engine.info(), "Swarm", "NodeAddr")
        return str(ip_address(address)) if address else ""


def _parse_endpoint(name: str, raw: Mapping[str, Json]) -> ContainerEndpoint:
    """Parse a container's connection to the network ``name`` from the output of `docker inspect`."""
    return ContainerEndpoint(
        network=require_text(name),
        network_id=get_text_at(raw, "NetworkID"),
        id=get_text_at(raw, "EndpointID"),
        address=_validate_ipv4(get_text_at(raw, "IPAddress")),
        prefix=require_uint(raw.get("IPPrefixLen") or 0),
        mac=get_text_at(raw, "MacAddress").lower(),
        gateway=get_text_at(raw, "Gateway"),
        aliases=require_texts(raw.get("Aliases")),
        fixed=_validate_ipv4(get_text_at(raw, "IPAMConfig", "IPv4Address")),
    )


def pick_primary_name(names: Json) -> str:
    """Return a container's own name from the API's ``Names`` list, without the leading slash. Aliases from
    ``--link``, such as /web/db, are skipped."""
    all_names = [require_text(name) for name in names or ("/?",)]
    return next((n for n in all_names if n.count("/") == 1), all_names[0]).lstrip("/")


def _validate_ipv4(address: str) -> str:
    """Return an IPv4 address or an empty text as it is. Raises `ValueError` for anything else."""
    return str(IPv4Address(address)) if address else ""


def _translate_parse_errors(action: str, host: str) -> AbstractContextManager[None]:
    """Return a context that turns errors from parsing an engine's answer into an `EngineError` that names
    ``action``."""
    return translate_parse_errors(f"{action}: the engine's answer can't be read", host=host)
