"""Finds the running containers on networks that span the fleet, and what to expect of each."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from .dns import RESOLVER
from .engine import Engine, EngineError
from .expectations import Deployed, Expectations
from .host_survey import HostSurvey, HostSurveyor
from .listeners import ANY, list_udp_ports, listeners
from .namespaces import inside
from .policy import OWN_LABELS, terms_of
from .records import (
    PROBE_LABEL,
    ROUTED_LABEL,
    SWARM_TASK_LABEL,
    UNKNOWN_PORTS,
    Endpoint,
    Listing,
    Published,
    is_ip,
)
from .resolv_conf import ResolverOptions, list_default_upstream, name_servers, parse_options
from .routing import route
from .sender import Probe, send

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ENGINE_SECONDS, HOST_SECONDS = 4, 8
SERVICE_LABEL = "com.docker.swarm.service.name"
MAX_ALIASES, MAX_UDP_PORTS = 5, 50
YOUNG_SECONDS = 15
MOST_PORTS = 3
"""So many of a container's listening ports are probed."""
FILE_BYTES = 1 << 16
GENERATED_NAME = re.compile(r"[a-z]+_[a-z]+\d?")
OWN_KERNEL = re.compile(r"runsc|gvisor|kata")
"""Runtimes whose containers don't use the host's network stack, so that no probe can be sent from them."""
UNROUTED = "192.0.2.1"
"""An address for documentation, which only a default route covers. Nothing is sent to it."""


class Container(NamedTuple):
    """``egress``: its host routes it to the outside. ``resolvers`` are the name servers of its resolv.conf.
    ``pinned`` are names with their addresses that somebody other than Docker has put into its /etc/hosts.
    On a routed network, ``outward`` is the address of its default route, and ``upstream`` its --dns."""

    endpoints: tuple[Endpoint, ...]
    published: tuple[Published, ...]
    egress: bool
    resolvers: tuple[str, ...] = ()
    pinned: tuple[tuple[str, str], ...] = ()
    outward: str = ""
    upstream: tuple[str, ...] = ()
    options: ResolverOptions = ResolverOptions()


class Survey(NamedTuple):
    """What there is to probe on one host.

    ``skipped`` are containers that are not probed, each with the reason. ``expected`` is None on a host
    without a policy.
    """

    containers: tuple[Container, ...] = ()
    skipped: tuple[tuple[str, str], ...] = ()
    host: HostSurvey = HostSurvey()
    expected: Expectations | None = None

    @property
    def listing(self) -> Listing:
        return Listing(
            tuple(endpoint for container in self.containers for endpoint in container.endpoints),
            tuple(port for container in self.containers for port in container.published),
        )


class _Network(NamedTuple):
    """``id`` is the same on all hosts."""

    id: str
    spans: bool
    routed_by_host: bool
    bypasses_host: bool
    described: Any
    is_routed: bool


class _Inspected(NamedTuple):
    """What stays the same for as long as a container has the same name and endpoints."""

    container: Container
    pid: int
    started: float
    resolv_conf: str
    hosts_file: str
    declared: frozenset[str]
    exposed: frozenset[int]
    is_task: bool
    own_kernel: bool
    terms: frozenset[str]


class Surveyor:
    """Inspects each container and network once, so that a survey of the same containers is one request."""

    def __init__(self, host: str, label: str = "", seconds: float = ENGINE_SECONDS) -> None:
        """``label``: only containers that have it. ``seconds``: how long the engine may be silent."""
        self._host, self._label, self._engine = host, label, Engine(seconds)
        self._inspected: dict[tuple[str, ...], _Inspected | None] = {}
        self._networks: dict[str, _Network] = {}
        self._deployed, self._of_host = Deployed(), HostSurveyor(min(seconds, HOST_SECONDS))

    def survey(self) -> Survey:
        """Raises `EngineError`."""
        try:
            return self._survey(self._engine.get("/containers/json"))
        except (LookupError, TypeError, AttributeError, ValueError) as e:
            raise EngineError(f"the engine's answer makes no sense: {type(e).__name__}: {e}") from e

    def _survey(self, listed: list[Any]) -> Survey:
        known, self._inspected = self._inspected, {}
        inspected, running, skipped = [], [], []
        for entry in listed:
            labels = entry.get("Labels") or {}
            if PROBE_LABEL in labels or (self._label and self._label not in labels):
                continue
            attached = ((entry.get("NetworkSettings") or {}).get("Networks") or {}).values()
            key = (entry["Id"], *entry["Names"], *sorted(endpoint["EndpointID"] for endpoint in attached))
            self._inspected[key] = one = known[key] if key in known else self._inspect(entry["Id"], attached)
            inspected.append((entry, one))
        for entry, one in inspected:
            # An engine lists a container as running until it has taken its network down. This test comes
            # after all inspections, which wait while a container starts.
            if one is None or not os.path.exists(f"/proc/{one.pid}"):
                continue
            name = one.container.endpoints[0].container
            if entry["State"] == "paused" or one.own_kernel:
                skipped.append((name, "it has its own kernel" if one.own_kernel else "it is paused"))
            else:
                running.append(one)
        if len(self._networks) > 2 * len(listed) + 100:
            self._networks.clear()
        running.sort(key=lambda one: one.container.endpoints[0].container)
        unnamed = _inactive_tasks(running)
        expected = self._deployed.read()
        is_new = time.monotonic() - self._deployed.changed < YOUNG_SECONDS
        upstream = list_default_upstream()
        containers = tuple(_current(one, unnamed, expected, upstream, new_policy=is_new) for one in running)
        host = HostSurvey() if self._label else self._survey_host([entry for entry, one in inspected if one])
        return Survey(containers, (*skipped, *host.skipped), host, expected)

    def _survey_host(self, entries: list[Any]) -> HostSurvey:
        used = {
            one["NetworkID"] for entry in entries for one in entry["NetworkSettings"]["Networks"].values()
        }
        networks = {key: one.described for key, one in self._networks.items() if one.spans and key in used}
        return self._of_host.survey(
            networks, {name.lstrip("/") for e in entries for name in (e["Id"], *e["Names"])}
        )

    def _network(self, network_id: str) -> _Network:
        if network_id not in self._networks:
            raw = self._engine.get(f"/networks/{network_id}") or {}
            driver, is_open = raw.get("Driver"), not raw.get("Internal")
            routed = (raw.get("Labels") or {}).get(ROUTED_LABEL)
            self._networks[network_id] = _Network(
                id=routed or network_id,
                spans=bool(routed) or (driver == "overlay" and not raw.get("Ingress")),
                routed_by_host=driver in ("overlay", "bridge") and is_open,
                bypasses_host=driver in ("macvlan", "ipvlan") and is_open,
                described={key: raw.get(key) for key in ("Name", "IPAM")},
                is_routed=bool(routed),
            )
        return self._networks[network_id]

    def _inspect(self, container_id: str, attached: Iterable[Any]) -> _Inspected | None:
        """None for a container that is gone, or on no network that spans the fleet."""
        if not any(self._network(e["NetworkID"]).spans for e in attached if e["EndpointID"]):
            return None
        raw = self._engine.get(f"/containers/{container_id}/json")
        if not raw or not raw["State"]["Running"]:
            return None
        settings, name = raw["NetworkSettings"], raw["Name"].lstrip("/")
        joined = {network: e for network, e in sorted(settings["Networks"].items()) if e["EndpointID"]}
        networks = {network: self._network(e["NetworkID"]) for network, e in joined.items()}
        sysctls = (raw["HostConfig"].get("Sysctls") or {}).items()
        has_ipv6 = not any(key.endswith("disable_ipv6") and value != "0" for key, value in sysctls)
        labels = raw["Config"]["Labels"] or {}
        service = labels.get(SERVICE_LABEL, "")[:63] if SWARM_TASK_LABEL in labels else ""
        endpoints = tuple(
            Endpoint(
                e["EndpointID"][:12],
                self._host,
                name,
                settings["SandboxKey"],
                network,
                networks[network].id,
                e["IPAddress"],
                dns_name(name, container_id, network, knows_all_names="DNSNames" in e),
                address6=e["GlobalIPv6Address"] if networks[network].is_routed and has_ipv6 else "",
                aliases=_list_short_names(raw, e, service),
                service=service,
            )
            for network, e in joined.items()
            if networks[network].spans and e["IPAddress"]
        )
        if not endpoints:
            return None
        kinds, exposed = networks.values(), (settings["Ports"] or {}).items()
        egress = any(n.routed_by_host for n in kinds) and not any(n.bypasses_host for n in kinds)
        ports = {int(key[:-4]): bindings or () for key, bindings in exposed if key.endswith("/tcp")}
        extra = (re.split("[:=]", entry)[0] for entry in raw["HostConfig"].get("ExtraHosts") or ())
        is_routed = any(n.is_routed for n in kinds)
        outward = _outward(endpoints[0]) if is_routed or any(ports.values()) else ""
        published = tuple(_published(endpoints[0], ports, outward))
        upstream = tuple(filter(is_ip, raw["HostConfig"].get("Dns") or ()))
        return _Inspected(
            Container(endpoints, published, egress, outward=outward, upstream=upstream),
            raw["State"]["Pid"],
            datetime.fromisoformat(raw["State"]["StartedAt"][:19] + "+00:00").timestamp(),
            raw["ResolvConfPath"],
            # For links, Docker writes entries with addresses of another network.
            "" if raw["HostConfig"].get("Links") else raw["HostsPath"],
            frozenset((raw["Config"]["Hostname"], "localhost", *extra)),
            frozenset(ports),
            SWARM_TASK_LABEL in labels,
            bool(OWN_KERNEL.search(raw["HostConfig"].get("Runtime") or "")),
            terms_of(name, labels) if is_routed else frozenset(),
        )


def dns_name(name: str, container_id: str, network: str, *, knows_all_names: bool) -> str:
    """What to resolve for a container. With its network behind it, no container elsewhere can hide it.

    Before Docker 25, a container whose name the engine has made up is known only by its short id.
    """
    if not knows_all_names and GENERATED_NAME.fullmatch(name):
        name = container_id[:12]
    choices = (f"{name}.{network}", name)
    return next((n for n in choices if _is_dns_name(n)), "")


def _is_dns_name(name: str) -> bool:
    return len(name) < 254 and bool(re.fullmatch(r"([\w-]{1,63}\.)+", f"{name}.", re.ASCII))


def _list_short_names(container: Any, endpoint: Any, service: str) -> tuple[str, ...]:
    """List the names that a user has chosen. Before Docker 25, aliases include the id and the host name."""
    name, config = container["Name"].lstrip("/"), container["Config"]
    if not set(OWN_LABELS).isdisjoint(config["Labels"] or ()):
        return ()
    own = service or ("" if "DNSNames" not in endpoint and GENERATED_NAME.fullmatch(name) else name)
    added = (container["Id"][:12], "localhost", "" if "DNSNames" in endpoint else config["Hostname"])
    aliases = (alias for alias in endpoint.get("Aliases") or () if alias not in added)
    return tuple(filter(_is_dns_name, dict.fromkeys((own, *aliases))))[:MAX_ALIASES]


def _outward(own: Endpoint) -> str:
    with contextlib.suppress(OSError), inside(own.namespace):
        return route(UNROUTED)[0]
    return ""


def _published(own: Endpoint, ports: dict[int, Any], inner: str) -> Iterator[Published]:
    """The engine maps ports to ``inner``, the address of the container's default route."""
    for inner_port, bindings in sorted(ports.items()):
        bound = {(at["HostIp"] or ANY, int(at["HostPort"])) for at in bindings if at["HostPort"]}
        for address, port in sorted(bound):
            if address != "::" or all(other != ANY for other, _ in bound):
                yield Published(own.id, own.host, own.container, address, port, inner, inner_port)


def _inactive_tasks(running: Iterable[_Inspected]) -> set[str]:
    """The endpoints of tasks that their own engine does not resolve. A swarm publishes the name of a task
    only when it is healthy, and withdraws it before the task stops."""
    asked = {
        endpoint: Probe(endpoint.namespace, *RESOLVER, endpoint.name)
        for one in running
        for endpoint in one.container.endpoints
        if one.is_task and endpoint.name
    }
    answers = send(asked.values(), 0.5)
    return {endpoint.id for endpoint, probe in asked.items() if not answers[probe].addresses}


def _current(
    one: _Inspected,
    unnamed: set[str],
    expected: Expectations | None,
    upstream: list[str],
    *,
    new_policy: bool,
) -> Container:
    listening: list[tuple[str, int]] = []
    udp_ports: tuple[int, ...] = (UNKNOWN_PORTS,)
    with contextlib.suppress(OSError), inside(one.container.endpoints[0].namespace):
        listening = listeners()
        if expected and len(bound := list_udp_ports()) <= MAX_UDP_PORTS:
            udp_ports = tuple(sorted(bound))
    resolv_conf = _read(one.resolv_conf, f"nameserver {RESOLVER[0]}")
    young = new_policy or abs(time.time() - one.started) < YOUNG_SECONDS

    def current(endpoint: Endpoint) -> Endpoint:
        ports = {port for address, port in listening if address in (ANY, endpoint.address)}
        first = tuple(sorted(ports, key=lambda port: (port not in one.exposed, port))[:MOST_PORTS])
        name = "" if endpoint.id in unnamed else endpoint.name
        if expected and endpoint.network == expected.policy.config.network:
            endpoint = endpoint._replace(policy=expected.digest, terms=expected.terms(one.terms))
        return endpoint._replace(name=name, ports=first, young=young, udp_ports=udp_ports)

    return one.container._replace(
        endpoints=tuple(map(current, one.container.endpoints)),
        published=tuple(port._replace(young=young) for port in one.container.published),
        resolvers=name_servers(resolv_conf),
        options=parse_options(resolv_conf, one.container.upstream or upstream),
        pinned=tuple(entry for entry in host_entries(_read(one.hosts_file)) if entry[0] not in one.declared),
    )


def _read(path: str, default: str = "") -> bytes:
    """The container can write this file, and a user may have mounted anything in its place."""
    with contextlib.suppress(OSError), open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            return file.read(FILE_BYTES)
    return default.encode()


def host_entries(hosts_file: bytes) -> Iterator[tuple[str, str]]:
    """Each name with its IPv4 address."""
    for address, names in re.findall(r"(?m)^[ \t]*([\d.]+)[ \t]([^#\n]*)", hosts_file.decode("latin-1")):
        yield from ((name, address) for name in names.split() if is_ip(address))
