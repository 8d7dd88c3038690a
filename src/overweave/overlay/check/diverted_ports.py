"""Finds published ports at which other hosts get an answer from something other than the container. Only the
container's host can see that, so two agents have to work together."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from overweave.agent.grace import GRACE_SECONDS
from overweave.agent.namespaces import HOST
from overweave.agent.records import ACCEPTED, FAILED, PASSED, REMOTE_PORT, Listing, Result
from overweave.agent.sender import Probe
from overweave.agent.syn_probe import OPEN
from overweave.core.grouping import grouped
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from .agents import Agents, new_run


def with_diverted(
    session: Session, agents: Agents, facts: FleetFacts, results: Sequence[Result]
) -> tuple[Result, ...]:
    """The results, with those of diverted ports failed."""
    own = {(host, one.address) for host, one in underlay_addresses(facts)[0].items()}
    # A router's port may rightly lead elsewhere.
    passed = [
        r
        for r in results
        if (r.check, r.state) == (REMOTE_PORT, PASSED) and (r.target_host, r.address) in own
    ]
    if diverted := _diverted(agents, passed):
        session.clock.pause(GRACE_SECONDS)
        diverted = _diverted(agents, diverted)
        listings = agents.ask("survey", {r.target_host: () for r in diverted}, Listing.decode)
        running = {port.id for listing in listings.values() for port in listing.published}
        diverted = {result for result in diverted if result.target_id in running}

    def failed(result: Result) -> Result:
        problem = f"{result.address}:{result.port} is answered by something other than the container"
        result = result._replace(problem=problem)
        accepted = any(rule.covers_result(result) for rule in facts.fleet.check.accept)
        return result._replace(state=ACCEPTED if accepted else FAILED)

    return tuple(failed(result) if result in diverted else result for result in results)


def _diverted(agents: Agents, results: Collection[Result]) -> set[Result]:
    """A reset is no diversion: a firewall may send it."""
    run = new_run()
    by_source = grouped((result.source_host, result) for result in results)
    probes = {
        host: ([Probe(HOST, r.address, r.port, sequence=run + r.port)._asdict() for r in its],)
        for host, its in by_source.items()
    }
    watching = agents.ask("expect", {result.target_host: (run,) for result in results}, bool)
    kinds = agents.ask("resend", probes, list)
    missed = agents.ask("missed", dict.fromkeys(watching, ()), list)
    return {
        result
        for host, its in kinds.items()
        for result, kind in zip(by_source[host], its, strict=False)
        if kind == OPEN and result.port in missed.get(result.target_host, ())
    }
