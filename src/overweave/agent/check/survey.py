"""Finds the running containers on networks that span the fleet, and what to expect of each."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.linux.listeners import ANY_ADDRESS, list_tcp_listeners, list_udp_ports
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.routing import find_source_and_mtu
from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.labels import PROBE_LABEL, ROUTED_LABEL, SWARM_TASK_LABEL
from overweave.agent.model.policy import OVERWEAVE_LABELS, build_container_terms
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import is_ip
from overweave.agent.model.records import UNKNOWN_PORTS, Endpoint, Published, RunningVersion
from overweave.agent.model.routed_config import BRIDGE
from overweave.agent.probe.dns import RESOLVER
from overweave.agent.probe.sender import Probe, send_probes
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.resolv_conf import (
    ResolverOptions,
    list_default_upstream,
    parse_name_servers,
    parse_recorded_upstream,
    parse_resolver_options,
)

from .expectations import DeployedPolicy, PolicyExpectations
from .host_survey import HostSurvey, HostSurveyor

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ENGINE_SECONDS, HOST_SECONDS = 4, 8
SERVICE_LABEL = "com.docker.swarm.service.name"
MAX_ALIASES, MAX_UDP_PORTS = 5, 50
YOUNG_SECONDS = 15
MAX_PROBED_PORTS = 3
"""So many of a container's listening ports are probed."""
MAX_FILE_BYTES = 1 << 16
GENERATED_NAME = re.compile(r"[a-z]+_[a-z]+\d?")
SANDBOXED_RUNTIME = re.compile(r"runsc|gvisor|kata")
"""Runtimes whose containers don't use the host's network stack, so that no probe can be sent from them."""
DEFAULT_ROUTE_TARGET = "192.0.2.1"
"""An address for documentation, which only a default route covers. Nothing is sent to it."""


class SurveyedContainer(NamedTuple):
    """A running local container, with what is needed to probe it.

    - ``endpoints``: its attachments to multi-host networks.
    - ``published``: the TCP ports that it publishes on the host.
    - ``egress``: whether the host routes its traffic to the outside.
    - ``resolvers``: the name servers in its resolv.conf.
    - ``hosts_entries``: the names, with their addresses, that somebody other than Docker has put into its
      /etc/hosts.
    - ``outward``: the source address of its default route, for use on a routed network; "" if it has no such
      route or the address was not needed.
    - ``upstream``: the name servers that it was given with --dns.
    - ``recorded_upstream``: the name servers to which the engine says that it forwards.
    - ``masqueraded``: whether only the fleet's networks lead it outside, which masquerade by default.
    - ``keeps_address``: whether the options of one of them turn that off.
    """

    endpoints: tuple[Endpoint, ...]
    published: tuple[Published, ...]
    egress: bool
    resolvers: tuple[str, ...] = ()
    hosts_entries: tuple[tuple[str, str], ...] = ()
    outward: str = ""
    upstream: tuple[str, ...] = ()
    options: ResolverOptions = ResolverOptions()
    recorded_upstream: tuple[str, ...] = ()
    masqueraded: bool = False
    keeps_address: bool = False


class Survey(NamedTuple):
    """A snapshot of one host's containers and network state, from which probes are planned.

    - ``skipped``: the containers that are not probed, each with the reason.
    - ``host``: the host's state apart from its running containers.
    - ``expected``: what the network policy should allow and deny; None on a host without a policy.
    - ``subnets``: the subnets of each network that spans the fleet, after its id.
    - ``addresses``: those of the gateways and of all running containers, also the ones that are not probed.
    - ``serving``, ``versions``: see `Listing`.
    """

    containers: tuple[SurveyedContainer, ...] = ()
    skipped: tuple[tuple[str, str], ...] = ()
    host: HostSurvey = HostSurvey()
    expected: PolicyExpectations | None = None
    subnets: tuple[tuple[str, tuple[str, ...]], ...] = ()
    addresses: tuple[str, ...] = ()
    serving: tuple[str, ...] = ()
    versions: tuple[RunningVersion, ...] = ()

    @property
    def listing(self) -> Listing:
        """The endpoints and published ports of all containers, as reported to other hosts."""
        return Listing(
            tuple(endpoint for container in self.containers for endpoint in container.endpoints),
            tuple(port for container in self.containers for port in container.published),
            self.serving,
            self.versions,
        )


class _NetworkInfo(NamedTuple):
    """What a survey of a host's containers needs to know about a Docker network.

    - ``id``: an identifier of the network that is the same on all hosts.
    - ``spans``: whether the network spans the fleet's hosts.
    - ``routed_by_host``: whether the host routes its traffic to the outside, as for an overlay or a bridge.
    - ``bypasses_host``: whether its traffic to the outside bypasses the host, as for macvlan or ipvlan.
    - ``described``: the network's name and IPAM data, as the engine reports them.
    - ``is_routed``: whether it is a network of Overweave's routed backend.
    - ``keeps_address``: whether it is a routed network whose options turn masquerading off.
    """

    id: str
    spans: bool
    routed_by_host: bool
    bypasses_host: bool
    described: Any
    is_routed: bool
    keeps_address: bool


class _InspectedContainer(NamedTuple):
    """A container's `docker inspect` data, cached for as long as its name and endpoints stay the same.

    - ``resolv_conf``, ``hosts_file``: the paths of these files on the host.
    - ``declared``: the names that Docker itself writes into the container's /etc/hosts.
    - ``own_kernel``: whether a sandboxing runtime gives the container its own kernel.
    - ``terms``: its name and labels, as policy rules match them.
    """

    container: SurveyedContainer
    pid: int
    started: float
    resolv_conf: str
    hosts_file: str
    declared: frozenset[str]
    exposed: frozenset[int]
    is_task: bool
    own_kernel: bool
    terms: frozenset[str]


class ContainerSurveyor:
    """A finder of the running containers on multi-host networks.

    It inspects each container and network once, so that listing the same containers again is one Docker
    request.
    """

    def __init__(self, host: str, label: str = "", seconds: float = ENGINE_SECONDS) -> None:
        """Prepare to survey all containers, or those with ``label``. ``seconds`` is the engine's timeout."""
        self._host, self._label, self._engine = host, label, EngineClient(seconds)
        self._inspected: dict[tuple[str, ...], _InspectedContainer | None] = {}
        self._networks: dict[str, _NetworkInfo] = {}
        self._deployed, self._of_host = DeployedPolicy(), HostSurveyor(min(seconds, HOST_SECONDS))

    def survey(self) -> Survey:
        """Return the containers to probe and the host's other network state. Raises `EngineError`."""
        try:
            return self._build_survey(self._engine.get("/containers/json"))
        except (LookupError, TypeError, AttributeError, ValueError) as e:
            raise EngineError(f"the engine's answer makes no sense: {type(e).__name__}: {e}") from e

    def _build_survey(self, listed: list[Any]) -> Survey:
        """Turn Docker's container list into a snapshot of what to probe, inspecting only new or changed
        containers."""
        known, self._inspected = self._inspected, {}
        inspected, running, skipped = [], [], []
        for entry in listed:
            labels = entry.get("Labels") or {}
            if (
                PROBE_LABEL in labels
                or HOLD_LABEL in labels
                or (self._label and not _has_label(labels, self._label))
            ):
                continue
            attached = ((entry.get("NetworkSettings") or {}).get("Networks") or {}).values()
            key = (entry["Id"], *entry["Names"], *sorted(endpoint["EndpointID"] for endpoint in attached))
            self._inspected[key] = one = (
                known[key] if key in known else self._inspect_container(entry["Id"], attached)
            )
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
        running.sort(key=lambda details: details.container.endpoints[0].container)
        inactive_tasks = _find_inactive_tasks(running)
        expected = self._deployed.read()
        is_new = time.monotonic() - self._deployed.changed < YOUNG_SECONDS
        upstream = list_default_upstream()
        containers = tuple(
            _add_live_state(details, inactive_tasks, expected, upstream, new_policy=is_new)
            for details in running
        )
        host = (
            HostSurvey()
            if self._label
            else self._survey_host([entry for entry, details in inspected if details])
        )
        spanning = [network for network in self._networks.values() if network.spans]
        subnets = tuple((network.id, _list_subnets(network)) for network in spanning)
        addresses = _list_taken_addresses(listed, spanning)
        return Survey(containers, (*skipped, *host.skipped), host, expected, subnets, addresses)

    def _survey_host(self, entries: list[Any]) -> HostSurvey:
        """Gather the routing mesh ports, and the failed starts and pool usage of the multi-host networks that
        the containers in ``entries`` use."""
        used = {
            network["NetworkID"]
            for entry in entries
            for network in entry["NetworkSettings"]["Networks"].values()
        }
        networks = {
            key: network.described for key, network in self._networks.items() if network.spans and key in used
        }
        return self._of_host.survey(
            networks, {name.lstrip("/") for e in entries for name in (e["Id"], *e["Names"])}
        )

    def _inspect_network(self, network_id: str) -> _NetworkInfo:
        if network_id not in self._networks:
            raw = self._engine.get(f"/networks/{network_id}") or {}
            driver, is_open = raw.get("Driver"), not raw.get("Internal")
            routed = (raw.get("Labels") or {}).get(ROUTED_LABEL)
            self._networks[network_id] = _NetworkInfo(
                id=routed or network_id,
                spans=bool(routed) or (driver == "overlay" and not raw.get("Ingress")),
                routed_by_host=driver in ("overlay", "bridge") and is_open,
                bypasses_host=driver in ("macvlan", "ipvlan") and is_open,
                described={key: raw.get(key) for key in ("Name", "IPAM")},
                is_routed=bool(routed),
                keeps_address=bool(routed) and _is_masquerade_off(raw.get("Options") or {}),
            )
        return self._networks[network_id]

    def _inspect_container(self, container_id: str, attached: Iterable[Any]) -> _InspectedContainer | None:
        """Inspect a container. Return None if it is gone, or is on no network that spans the fleet."""
        if not any(self._inspect_network(e["NetworkID"]).spans for e in attached if e["EndpointID"]):
            return None
        raw = self._engine.get(f"/containers/{container_id}/json")
        if not raw or not raw["State"]["Running"]:
            return None
        settings, name = raw["NetworkSettings"], raw["Name"].lstrip("/")
        joined = {network: e for network, e in sorted(settings["Networks"].items()) if e["EndpointID"]}
        networks = {network: self._inspect_network(e["NetworkID"]) for network, e in joined.items()}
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
                choose_dns_name(name, container_id, network, knows_all_names="DNSNames" in e),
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
        outward = _find_egress_address(endpoints[0]) if is_routed or any(ports.values()) else ""
        published = tuple(_list_published_ports(endpoints[0], ports, outward))
        upstream = tuple(filter(is_ip, raw["HostConfig"].get("Dns") or ()))
        return _InspectedContainer(
            SurveyedContainer(
                endpoints,
                published,
                egress,
                outward=outward,
                upstream=upstream,
                masqueraded=all(n.spans for n in kinds if n.routed_by_host),
                keeps_address=any(n.keeps_address for n in kinds),
            ),
            raw["State"]["Pid"],
            datetime.fromisoformat(raw["State"]["StartedAt"][:19] + "+00:00").timestamp(),
            raw["ResolvConfPath"],
            # For links, Docker writes entries with addresses of another network.
            "" if raw["HostConfig"].get("Links") else raw["HostsPath"],
            frozenset((raw["Config"]["Hostname"], "localhost", *extra)),
            frozenset(ports),
            SWARM_TASK_LABEL in labels,
            bool(SANDBOXED_RUNTIME.search(raw["HostConfig"].get("Runtime") or "")),
            build_container_terms(name, labels) if is_routed else frozenset(),
        )


def _list_pools(network: _NetworkInfo) -> list[dict[str, str]]:
    return (network.described["IPAM"] or {}).get("Config") or []


def _list_subnets(network: _NetworkInfo) -> tuple[str, ...]:
    """List a network's subnets. The id of a routed network is its whole range."""
    subnets = (network.id, *(pool.get("Subnet", "") for pool in _list_pools(network)))
    return tuple(subnet for subnet in subnets if is_ip(subnet.partition("/")[0]))


def _list_taken_addresses(listed: list[Any], networks: Iterable[_NetworkInfo]) -> tuple[str, ...]:
    """List the addresses of the engine's ``listed`` containers, and the gateways of the ``networks``."""
    endpoints = (e for c in listed for e in ((c.get("NetworkSettings") or {}).get("Networks") or {}).values())
    addresses = [endpoint.get(key) for endpoint in endpoints for key in ("IPAddress", "GlobalIPv6Address")]
    addresses += (pool.get("Gateway") for network in networks for pool in _list_pools(network))
    return tuple(filter(None, addresses))


def _is_masquerade_off(options: dict[str, str]) -> bool:
    name, enabled, mode = (
        options.get(f"com.docker.network.bridge.{key}", "")
        for key in ("name", "enable_ip_masquerade", "gateway_mode_ipv4")
    )
    # On the main network, the agent masquerades in place of Docker.
    return name != BRIDGE and (enabled.lower() in ("0", "f", "false") or mode == "routed")


def choose_dns_name(name: str, container_id: str, network: str, *, knows_all_names: bool) -> str:
    """Return the DNS name by which to look up a container, or "" if it has no valid one.

    The network is appended where possible, so that no container elsewhere can shadow the name.
    ``knows_all_names`` says that Docker resolves auto-generated container names, as it does from version
    25. Otherwise such a container is looked up by its short id.
    """
    if not knows_all_names and GENERATED_NAME.fullmatch(name):
        name = container_id[:12]
    choices = (f"{name}.{network}", name)
    return next((n for n in choices if _is_dns_name(n)), "")


def _is_dns_name(name: str) -> bool:
    return len(name) < 254 and bool(re.fullmatch(r"([\w-]{1,63}\.)+", f"{name}.", re.ASCII))


def _list_short_names(container: Any, endpoint: Any, service: str) -> tuple[str, ...]:
    """List a container's user-chosen DNS names: its own or its service's name, and its aliases.

    The id and the host name, which Docker before 25 adds to the aliases, are left out.
    """
    name, config = container["Name"].lstrip("/"), container["Config"]
    if not set(OVERWEAVE_LABELS).isdisjoint(config["Labels"] or ()):
        return ()
    primary_name = service or ("" if "DNSNames" not in endpoint and GENERATED_NAME.fullmatch(name) else name)
    added = (container["Id"][:12], "localhost", "" if "DNSNames" in endpoint else config["Hostname"])
    aliases = (alias for alias in endpoint.get("Aliases") or () if alias not in added)
    return tuple(filter(_is_dns_name, dict.fromkeys((primary_name, *aliases))))[:MAX_ALIASES]


def _find_egress_address(endpoint: Endpoint) -> str:
    """Return the source address of a container's default route, or "" if it has none."""
    with contextlib.suppress(OSError), enter_namespace(endpoint.namespace):
        return find_source_and_mtu(DEFAULT_ROUTE_TARGET)[0]
    return ""


def _list_published_ports(
    endpoint: Endpoint, ports: dict[int, Any], egress_address: str
) -> Iterator[Published]:
    """Yield a container's published TCP ports.

    The engine maps ports to ``egress_address``, the address of the container's default route.
    """
    for inner_port, bindings in sorted(ports.items()):
        bound = {
            (binding["HostIp"] or ANY_ADDRESS, int(binding["HostPort"]))
            for binding in bindings
            if binding["HostPort"]
        }
        for address, port in sorted(bound):
            if address != "::" or all(other != ANY_ADDRESS for other, _ in bound):
                yield Published(
                    endpoint.id, endpoint.host, endpoint.container, address, port, egress_address, inner_port
                )


def _find_inactive_tasks(running: Iterable[_InspectedContainer]) -> set[str]:
    """Return the endpoint ids of swarm tasks that their own engine does not resolve.

    A swarm publishes a task's name only when the task is healthy, and withdraws it before the task stops.
    """
    probes = {
        endpoint: Probe(endpoint.namespace, *RESOLVER, endpoint.name)
        for inspected in running
        for endpoint in inspected.container.endpoints
        if inspected.is_task and endpoint.name
    }
    answers = send_probes(probes.values(), 0.5)
    return {endpoint.id for endpoint, probe in probes.items() if not answers[probe].addresses}


def _add_live_state(
    inspected: _InspectedContainer,
    inactive_tasks: set[str],
    expected: PolicyExpectations | None,
    upstream: list[str],
    *,
    new_policy: bool,
) -> SurveyedContainer:
    """Return an inspected container with its current listening ports, resolver settings, /etc/hosts
    entries and the policy selectors that it matches.

    - ``inactive_tasks``: the endpoint ids of Swarm tasks that have no DNS name at present.
    - ``upstream``: the name servers to which Docker forwards for a container without ``--dns``.
    - ``new_policy``: whether the policy has just changed, so that the container counts as just started.
    """
    listening: list[tuple[str, int]] = []
    udp_ports: tuple[int, ...] = (UNKNOWN_PORTS,)
    with contextlib.suppress(OSError), enter_namespace(inspected.container.endpoints[0].namespace):
        listening = list_tcp_listeners()
        if expected and len(bound := list_udp_ports()) <= MAX_UDP_PORTS:
            udp_ports = tuple(sorted(bound))
    resolv_conf = _read_untrusted_file(inspected.resolv_conf, f"nameserver {RESOLVER[0]}")
    young = new_policy or abs(time.time() - inspected.started) < YOUNG_SECONDS

    def refresh_endpoint(endpoint: Endpoint) -> Endpoint:
        """Return the endpoint with its current DNS name, listening ports and matching policy selectors."""
        ports = {port for address, port in listening if address in (ANY_ADDRESS, endpoint.address)}
        probed_ports = tuple(
            sorted(ports, key=lambda port: (port not in inspected.exposed, port))[:MAX_PROBED_PORTS]
        )
        name = "" if endpoint.id in inactive_tasks else endpoint.name
        if expected and endpoint.network in expected.networks:
            endpoint = endpoint._replace(
                policy=expected.digest, terms=expected.filter_selector_terms(inspected.terms)
            )
        return endpoint._replace(name=name, ports=probed_ports, young=young, udp_ports=udp_ports)

    return inspected.container._replace(
        endpoints=tuple(map(refresh_endpoint, inspected.container.endpoints)),
        published=tuple(port._replace(young=young) for port in inspected.container.published),
        resolvers=parse_name_servers(resolv_conf),
        recorded_upstream=parse_recorded_upstream(resolv_conf),
        options=parse_resolver_options(resolv_conf, inspected.container.upstream or upstream),
        hosts_entries=tuple(
            entry
            for entry in parse_etc_hosts(_read_untrusted_file(inspected.hosts_file))
            if entry[0] not in inspected.declared
        ),
    )


def _read_untrusted_file(path: str, default: str = "") -> bytes:
    """Return the start of a regular file without blocking, or else the default.

    The container can write this file, and a user may have mounted anything in its place.
    """
    with contextlib.suppress(OSError), open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            return file.read(MAX_FILE_BYTES)
    return default.encode()


def parse_etc_hosts(hosts_file: bytes) -> Iterator[tuple[str, str]]:
    """Yield each name of an /etc/hosts file with its IPv4 address."""
    for address, names in re.findall(r"(?m)^[ \t]*([\d.]+)[ \t]([^#\n]*)", hosts_file.decode("latin-1")):
        yield from ((name, address) for name in names.split() if is_ip(address))


def _has_label(labels: dict[str, str], wanted: str) -> bool:
    """Return whether the labels match ``KEY``, or ``KEY=VALUE,VALUE`` with one of the values."""
    key, _, values = wanted.partition("=")
    return key in labels and (not values or labels[key] in values.split(","))
