"""Sends a failed SYN again, and captures it on both hosts, to see how far it gets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import PurePosixPath

from overweave.agent.hops import sequence
from overweave.agent.namespaces import HOST
from overweave.agent.records import EGRESS_SIZE, SIZE, Endpoint, Hop, Result, decode
from overweave.agent.sender import Probe
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.remote.facts.namespaces import belongs

from .agents import Agents, new_run


def last_hops(
    agents: Agents, results: Sequence[Result], endpoints: Mapping[str, Endpoint]
) -> dict[Result, str]:
    """A sentence for each result whose SYN failed, of at most 16 results."""
    traced = [result for result in results if result.port and not result.protocol]
    run = new_run()
    places = grouped((e.host, e.namespace) for r in traced for e in _ends(r, endpoints))
    hosts = {host for result in traced for host in (result.source_host, result.target_host) if host}
    probes = grouped((r.source_host, _probe(r, endpoints, sequence(run, n))) for n, r in enumerate(traced))
    agents.ask("capture", {host: (run, places.get(host, [])) for host in hosts}, bool)
    agents.ask("resend", {host: ([probe._asdict() for probe in its],) for host, its in probes.items()}, bool)
    seen = agents.ask("hops", dict.fromkeys(hosts, ()), partial(decode, Hop))
    return {
        result: describe(result, {h: [x for x in its if x.trace == n] for h, its in seen.items()}, endpoints)
        for n, result in enumerate(traced)
        if result.source_host in seen
    }


def _ends(result: Result, endpoints: Mapping[str, Endpoint]) -> list[Endpoint]:
    return [endpoints[id_] for id_ in (result.source_id, result.target_id) if id_ in endpoints]


def _probe(result: Result, endpoints: Mapping[str, Endpoint], number: int) -> Probe:
    source = endpoints.get(result.source_id)
    namespace = source.namespace if source else HOST
    full = result.check in (SIZE, EGRESS_SIZE)
    return Probe(namespace, result.address, result.port, full=full, sequence=number)


def describe(result: Result, seen: Mapping[str, Sequence[Hop]], endpoints: Mapping[str, Endpoint]) -> str:
    """The hosts' clocks differ, so the order of the path decides which sighting is the last."""
    there, back = result.target_host, result.source_host
    for host, reply in ((back, True), (there, True), (there, False), (back, False)):
        for hop in seen.get(host, ()):
            if hop.reply is reply:
                verb = "leaving" if hop.outgoing else "entering"
                place = _place(hop.namespace, host, _ends(result, endpoints))
                vxlan = " in VXLAN" if hop.in_vxlan else ""
                packet = "the answer" if reply else "the SYN"
                return f"{packet} was last seen{vxlan} {verb} {one_line(hop.interface, 20)} {place}"
    return f"the SYN does not leave the network stack of {result.source or result.source_host}"


def _place(path: str, host: str, ends: Sequence[Endpoint]) -> str:
    name = PurePosixPath(path).name
    for end in ends:
        if (end.host, end.namespace) == (host, path):
            return f"in {end.container} ({host})"
        if belongs(name, end.network_id):
            return f"in the namespace of network {end.network} on {host}"
    return f"in namespace {one_line(name, 30)} on {host}" if path else f"on {host}"
