"""Sends a failed SYN again, and captures it on both hosts, to see how far it gets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from overweave.agent.check.requests import CheckRequests
from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.records import EGRESS_SIZE, SIZE, Endpoint, Hop, Result
from overweave.agent.probe.hops import compute_trace_sequence
from overweave.agent.probe.sender import Probe
from overweave.checks.probing.check_agents import CheckAgents, generate_sequence_base
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line

from .overlays import OverlayPaths


def capture_hops(
    agents: CheckAgents, results: Sequence[Result], endpoints: Mapping[str, Endpoint], overlays: OverlayPaths
) -> dict[Result, dict[str, list[Hop]]]:
    """Resend each failed SYN, and return where each host saw it. Pass at most 16 results."""
    traced = [result for result in results if result.port and not result.protocol]
    sequence_base = generate_sequence_base()
    namespaces_by_host = group_by_key(
        (e.host, e.namespace) for r in traced for e in _get_probe_endpoints(r, endpoints)
    )
    hosts = {host for result in traced for host in (result.source_host, result.target_host) if host}
    probes = group_by_key(
        (r.source_host, _rebuild_probe(r, endpoints, compute_trace_sequence(sequence_base, n)))
        for n, r in enumerate(traced)
    )
    namespaces = {host: [*namespaces_by_host.get(host, ()), *overlays.list_paths(host)] for host in hosts}
    agents.call_each(namespaces, CheckRequests.capture, sequence_base)
    agents.call_each(probes, CheckRequests.resend)
    hops_by_host = agents.call(hosts, CheckRequests.hops)
    return {
        result: {host: [hop for hop in hops if hop.trace == n] for host, hops in hops_by_host.items()}
        for n, result in enumerate(traced)
        if result.source_host in hops_by_host
    }


def _get_probe_endpoints(result: Result, endpoints: Mapping[str, Endpoint]) -> list[Endpoint]:
    """Return the container endpoints of a probe's source and target, omitting any not in ``endpoints``."""
    return [endpoints[id_] for id_ in (result.source_id, result.target_id) if id_ in endpoints]


def _rebuild_probe(result: Result, endpoints: Mapping[str, Endpoint], sequence_number: int) -> Probe:
    """Reconstruct the TCP probe behind a result, with a sequence number that packet captures can
    recognize."""
    source = endpoints.get(result.source_id)
    namespace = source.namespace if source else HOST_NAMESPACE
    full = result.check in (SIZE, EGRESS_SIZE)
    return Probe(namespace, result.address, result.port, full=full, sequence=sequence_number)


def order_hops(result: Result, hops_by_host: Mapping[str, Sequence[Hop]]) -> list[tuple[str, Hop]]:
    """Return a probe's hops with their hosts. The hosts' clocks differ, so the path decides the order."""
    source, target = result.source_host, result.target_host
    legs = dict.fromkeys(((source, False), (target, False), (target, True), (source, True)))
    return [(host, hop) for host, reply in legs for hop in hops_by_host.get(host, ()) if hop.reply is reply]


def describe_last_hop(
    result: Result,
    hops_by_host: Mapping[str, Sequence[Hop]],
    endpoints: Mapping[str, Endpoint],
    overlays: OverlayPaths,
) -> str:
    """Say where a SYN or its answer was last seen."""
    for host, hop in order_hops(result, hops_by_host)[-1:]:
        verb = "leaving" if hop.outgoing else "entering"
        place = describe_namespace(hop.namespace, host, _get_probe_endpoints(result, endpoints), overlays)
        vxlan = " in VXLAN" if hop.in_vxlan else ""
        packet = "the answer" if hop.reply else "the SYN"
        return f"{packet} was last seen{vxlan} {verb} {to_safe_line(hop.interface, 20)} {place}"
    return f"the SYN does not leave the network stack of {result.source or result.source_host}"


def describe_namespace(path: str, host: str, ends: Sequence[Endpoint], overlays: OverlayPaths) -> str:
    """Return a phrase that locates a network namespace, such as "in web (host1)", using the probe's
    endpoints."""
    name = PurePosixPath(path).name
    for end in ends:
        if (end.host, end.namespace) == (host, path):
            return f"in {end.container} ({host})"
        if path == overlays.find_path(host, end):
            return f"in the namespace of network {end.network} on {host}"
    return f"in namespace {to_safe_line(name, 30)} on {host}" if path else f"on {host}"
