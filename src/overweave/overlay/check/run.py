"""`fab check`, step by step."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial

from overweave.agent.records import (
    FAILED,
    FORBIDDEN,
    LOCAL_PORT,
    MESH_PORT,
    NOT_STARTED,
    PASSED,
    REMOTE_PORT,
    VIRTUAL_ADDRESS,
    Result,
)
from overweave.core.errors import FleetError, OverweaveError, Refused, UsageError
from overweave.core.findings import Finding, error
from overweave.core.not_asked import NotAsked
from overweave.core.parallel import meanwhile
from overweave.overlay.doctor.examine import examine
from overweave.overlay.doctor.silent import with_silent
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import (
    load_data_paths,
)
from overweave.overlay.layers import rank
from overweave.overlay.proof.choice import ISOLATION, OVERLAY_ONLY, Choice
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.overlay.validate import validate
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.question import ask_all
from overweave.remote.facts.swarm.balancer import GET_IPVS, HAS_IPVS

from .agents import Agents
from .closed_ports import ClosedPorts
from .differences import differences
from .diverted_ports import with_diverted
from .failures import NO_BALANCER, Failure, failures, with_cause
from .last_hop import last_hops
from .probes import Probed, probe
from .reach import reach
from .verdict import Verdict, accept, list_proof_findings, of_doctor, of_probes

CHOICE = Choice(names=(*OVERLAY_ONLY.names, ISOLATION))
"""The underlay is measured only if a pair is red."""
MOST_EXPLAINED = 6


def check(session: Session) -> Verdict:
    started = session.clock.monotonic()
    facts = gather_facts(session)
    # The proof comes last: it opens ports in the anchors, and may start containers.
    measuring = meanwhile(partial(measure, session, facts))
    checkup, live = examine(session, facts)
    probed, failed, notes = measuring()
    missing = session.not_asked or NotAsked(session.fleet.names)
    found = of_doctor(f.finding for f in with_silent(checkup.faults, missing, session.fleet.control_plane))
    proof = _prove(session, live.facts)
    found += list_proof_findings(proof, found) if isinstance(proof, Matrix) else [proof]
    findings, accepted = accept(
        session.fleet.check.accept, sorted((*found, *notes), key=rank), probed.results
    )
    return Verdict(
        missing.hosts,
        probed,
        tuple(with_cause(failure, findings) for failure in failed),
        findings,
        accepted,
        proof if isinstance(proof, Matrix) else None,
        session.clock.monotonic() - started,
        reach(probed.results, probed.endpoints, _list_hosts_in_policies(facts)),
    )


def measure(session: Session, facts: FleetFacts) -> tuple[Probed, list[Failure], list[Finding]]:
    """The probes from all containers, their failures, and findings about what they did not cover."""
    session.progress("", "probing peers, names, egress and published ports from each container")
    closed = ClosedPorts(session, facts)
    with closing(Agents(session)) as agents:
        probed = probe(session, agents, facts, intended=closed.is_intended)
        probed = replace(probed, results=with_diverted(session, agents, facts, probed.results))
        dead = {r.target_id for r in probed.results if r.check == LOCAL_PORT and r.problem}
        # A container that its own host does not reach needs no second report.
        results = [
            r for r in probed.results if r.check != REMOTE_PORT or not r.problem or r.target_id not in dead
        ]
        probed = replace(probed, results=tuple(results))
        failed = (
            _with_rule(result, closed.rules)
            for result in results
            if result.state == FAILED and result.check != NOT_STARTED
        )
        if found := failures(failed, (result for result in results if result.state == PASSED)):
            found[:MOST_EXPLAINED] = _explained(session, agents, found[:MOST_EXPLAINED], probed)
    return probed, found, [*of_probes(probed, closed.rules), *_check_balancers(session, found)]


def _check_balancers(session: Session, found: Sequence[Failure]) -> list[Finding]:
    hosts = sorted({host for one in found if one.check in (VIRTUAL_ADDRESS, MESH_PORT) for host in one.hosts})
    has_ipvs = session.each(hosts, lambda host: ask_all(session.hosts[host], HAS_IPVS)[HAS_IPVS]).all()
    seen = "its kernel has no IPVS, which virtual addresses and the routing mesh need"
    return [error(NO_BALANCER, seen, fix=GET_IPVS, host=host) for host in hosts if not has_ipvs[host]]


def _with_rule(result: Result, rules: Mapping[tuple[str, int], str]) -> Result:
    rule = rules.get((result.target_id, result.port)) if result.check == REMOTE_PORT else None
    return result._replace(problem=f"{result.problem}: {rule}") if rule else result


def _explained(session: Session, agents: Agents, found: Sequence[Failure], probed: Probed) -> list[Failure]:
    session.progress("", "following the probes that failed, and comparing their ends with others")
    endpoints = {endpoint.id: endpoint for endpoint in probed.endpoints}
    hops = last_hops(agents, [f.results[0] for f in found if f.check != FORBIDDEN], endpoints)
    return [
        replace(failure, last_hop=hops.get(failure.results[0], ""), differences=unlike)
        for failure, unlike in zip(found, differences(session, found, endpoints), strict=True)
    ]


def _prove(session: Session, facts: FleetFacts) -> Matrix | Finding:
    """The proof, or why it can't run."""
    try:
        return validate(session, CHOICE, facts)
    except OverweaveError as e:
        first = e.failures[0] if isinstance(e, FleetError) else e
        # With one host left, the proof raises why the others were left out.
        if not isinstance(first, Refused | UsageError) and len(session.hosts) > 1:
            raise
        return error(
            "proof.unmeasured", f"the proof can't run: {first.message}", fix=first.hint, host=first.host
        )


def _list_hosts_in_policies(facts: FleetFacts) -> set[str]:
    return {name for path in load_data_paths() for name in path.list_hosts_in_policy(facts)}
