"""The one answer: what the probes, doctor and the proof found, less what the operator accepts. Pure."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from functools import cached_property

from overweave.agent.model.docker_insides import USER_CHAIN
from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.agent.model.records import (
    ACCEPTED,
    CONNTRACK_FULL,
    FAILED,
    FORBIDDEN,
    ISOLATED,
    KINDS,
    NO_TARGET,
    NOT_STARTED,
    PASSED,
    POLICY,
    REMOTE_PORT,
    SUSPECT,
    Accept,
    Result,
)
from overweave.agent.model.visits import Visit
from overweave.checks.preflight.forwarding import report_full_conntrack
from overweave.checks.probing.check_probes import ProbeOutcome
from overweave.checks.proof.diagnose import describe_symptom
from overweave.checks.proof.matrix import Cause, Matrix
from overweave.checks.proof.rules import GUESSING_RULES, UNKNOWN_CAUSE
from overweave.core.findings import Finding, Outage, Severity, error, note
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import ROUTED_SERVICE
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count, format_sources
from overweave.fleet.layers import find_outage_cause
from overweave.remote.agent import NO_PYTHON

from .failures import PEER_OUTAGES, Failure, advise_fixing_first, list_host_errors
from .reach import ReachMatrix

DRAINED_CHECK = "swarm.availability"
FIXES = {
    NO_TARGET: "list an address that containers must reach: `check: {egress: HOST:PORT}` in the inventory",
    FORBIDDEN: f"`systemctl restart {ROUTED_SERVICE}` there writes the policy's tables again",
    ISOLATED: "`overweave repair` restores Overweave's packet filters; "
    f"look for ACCEPT rules in {USER_CHAIN}, too",
}


@frozen
class AcceptedProblems:
    """The findings and failed probes that one `check.accept` rule of the inventory tolerates."""

    rule: Accept
    findings: tuple[Finding, ...]
    results: tuple[Result, ...]


@frozen
class CheckVerdict:
    """The result of `overweave check`.

    - ``hosts``: all hosts of the fleet, including those that did not answer.
    - ``probed``: the results of the final round of container probes.
    - ``accepted``: the findings and failed probes that the inventory tolerates.
    - ``proof``: the result of the connectivity test between all hosts. None if it could not run; a finding
      then says why.
    - ``reach``: the table of which groups of containers reach each other; None without a network policy.
    - ``further_proofs``: the proofs of the networks beside the main one, by name. If one failed, ``proof``
      is that one.
    - ``visits``: by host, also those that have passed.
    """

    hosts: tuple[str, ...]
    probed: ProbeOutcome
    failures: tuple[Failure, ...]
    findings: tuple[Finding, ...]
    accepted: tuple[AcceptedProblems, ...]
    proof: Matrix | None
    seconds: float
    reach: ReachMatrix | None = None
    further_proofs: Mapping[str, Matrix] = field(default_factory=dict)
    visits: Mapping[str, Sequence[Visit]] = field(default_factory=dict)

    @property
    def kinds(self) -> tuple[str, ...]:
        """The kinds of probes that the report shows."""
        return tuple(kind for kind in KINDS if kind != POLICY or self.reach)

    @property
    def errors(self) -> tuple[Finding, ...]:
        return tuple(finding for finding in self.findings if finding.severity is Severity.ERROR)

    @property
    def healthy(self) -> bool:
        """Whether there are no failed probes, no errors, and no failed connectivity test."""
        return not (self.failures or self.errors or (self.proof and self.proof.failed))

    @cached_property
    def counts(self) -> Mapping[tuple[str, str], int]:
        """The number of probes by kind and state. Ports that a firewall closes are not counted."""
        return Counter((r.kind, r.state) for r in self.probed.results if r.state != SUSPECT)

    @property
    def summary(self) -> str:
        """One line that says "healthy" or "NOT healthy", with counts of what passed or failed."""
        if self.healthy:
            passed = sum(count for (_, state), count in self.counts.items() if state == PASSED)
            probed = {(endpoint.host, endpoint.container) for endpoint in self.probed.endpoints}
            anchors = sum(name.startswith(ANCHOR_PREFIX) for _, name in probed)
            sources = format_sources(len(probed) - anchors, anchors)
            scope = f"{sources} on {format_count(len(self.hosts), 'host')}"
            accepted = sum(len(acceptance.findings) + len(acceptance.results) for acceptance in self.accepted)
            return f"healthy: {passed} probes of {scope} passed" + (
                f", {accepted} accepted" if accepted else ""
            )
        failed = sum(len(failure.results) for failure in self.failures)
        parts = (
            "the policy has a hole" if any(failure.check == FORBIDDEN for failure in self.failures) else "",
            f"{format_count(failed, 'probe')} failed" if failed else "",
            "the proof is red" if self.proof and self.proof.failed else "",
            format_count(len(self.errors), "error") if self.errors else "",
        )
        return f"NOT healthy: {', '.join(filter(None, parts))}"


def iter_probe_findings(probed: ProbeOutcome, rules: Mapping[tuple[str, int], str]) -> Iterator[Finding]:
    """Yield findings on what was not measured, on containers that failed to start, on full conntrack
    tables, and on closed published ports. ``rules`` describes the rules that drop these ports."""
    for host, why in probed.lost.items():
        fix = "`overweave deploy-overlay` installs it" if why == NO_PYTHON else ""
        yield error("probes.unmeasured", f"its containers were not probed: {why}", fix=fix, host=host)
    for skip in probed.skipped:
        yield note("probes.skipped", f"{skip.container} was not probed: {skip.why}", host=skip.host)
    for result in (r for r in probed.results if r.check == NOT_STARTED and r.state == FAILED):
        name = to_safe_line(result.source)
        message = f"{name} should be running, and failed to start: {to_safe_line(result.problem, 300)}"
        fix = f"remove that cause, then `docker start {shlex.quote(name)}` there"
        yield replace(
            error(NOT_STARTED, message, fix=fix, host=result.source_host), containers=(result.source,)
        )
    for result in (r for r in probed.results if r.check == CONNTRACK_FULL and r.state == FAILED):
        yield report_full_conntrack(result.source_host, to_safe_line(result.problem))
    failing = {host for r in probed.results if r.state == FAILED for host in (r.source_host, r.target_host)}
    for result in probed.results:
        if result.check != REMOTE_PORT:
            continue
        rule, name = rules.get((result.target_id, result.port)), to_safe_line(result.target)
        port, host = f"port {result.port} of {name}", result.target_host
        # Where other probes fail, too, a firewall is a poor guess.
        if result.state == SUSPECT and (rule or host not in failing):
            message = f"{port} is closed to {result.source_host}: {rule or 'a firewall may intend that'}"
            yield note(result.check, message, host=host)
        elif result.state == FAILED and rule:
            fix = f"`docker restart {shlex.quote(name)}` there writes it again"
            yield error(
                "firewall.published", f"Docker's rule that accepts {port} is missing", fix=fix, host=host
            )


def downgrade_drained_findings(findings: Iterable[Finding]) -> list[Finding]:
    """Return doctor's findings with drained and paused nodes as warnings. Only an operator drains or pauses a
    node, so that is no error here."""
    return [replace(f, severity=Severity.WARNING) if f.check == DRAINED_CHECK else f for f in findings]


def list_proof_findings(proof: Matrix, known: Sequence[Finding]) -> list[Finding]:
    """Return an error for each diagnosed cause of the connectivity test's failures.

    A cause is omitted if the ``known`` findings of `overweave doctor` include it, or explain all of its host
    pairs: the test only guesses causes from symptoms.
    """
    reported = {
        (finding.check, finding.host)
        for known_finding in known
        for finding in (known_finding, *known_finding.effects)
    }
    return [
        error(
            cause.check or f"proof.{cause.rule}",
            cause.seen if cause.host else f"{cause.where}: {cause.seen}",
            matters=f"known as {', '.join(cause.issues)}" if cause.issues else "",
            fix=cause.fix,
            host=cause.host,
        ).about(dict.fromkeys(host for pair in cause.pairs for host in pair))
        for cause in proof.causes
        if (cause.check, cause.host) not in reported and not _is_explained(cause, known)
    ]


def _is_guess(cause: Cause) -> bool:
    return cause.rule in GUESSING_RULES and not cause.check


def _is_explained(cause: Cause, known: Sequence[Finding]) -> bool:
    """Return whether findings cause an outage between all pairs of hosts that have these symptoms."""
    outage = PEER_OUTAGES if _is_guess(cause) else Outage.PATH
    return bool(cause.pairs) and all(find_outage_cause(outage, pair, known) for pair in cause.pairs)


def replace_guesses(proof: Matrix, known: Sequence[Finding]) -> Matrix:
    """Return a proof whose causes point to the errors of their hosts, in place of calling themselves
    unknown."""

    def defer_to_errors(cause: Cause) -> Cause:
        errors = list_host_errors({host for pair in cause.pairs for host in pair}, known)
        if not (errors and (_is_guess(cause) or cause.seen.endswith(UNKNOWN_CAUSE))):
            return cause
        return replace(cause, seen=describe_symptom(cause), fix=advise_fixing_first(errors), issues=())

    return replace(proof, causes=tuple(map(defer_to_errors, proof.causes)))


def apply_accept_rules(
    rules: Sequence[Accept], findings: Iterable[Finding], results: Iterable[Result]
) -> tuple[tuple[Finding, ...], tuple[AcceptedProblems, ...]]:
    """Return the findings that no rule accepts, and what each rule has accepted."""

    def find_rule_for_finding(finding: Finding) -> Accept | None:
        """Return the first `check.accept` rule that tolerates a finding, or None. Silent hosts and
        connectivity test failures are never tolerated."""
        covering = (
            rule
            for rule in rules
            if rule.covers(finding.check, (finding.host, finding.peer), finding.containers)
        )
        # The exit code is not 0 for these, whatever is accepted.
        return (
            None
            if finding.check == "host.silent" or finding.check.startswith("proof.")
            else next(covering, None)
        )

    def find_rule_for_result(result: Result) -> Accept | None:
        """Return the first `check.accept` rule that tolerates a failed probe, or None."""
        return next((rule for rule in rules if rule.covers_result(result)), None)

    by_rule = group_by_key((find_rule_for_finding(finding), finding) for finding in findings)
    probes = group_by_key(
        (find_rule_for_result(result), result) for result in results if result.state == ACCEPTED
    )
    accepted = (
        AcceptedProblems(r, tuple(by_rule.get(r, ())), tuple(probes.get(r, ()))) for r in dict.fromkeys(rules)
    )
    return tuple(by_rule.get(None, ())), tuple(accepted)
