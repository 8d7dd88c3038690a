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
from typing import TypeVar

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.protocols import Json, Reader
from overweave.core.render import script

from . import containers, namespaces
from .containers import ContainerFact
from .engine import NetworkFact, parse_network
from .namespaces import HOST, OVERLAYS, Namespace
from .parsing import NONSENSE, reason_of, text, text_at

T = TypeVar("T")

SANDBOXES = ("[0-9a-f]" * 12, "lb_*", "ingress_sbox")
"""The namespaces of containers, and those that an engine in a swarm has for itself."""
SECONDS = 10
"""The longest that an engine may take to list its networks. Without an answer from its key-value store,
Docker 20.10 can take more than 60 s (measured), and then the user is in a hurry."""
STOPPED = "its engine does not run: `systemctl status docker` there says why"
NONE_HERE = "ep-"
"""The key of an endpoint begins with this if no sandbox of this host has it (libnetwork's
``buildDetailedNetworkResources``). On a network across many hosts, that is true of most."""


@frozen
class NetworkEndpoint:
    """An endpoint as its network lists it. ``holder`` is the id of its container, or the name of a sandbox
    that the engine has for itself (``ingress-sbox``). It is "" if no sandbox of this host has the endpoint.
    ``address`` is IPv4 in CIDR form, "" if the driver assigns none."""

    id: str
    name: str
    holder: str
    address: str
    mac: str


@frozen
class NetworkSeen:
    fact: NetworkFact
    plugs: tuple[NetworkEndpoint, ...]


@frozen
class HostNetworks:
    """``networks`` and ``containers`` are None if the engine did not list them, and ``problems`` says why.

    ``namespaces`` has them by name, the host's own as `HOST`. ``inodes`` has the inode of each process's
    namespace by process id. ``name_servers`` has those of containers by the path of their resolv.conf.
    """

    host: str
    networks: tuple[NetworkSeen, ...] | None
    containers: tuple[ContainerFact, ...] | None
    namespaces: Mapping[str, Namespace] = field(default_factory=dict)
    inodes: Mapping[int, int] = field(default_factory=dict)
    name_servers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    problems: tuple[str, ...] = ()

    @property
    def own(self) -> Namespace | None:
        return self.namespaces.get(HOST)


def gather_networks(reader: Reader, *, devices: bool) -> HostNetworks:
    """Needs one round trip. ``devices``: also list those of the host itself and of each sandbox, not only
    those of overlays.

    Raises `ConnectionProblem` and `CommandFailed`. An engine that does not answer is no error.
    """
    name, mark = reader.host.name, secrets.token_hex(16)
    asked = [namespaces.ask(OVERLAYS)]
    if devices:
        asked.append(namespaces.ask("", *SANDBOXES, links_only=True))
    result, listed, *spaces = reader.ask(
        query_script(script("inspect-networks.sh"), str(SECONDS)),
        query_script(script("inspect-containers.sh"), mark, str(SECONDS)),
        *(one.query for one in asked),
    )
    by_name = {
        space_name: space
        for answer, one in zip(spaces, asked, strict=True)
        for space_name, space in namespaces.parse_namespaces(answer, one.mark).items()
    }
    problems: list[str] = []
    networks = _parse_answer(result, "networks", problems, lambda: parse_networks(result.stdout))
    inspected, inodes, name_servers, *_ = (*listed.stdout.split(f"{mark}\n"), "", "")
    container_facts = _parse_answer(listed, "containers", problems, lambda: parse_containers(inspected, name))
    if devices and HOST not in by_name:
        said = one_line(spaces[-1].stderr.strip(), 200) or "the host's own is not in the answer"
        problems.append(f"its network namespaces could not be inspected: {said}")
    return HostNetworks(
        host=name,
        networks=networks,
        containers=container_facts,
        namespaces=by_name,
        inodes=parse_inodes(inodes),
        name_servers=parse_name_servers(name_servers),
        problems=tuple(dict.fromkeys(problems)),
    )


def _parse_answer(result: Result, what: str, problems: list[str], parse: Callable[[], T]) -> T | None:
    """The parsed answer of an engine. If there is none, the result is None, and ``problems`` says why."""
    if result.ok:
        try:
            return parse()
        except NONSENSE as e:
            problems.append(f"the engine's answer about its {what} can't be read: {reason_of(e)}")
            return None
    if result.status == 3:
        problems.append(STOPPED)
    elif result.status in (124, 137):
        problems.append(
            f"its engine did not list its {what} within {SECONDS} s: is its store away? "
            "`fab store-status` shows it"
        )
    else:
        said = one_line(result.stderr.strip(), 200) or f"exit code {result.status}"
        problems.append(f"its engine does not list its {what}: {said}")
    return None


def parse_networks(lines: str) -> tuple[NetworkSeen, ...]:
    """Read the answers to ``GET /networks/ID``, one on each line. Raises the errors of `parse_network`."""
    return tuple(NetworkSeen(parse_network(raw), plugs(raw)) for raw in _objects(lines))


def plugs(raw: Json) -> tuple[NetworkEndpoint, ...]:
    """The endpoints in an engine's answer about a network. Raises the errors of `parse_network`."""
    return tuple(
        NetworkEndpoint(
            id=text_at(endpoint, "EndpointID"),
            name=text_at(endpoint, "Name"),
            holder="" if text(holder).startswith(NONE_HERE) else text(holder),
            address=text_at(endpoint, "IPv4Address"),
            mac=text_at(endpoint, "MacAddress").lower(),
        )
        for holder, endpoint in sorted((raw.get("Containers") or {}).items())
    )


def parse_containers(lines: str, host: str) -> tuple[ContainerFact, ...]:
    """Read answers in the form of ``GET /containers/ID/json``, one on each line. Raises the errors of
    `containers.fact`."""
    raws = {text(raw["Id"]): raw for raw in _objects(lines)}
    return tuple(
        containers.fact(raw, raws.get(containers.owner_of(raw), raw), host)
        for raw in sorted(raws.values(), key=lambda raw: str(raw.get("Name")))
    )


def _objects(lines: str) -> list[Json]:
    """Raises `ValueError` if a line is not JSON."""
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
        path, colon, words = line.partition(":nameserver")
        if colon and words.strip():
            key = one_line(path, 4096)
            servers[key] = (*servers.get(key, ()), one_line(words.strip(), 50))
    return servers
