"""Asks the hosts about the path between two containers: namespaces, entries, routes and firewalls."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import field, replace

from overweave.core.command import CommandResult, query, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.model import VXLAN_PORT
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Reader
from overweave.remote.facts.base.parsing import normalize_ip, normalize_ipv4, translate_parse_errors
from overweave.remote.facts.base.question import Question, ask_all
from overweave.remote.facts.docker import containers
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.remote.facts.docker.daemon_json import parse_daemon_json
from overweave.remote.facts.docker.docker_unit import query_engine_process
from overweave.remote.facts.installed import tunnel
from overweave.remote.facts.installed.tunnel import TunnelFacts
from overweave.remote.facts.net import firewall, namespaces
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.namespaces import HOST_NAMESPACE, Link, Namespace
from overweave.remote.facts.swarm import certificate

from .tracer import Carrier, load_tracers


@frozen
class RouteTo:
    """The route from a host to an address. ``problem`` is the kernel's error if there is none."""

    device: str
    gateway: str
    source: str
    local: bool = False
    problem: str = ""


@frozen
class PathHost:
    """The network state of a host on a traced packet's path.

    - ``own``: the host's own network namespace.
    - ``overlay``: the traced network's namespace; None if it has none.
    - ``sandboxes``: the namespaces of the traced containers, by container ID.
    - ``vtep``: the host's VXLAN address: the one that the engine advertises, or else the one that ssh uses.
    - ``routes``: the host's routes, by destination address.
    - ``listens``: the UDP ports with an open socket.
    - ``below``: the routes that WireGuard's encrypted packets take.
    - ``uses_store``: whether the engine has a cluster store (Consul or etcd).
    """

    host: str
    own: Namespace | None
    overlay: Namespace | None
    sandboxes: Mapping[str, Namespace]
    vtep: str
    routes: Mapping[str, RouteTo] = field(default_factory=dict)
    listens: frozenset[int] = frozenset()
    firewall: Firewall = field(default_factory=lambda: Firewall(None, ()))
    tunnel: TunnelFacts = field(default_factory=TunnelFacts)
    below: Mapping[str, RouteTo] = field(default_factory=dict)
    uses_store: bool = False
    carrier: Carrier | None = None
    """How this host forwards the network's packets; None if one of Docker's own drivers does that."""

    @property
    def links(self) -> Sequence[Link]:
        """The network devices in the host's own namespace."""
        return self.own.links if self.own else ()

    @property
    def addresses(self) -> frozenset[str]:
        """All IPv4 and IPv6 addresses of the host, without prefix lengths."""
        return frozenset(
            a.partition("/")[0] for link in self.links for a in (*link.addresses, *link.addresses6)
        )

    @property
    def port(self) -> int:
        """The UDP port of the network's vxlan device."""
        if self.carrier:
            return self.carrier.port
        return next((v.port for v in (self.overlay.vxlans() if self.overlay else ()) if v.port), VXLAN_PORT)


_ADVERTISE_QUERIES = (
    query_engine_process(
        'tr "\\0" "\\n" < "/proc/$pid/cmdline" | sed -n "s/^--cluster-advertise=//p" | head -n 1'
    ),
    query_file('cat "$1"', "/etc/docker/daemon.json"),
)
"""Queries that read the advertised address from files, to avoid asking an engine with a cluster store. While
the store is down, the engine takes more than 60 s to describe its networks and 30 s to describe itself
(measured, 20.10.5). It lists containers at once."""


def gather_path_host(reader: Reader, ends: Sequence[ContainerFact], network_id: str) -> PathHost:
    """Read what a trace needs from one host, in one round trip of commands: its network namespaces, its
    VXLAN address and the settings of a routed network.

    ``ends`` are the traced containers on this host. Raises `EngineError` and `ConnectionProblem`.
    """
    name = reader.host.name
    overlay = namespaces.ALL_OVERLAYS + network_id if re.fullmatch(r"[0-9a-z]{10,64}", network_id) else ""
    paths = {end.id: end.sandbox for end in ends if end.running}
    question = namespaces.build_namespace_query("", *paths.values(), *([overlay] if overlay else []))
    tracer_queries = [one for tracer in load_tracers() for one in tracer.queries]
    answer, *results = reader.ask(
        question.query, *tracer_queries, *_ADVERTISE_QUERIES, *certificate.question.queries
    )
    flag, file, *certificate_results = results[len(tracer_queries) :]
    spaces = namespaces.parse_namespaces(answer, question.mark)
    host_namespace = spaces.get(HOST_NAMESPACE)
    settings = parse_daemon_json(file).settings
    flag_or_setting = flag.stdout.strip() or str(settings.get("cluster-advertise") or "")
    node = certificate.question.parse(certificate_results)
    endpoint = ends[0].endpoint(network_id)
    carrier = _parse_carrier(results, endpoint.network) if endpoint else None
    if carrier:
        vtep = carrier.vtep
    elif flag_or_setting:
        vtep = parse_advertised(flag_or_setting, host_namespace)
    else:
        vtep = (node.data_path if node else "") or containers.fetch_swarm_address(reader.engine, name)
    return PathHost(
        host=name,
        own=host_namespace,
        overlay=namespaces.find_newest_namespace(spaces, network_id) if overlay else None,
        sandboxes={id: spaces[path] for id, path in paths.items() if path in spaces},
        vtep=vtep or normalize_ip(reader.reached_at),
        uses_store=bool(flag_or_setting),
        carrier=carrier,
    )


def _parse_carrier(results: Sequence[CommandResult], network: str) -> Carrier | None:
    """Let each `Tracer` plug-in try to recognise ``network``, and return the first description of how the
    host transports its packets. Return None for Docker's own kinds of network.

    ``results`` start with the host's answers to each plug-in's queries, in order.
    """
    for tracer in load_tracers():
        count = len(tracer.queries)
        if carrier := tracer.parse_carrier(results[:count], network):
            return carrier
        results = results[count:]
    return None


def parse_advertised(value: str, host_namespace: Namespace | None) -> str:
    """Return the address that ``cluster-advertise`` names. The value is an address or an interface name, with
    a port; anything else gives ""."""
    address_or_interface = value.rpartition(":")[0] or value
    link = host_namespace.link(address_or_interface) if host_namespace else None
    if link is not None:
        return next((a.partition("/")[0] for a in link.addresses), "")
    return normalize_ipv4(address_or_interface)


def gather_underlay(reader: Reader, side: PathHost, peer_addresses: Sequence[str]) -> PathHost:
    """Read a host's routes to ``peer_addresses``, open UDP ports, firewall rules and WireGuard state, and
    return its state ``side`` with these added.

    This takes one round trip, or two with WireGuard. Raises `ConnectionProblem`.
    """
    addresses = [address for other in dict.fromkeys(peer_addresses) if (address := normalize_ip(other))]
    routes, rules = _build_routes_query(addresses), firewall.question
    sockets = Question((_UDP_SOCKETS_QUERY,), lambda results: parse_udp_ports(results[0].stdout))
    answers = ask_all(reader, routes, sockets, rules, tunnel.question)
    with translate_parse_errors("the host's answer about its tunnel can't be read", "`wg show`"):
        wireguard = answers[tunnel.question]
    side = replace(
        side, routes=answers[routes], listens=answers[sockets], firewall=answers[rules], tunnel=wireguard
    )
    if not wireguard.settings or not addresses:
        return side
    # Rules lead VXLAN into the tunnel, and the tunnel's own packets to the same address past it.
    inner = _build_routes_query(
        addresses, *(("ipproto", "17", "dport", str(side.port)) if wireguard.routes.ports else ())
    )
    outer = _build_routes_query(
        [peer.at for address in addresses if (peer := wireguard.find_peer_for(address)) and peer.at]
    )
    answers = ask_all(reader, inner, outer)
    return replace(side, routes=answers[inner], below=answers[outer])


def _build_routes_query(addresses: Sequence[str], *packet_selectors: str) -> Question[dict[str, RouteTo]]:
    """Build the query that runs `ip route get` for each address. ``packet_selectors`` are further arguments,
    such as ``dport 4789``."""
    return Question(
        tuple(query("ip", "-json", "route", "get", address, *packet_selectors) for address in addresses),
        lambda results: {
            destination: parse_route(r.stdout, r.stderr)
            for destination, r in zip(addresses, results, strict=True)
        },
    )


_UDP_SOCKETS_QUERY = query_script("cat /proc/net/udp /proc/net/udp6 | head -c 400000")
"""The socket of a vxlan device belongs to the host's namespace and to no process."""


def parse_route(stdout: str, stderr: str) -> RouteTo:
    """Parse the output of ``ip -json route get``."""
    try:
        value = json.loads(stdout or "null")
    except (ValueError, RecursionError):
        value = None
    raw = value[0] if isinstance(value, list) and value and isinstance(value[0], dict) else None
    if raw is None or not isinstance(raw.get("dev"), str):
        reason = to_safe_line(stderr.strip().rpartition("answers: ")[2], 100) or "there is no answer"
        return RouteTo("", "", "", problem=reason)
    gateway, source = (to_safe_line(raw.get(key) or "", 50) for key in ("gateway", "prefsrc"))
    return RouteTo(to_safe_line(raw["dev"], 50), gateway, source, local=raw.get("type") == "local")


def parse_udp_ports(table: str) -> frozenset[int]:
    """Parse the local UDP ports from /proc/net/udp and udp6, which no tool gives as JSON."""
    return frozenset(int(port, 16) for port in re.findall(r"^ *\d+: [0-9A-F]+:([0-9A-F]{4}) ", table, re.M))
