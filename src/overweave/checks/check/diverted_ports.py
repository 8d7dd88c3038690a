"""Finds published ports at which other hosts get an answer from something other than the container. Only the
container's host can see that, so two agents have to work together."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from overweave.agent.check.grace import GRACE_SECONDS
from overweave.agent.check.requests import CheckRequests
from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.records import ACCEPTED, FAILED, PASSED, REMOTE_PORT, Result
from overweave.agent.probe.sender import Probe
from overweave.agent.probe.syn import OPEN
from overweave.checks.probing.check_agents import CheckAgents, generate_sequence_base
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.fleet import FleetFacts


def mark_diverted_ports(
    session: Session, agents: CheckAgents, facts: FleetFacts, results: Sequence[Result]
) -> tuple[Result, ...]:
    """Return the results, with a port marked as failed (or accepted) if something other than its container
    answers."""
    host_addresses = {
        (host, advertise.address) for host, advertise in choose_underlay_addresses(facts)[0].items()
    }
    # A router's port may rightly lead elsewhere.
    passed = [
        r
        for r in results
        if (r.check, r.state) == (REMOTE_PORT, PASSED) and (r.target_host, r.address) in host_addresses
    ]
    if diverted := _probe_for_diversion(agents, passed):
        session.clock.pause(GRACE_SECONDS)
        diverted = _probe_for_diversion(agents, diverted)
        listings = agents.call({r.target_host for r in diverted}, CheckRequests.survey)
        running = {port.id for listing in listings.values() for port in listing.published}
        diverted = {result for result in diverted if result.target_id in running}

    def mark_diverted(result: Result) -> Result:
        """Return the probe result marked as answered by something other than the container: failed, unless
        the inventory accepts it."""
        problem = f"{result.address}:{result.port} is answered by something other than the container"
        result = result._replace(problem=problem)
        accepted = any(rule.covers_result(result) for rule in facts.fleet.check.accept)
        return result._replace(state=ACCEPTED if accepted else FAILED)

    return tuple(mark_diverted(result) if result in diverted else result for result in results)


def _probe_for_diversion(agents: CheckAgents, results: Collection[Result]) -> set[Result]:
    """Probe the published ports in ``results`` again, and return the results for which something other
    than the container accepted the connection. A TCP reset does not count, since a firewall may send it."""
    sequence_base = generate_sequence_base()
    by_source = group_by_key((result.source_host, result) for result in results)
    probes = {
        host: [Probe(HOST_NAMESPACE, r.address, r.port, sequence=sequence_base + r.port) for r in host_items]
        for host, host_items in by_source.items()
    }
    watching = agents.call({result.target_host for result in results}, CheckRequests.expect, sequence_base)
    kinds = agents.call_each(probes, CheckRequests.resend)
    missed = agents.call(watching, CheckRequests.missed)
    return {
        result
        for host, host_items in kinds.items()
        for result, kind in zip(by_source[host], host_items, strict=False)
        if kind == OPEN and result.port in missed.get(result.target_host, ())
    }
