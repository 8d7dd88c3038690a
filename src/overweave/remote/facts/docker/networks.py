"""The networks of a host: its engine's lists of networks and containers, and its kernel's devices.

The host's own Docker client makes the lists. So hundreds of containers take one round trip, and an engine
that does not answer can't hold up the run for long.
"""

from __future__ import annotations

import json
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import field
from posixpath import basename
from typing import TypeVar

from overweave.agent.model.docker_insides import BALANCER_NAMESPACE, INGRESS_NAMESPACE
from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json, Reader
from overweave.core.render import read_bundled_script
from overweave.remote.facts.base.parsing import PARSE_ERRORS, describe_parse_error, get_text_at, require_text
from overweave.remote.facts.net import namespaces
from overweave.remote.facts.net.namespaces import ALL_OVERLAYS, HOST_NAMESPACE, Namespace

from . import containers
from .containers import ContainerFact
from .engine import NetworkFact, parse_network

T = TypeVar("T")

SANDBOX_NETNS_GLOBS = ("[0-9a-f]" * 12, basename(BALANCER_NAMESPACE.format("*")), basename(INGRESS_NAMESPACE))
"""The namespaces of containers, and those that an engine in a swarm has for itself."""
LIST_TIMEOUT_SECONDS = 10
"""The longest that an engine may take to list its networks. Without an answer from its key-value store,
Docker 20.10 can take more than 60 s (measured), and then the user is in a hurry."""
ENGINE_STOPPED_MESSAGE = "its engine does not run: `systemctl status docker` there says why"
NO_SANDBOX_PREFIX = "ep-"
"""The key of an endpoint begins with this if no sandbox of this host has it (libnetwork's
``buildDetailedNetworkResources``). On a network across many hosts, that is true of most."""


@frozen
class NetworkEndpoint:
    """An endpoint as its Docker network lists it.

    - ``holder``: the ID of the endpoint's container, or the name of one of the engine's own sandboxes
      (``ingress-sbox``); "" if no sandbox of this host has the endpoint.
    - ``address``: its IPv4 address in CIDR form; "" if the driver assigns none.
    """

    id: str
    name: str
    holder: str
    address: str
    mac: str


@frozen
class InspectedNetwork:
    """A network as one engine reports it. ``plugs`` are its endpoints."""

    fact: NetworkFact
    plugs: tuple[NetworkEndpoint, ...]


@frozen
class HostNetworks:
    """The Docker networks, containers and network namespaces of one host.

    - ``networks``, ``containers``: the engine's listings; None if the engine did not list them.
    - ``namespaces``: the network namespaces by name. The host's own is under `HOST_NAMESPACE`.
    - ``inodes``: the inode of each process's network namespace, by process ID.
    - ``name_servers``: the DNS servers of containers, by the path of their resolv.conf.
    - ``problems``: the reasons why a listing is missing.
    """

    host: str
    networks: tuple[InspectedNetwork, ...] | None
    containers: tuple[ContainerFact, ...] | None
    namespaces: Mapping[str, Namespace] = field(default_factory=dict)
    inodes: Mapping[int, int] = field(default_factory=dict)
    name_servers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    problems: tuple[str, ...] = ()

    @property
    def host_namespace(self) -> Namespace | None:
        """The host's own network namespace, or None if it was not inspected."""
        return self.namespaces.get(HOST_NAMESPACE)


def gather_networks(reader: Reader, *, devices: bool) -> HostNetworks:
    """Gather a host's networks, containers and overlay namespaces in one round trip.

    With ``devices``, also list the devices of the host itself and of each sandbox.

    Raises `ConnectionProblem` and `CommandFailed`. An engine that does not answer is not an error.
    """
    name, mark = reader.host.name, secrets.token_hex(16)
    namespace_queries = [namespaces.build_namespace_query(ALL_OVERLAYS)]
    if devices:
        namespace_queries.append(namespaces.build_namespace_query("", *SANDBOX_NETNS_GLOBS, links_only=True))
    result, container_result, *namespace_results = reader.ask(
        query_script(
            read_bundled_script("remote/facts/docker/inspect-networks.sh"), str(LIST_TIMEOUT_SECONDS)
        ),
        query_script(
            read_bundled_script("remote/facts/docker/inspect-containers.sh"), mark, str(LIST_TIMEOUT_SECONDS)
        ),
        *(request.query for request in namespace_queries),
    )
    by_name = {
        space_name: space
        for answer, request in zip(namespace_results, namespace_queries, strict=True)
        for space_name, space in namespaces.parse_namespaces(answer, request.mark).items()
    }
    problems: list[str] = []
    networks = _parse_engine_listing(result, "networks", problems, lambda: parse_networks(result.stdout))
    inspected, inodes, name_servers, *_ = (*container_result.stdout.split(f"{mark}\n"), "", "")
    container_facts = _parse_engine_listing(
        container_result, "containers", problems, lambda: parse_containers(inspected, name)
    )
    if devices and HOST_NAMESPACE not in by_name:
        reason = (
            to_safe_line(namespace_results[-1].stderr.strip(), 200) or "the host's own is not in the answer"
        )
        problems.append(f"its network namespaces could not be inspected: {reason}")
    return HostNetworks(
        host=name,
        networks=networks,
        containers=container_facts,
        namespaces=by_name,
        inodes=parse_inodes(inodes),
        name_servers=parse_name_servers(name_servers),
        problems=tuple(dict.fromkeys(problems)),
    )


def _parse_engine_listing(
    result: CommandResult, subject: str, problems: list[str], parse: Callable[[], T]
) -> T | None:
    """Return ``parse()`` if the command that listed the engine's ``subject`` (networks or containers)
    succeeded. If the command or the parser fails, append the reason to ``problems`` and return None."""
    if result.ok:
        try:
            return parse()
        except PARSE_ERRORS as e:
            problems.append(
                f"the engine's answer about its {subject} can't be read: {describe_parse_error(e)}"
            )
            return None
    if result.status == 3:
        problems.append(ENGINE_STOPPED_MESSAGE)
    elif result.status in (124, 137):
        problems.append(
            f"its engine did not list its {subject} within {LIST_TIMEOUT_SECONDS} s: is its store away? "
            "`overweave store-status` shows it"
        )
    else:
        reason = to_safe_line(result.stderr.strip(), 200) or f"exit code {result.status}"
        problems.append(f"its engine does not list its {subject}: {reason}")
    return None


def parse_networks(lines: str) -> tuple[InspectedNetwork, ...]:
    """Read the answers to ``GET /networks/ID``, one on each line. Raises the errors of `parse_network`."""
    return tuple(
        InspectedNetwork(parse_network(raw), parse_network_endpoints(raw)) for raw in _parse_json_lines(lines)
    )


def parse_network_endpoints(raw: Json) -> tuple[NetworkEndpoint, ...]:
    """Return the endpoints in an engine's answer about a network. Raises the errors of `parse_network`."""
    return tuple(
        NetworkEndpoint(
            id=get_text_at(endpoint, "EndpointID"),
            name=get_text_at(endpoint, "Name"),
            holder="" if require_text(holder).startswith(NO_SANDBOX_PREFIX) else require_text(holder),
            address=get_text_at(endpoint, "IPv4Address"),
            mac=get_text_at(endpoint, "MacAddress").lower(),
        )
        for holder, endpoint in sorted((raw.get("Containers") or {}).items())
    )


def parse_containers(lines: str, host: str) -> tuple[ContainerFact, ...]:
    """Read answers in the form of ``GET /containers/ID/json``, one on each line. Raises the errors of
    `containers.parse_container_details`."""
    raw_by_id = {require_text(raw["Id"]): raw for raw in _parse_json_lines(lines)}
    return tuple(
        containers.parse_container_details(raw, raw_by_id.get(containers.get_sandbox_owner(raw), raw), host)
        for raw in sorted(raw_by_id.values(), key=lambda raw: str(raw.get("Name")))
    )


def _parse_json_lines(lines: str) -> list[Json]:
    """Parse one JSON value per line. Raises `ValueError` if a line is not JSON."""
    return [json.loads(line) for line in lines.splitlines() if line.strip()]


def parse_inodes(lines: str) -> dict[int, int]:
    """The inode of each process's network namespace, by process id, from lines like ``4026532315
    /proc/1060/ns/net``."""
    return {
        int(pid): int(inode)
        for inode, pid in re.findall(r"^(\d{1,19}) /proc/(\d{1,19})/ns/net$", lines, re.M | re.A)
    }


def parse_name_servers(lines: str) -> dict[str, tuple[str, ...]]:
    """The name servers by path, from lines of containers' resolv.conf that begin with the path of the
    file."""
    servers: dict[str, tuple[str, ...]] = {}
    for line in lines.splitlines():
        path, colon, address = line.partition(":nameserver")
        if colon and address.strip():
            key = to_safe_line(path, 4096)
            servers[key] = (*servers.get(key, ()), to_safe_line(address.strip(), 50))
    return servers
