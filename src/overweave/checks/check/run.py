"""`overweave check`, step by step."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.records import (
    CONNTRACK_FULL,
    FAILED,
    FORBIDDEN,
    ISOLATED,
    LISTED_PORT,
    LOCAL_PORT,
    MESH_PORT,
    NOT_STARTED,
    PASSED,
    REMOTE_PORT,
    VIRTUAL_ADDRESS,
    Result,
)
from overweave.checks.doctor.examine import examine
from overweave.checks.doctor.silent import add_silent_host_faults
from overweave.checks.gather import gather_facts
from overweave.checks.probing.check_agents import CheckAgents
from overweave.checks.probing.check_probes import ProbeOutcome, run_probes
from overweave.checks.proof.choice import ISOLATION, OVERLAY_ONLY, Choice
from overweave.checks.proof.each_network import pick_decisive_proof, prove_each_network
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.pairs import ProofObservations
from overweave.checks.validate import validate
from overweave.core.errors import FleetError, OverweaveError, Refused, UsageError
from overweave.core.findings import Finding, Severity, error
from overweave.core.not_asked import UnreachableHosts
from overweave.core.parallel import start_in_background
from overweave.core.protocols import Activity
from overweave.fleet.interface.lookup import load_data_paths
from overweave.fleet.layers import rank_finding
from overweave.fleet.networks import list_networks
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.balancer import HAS_IPVS, MISSING_IPVS_HINT, select_hosts_needing_ipvs

from .calls import check_calls
from .causes.search import CauseSearch
from .closed_ports import ClosedPorts
from .differences import find_state_differences
from .diverted_ports import mark_diverted_ports
from .failures import IPVS_CHECK, Failure, attach_likely_cause, group_failures
from .overlays import locate_overlays
from .reach import build_reach_matrix
from .verdict import (
    CheckVerdict,
    apply_accept_rules,
    downgrade_drained_findings,
    iter_probe_findings,
    list_proof_findings,
    replace_guesses,
)

PROOF_CHOICE = Choice(names=(*OVERLAY_ONLY.names, ISOLATION))
"""The checks of the proof in `overweave check`. The underlay is measured only if a pair fails."""
MAX_EXPLAINED_FAILURES = 6


def run_check(session: Session, find_more: Callable[[], Sequence[Finding]]) -> CheckVerdict:
    """Run `overweave check`: combine the container probes, doctor's diagnosis and the host-to-host
    connectivity test into one verdict, together with the findings of ``find_more``."""
    started = session.clock.monotonic()
    facts = gather_facts(session)
    # The proof comes last: it opens ports in the anchors, and may start containers.
    measuring = start_in_background(partial(probe_and_explain, session, facts))
    checkup, live = examine(session, facts)
    # Meanwhile, the probes that must not arrive wait for their timeout.
    known = find_more()
    probed, failed, notes = measuring()
    missing = session.not_asked or UnreachableHosts(session.fleet.names)
    found = downgrade_drained_findings(
        f.finding for f in add_silent_host_faults(checkup.faults, missing, session.fleet.control_plane)
    )
    # The probes and doctor both read the size of the conntrack table.
    full = {finding.host for finding in found if finding.check == CONNTRACK_FULL}
    notes = [f for f in notes if f.check != CONNTRACK_FULL or f.host not in full]
    proofs, proof_findings = _prove_networks(session, live.facts, (*found, *notes))
    found += proof_findings
    # The rule for projects has the better fix for a container of theirs that can't start.
    judged = {(f.host, name) for f in known if f.severity is Severity.ERROR for name in f.containers}
    notes = [f for f in notes if f.check != NOT_STARTED or (f.host, f.containers[0]) not in judged]
    findings, accepted = apply_accept_rules(
        session.fleet.check.accept, sorted((*known, *found, *notes), key=rank_finding), probed.results
    )
    return CheckVerdict(
        missing.hosts,
        probed,
        tuple(attach_likely_cause(failure, findings) for failure in failed),
        findings,
        accepted,
        pick_decisive_proof(proofs) if proofs else None,
        session.clock.monotonic() - started,
        build_reach_matrix(probed.results, probed.endpoints, _list_hosts_in_policies(facts)),
        {name: proof for name, proof in proofs.items() if name != session.fleet.network.name},
    )


def check_projects(
    session: Session,
    names: Sequence[str],
    find_more: Callable[[], list[Finding]],
    agents: CheckAgents | None = None,
) -> CheckVerdict:
    """Probe from the containers of these Compose projects, and add the findings of ``find_more``. It follows
    a deployment, which has gathered the facts and proven the networks."""
    started, more = session.clock.monotonic(), start_in_background(find_more)
    probed, failed, notes = probe_and_explain(
        session, session.found, f"{PROJECT_LABEL}={','.join(names)}", agents
    )
    findings, accepted = apply_accept_rules(
        session.fleet.check.accept, sorted((*more(), *notes), key=rank_finding), probed.results
    )
    return CheckVerdict(
        session.fleet.names,
        probed,
        tuple(attach_likely_cause(failure, findings) for failure in failed),
        findings,
        accepted,
        None,
        session.clock.monotonic() - started,
    )


def probe_and_explain(
    session: Session, facts: FleetFacts, label: str = "", early: CheckAgents | None = None
) -> tuple[ProbeOutcome, list[Failure], list[Finding]]:
    """Probe from all containers, or those with a label. Return the results, the grouped failures, and
    findings about what was not covered and about calls in vain."""
    session.progress("", Activity("probing peers, names, egress and published ports from each container"))
    closed = ClosedPorts(session, facts)
    with closing(early or CheckAgents(session)) as agents:
        probed = run_probes(session, agents, facts, label=label, intended=closed.is_intended)
        probed = replace(probed, results=mark_diverted_ports(session, agents, facts, probed.results))
        unreachable_ids = {r.target_id for r in probed.results if r.check == LOCAL_PORT and r.problem}
        # A container that its own host does not reach needs no second report.
        results = [
            r
            for r in probed.results
            if r.check != REMOTE_PORT or not r.problem or r.target_id not in unreachable_ids
        ]
        probed = replace(probed, results=tuple(results))
        failed = (
            _append_dropping_rule(result, closed.rules)
            for result in results
            if result.state == FAILED and result.check not in (NOT_STARTED, CONNTRACK_FULL)
        )
        if failure_groups := group_failures(failed, (result for result in results if result.state == PASSED)):
            failure_groups[:MAX_EXPLAINED_FAILURES] = _explain_failures(
                session, agents, failure_groups[:MAX_EXPLAINED_FAILURES], probed
            )
        calls = check_calls(session, agents, probed)
    return (
        probed,
        failure_groups,
        [
            *iter_probe_findings(probed, closed.rules),
            *_check_balancers(session, facts, failure_groups),
            *calls,
        ],
    )


def _check_balancers(session: Session, facts: FleetFacts, failure_groups: Sequence[Failure]) -> list[Finding]:
    """Report the hosts with failed service probes whose kernel lacks the IPVS that their engine needs."""
    failures = (failure for failure in failure_groups if failure.check in (VIRTUAL_ADDRESS, MESH_PORT))
    hosts = select_hosts_needing_ipvs(facts, sorted({host for failure in failures for host in failure.hosts}))
    has_ipvs = session.each(hosts, lambda host: ask_all(session.hosts[host], HAS_IPVS)[HAS_IPVS]).all()
    message = "its kernel has no IPVS, which virtual addresses and the routing mesh need"
    return [
        error(IPVS_CHECK, message, fix=MISSING_IPVS_HINT, host=host) for host in hosts if not has_ipvs[host]
    ]


def _append_dropping_rule(result: Result, rules: Mapping[tuple[str, int], str]) -> Result:
    """Return a failed probe of a published port with the firewall rule that drops it, if known, added to its
    message."""
    is_remote = result.check in (REMOTE_PORT, LISTED_PORT)
    rule = rules.get((result.target_id, result.port)) if is_remote else None
    return result._replace(problem=f"{result.problem}: {rule}") if rule else result


def _explain_failures(
    session: Session, agents: CheckAgents, failure_groups: Sequence[Failure], probed: ProbeOutcome
) -> list[Failure]:
    """Return the failures with their causes, last hops and differences from working containers."""
    session.progress("", Activity("following the probes that failed, and comparing their ends with others"))
    endpoints = {endpoint.id: endpoint for endpoint in probed.endpoints}
    lost = [f.results[0] for f in failure_groups if f.check not in (FORBIDDEN, ISOLATED)]
    overlays = locate_overlays(session, {endpoint.host for endpoint in probed.endpoints} - agents.lost.keys())
    search = CauseSearch(agents, lost, probed, overlays)
    return [
        replace(
            failure,
            cause=search.find_cause(failure.results[0]) if failure.results[0] in lost else None,
            last_hop=search.describe_last_hop(failure.results[0]),
            differences=state_differences,
        )
        for failure, state_differences in zip(
            failure_groups, find_state_differences(session, failure_groups, endpoints, overlays), strict=True
        )
    ]


def _prove_networks(
    session: Session, facts: FleetFacts, known: Sequence[Finding]
) -> tuple[dict[str, Matrix], list[Finding]]:
    """Prove the fleet's networks. Return the proofs by name, and their findings beyond the ``known`` ones."""
    findings: list[Finding] = []

    def prove_and_explain(
        focused: Session, focused_facts: FleetFacts, observed: ProofObservations | None
    ) -> Matrix | None:
        proof = _try_proof(focused, focused_facts, observed)
        if not isinstance(proof, Matrix):
            findings.append(proof)
            return None
        proof = replace_guesses(proof, known)
        prefix = "" if focused is session else f"network {proof.network}: "
        causes = list_proof_findings(proof, (*known, *findings))
        findings.extend(replace(cause, seen=prefix + cause.seen) for cause in causes)
        return proof

    return prove_each_network(session, facts, list_networks(facts), PROOF_CHOICE, prove_and_explain), findings


def _try_proof(session: Session, facts: FleetFacts, observed: ProofObservations | None) -> Matrix | Finding:
    """Run the host-to-host connectivity test, or return a finding that says why it can't run."""
    try:
        return validate(session, PROOF_CHOICE, facts, observed)
    except OverweaveError as e:
        first = e.failures[0] if isinstance(e, FleetError) else e
        # With one host left, the proof raises why the others were left out.
        if not isinstance(first, Refused | UsageError) and len(session.hosts) > 1:
            raise
        return error(
            "proof.unmeasured", f"the proof can't run: {first.message}", fix=first.hint, host=first.host
        )


def _list_hosts_in_policies(facts: FleetFacts) -> set[str]:
    """Return the hosts that the network policy's rules mention by name."""
    return {name for path in load_data_paths() for name in path.list_hosts_in_policy(facts)}
