"""The one answer: what the probes, doctor and the proof found, less what the operator accepts. Pure."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from overweave.agent.records import (
    ACCEPTED,
    FAILED,
    FORBIDDEN,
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
from overweave.core.findings import Finding, Outage, Severity, error, note
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.layers import cause_of
from overweave.overlay.proof.matrix import Matrix
from overweave.remote.agent import NO_PYTHON
from overweave.remote.facts.routed import NAME as AGENT

from .failures import Failure
from .probes import Probed
from .reach import Reach

DRAINED = "swarm.availability"
FIXES = {
    NO_TARGET: "list an address that containers must reach: `check: {egress: HOST:PORT}` in the inventory",
    FORBIDDEN: f"`systemctl restart {AGENT}` there writes the policy's tables again",
}


@frozen
class Accepted:
    """What a rule of the inventory has accepted: ``findings``, and probes that failed."""

    rule: Accept
    findings: tuple[Finding, ...]
    results: tuple[Result, ...]


@frozen
class Verdict:
    """``hosts`` are all of the fleet, also those that did not answer. ``proof`` is None if it could not run;
    a finding then says why. ``reach`` is None without a policy."""

    hosts: tuple[str, ...]
    probed: Probed
    failures: tuple[Failure, ...]
    findings: tuple[Finding, ...]
    accepted: tuple[Accepted, ...]
    proof: Matrix | None
    seconds: float
    reach: Reach | None = None

    @property
    def kinds(self) -> tuple[str, ...]:
        """Those that people are shown."""
        return tuple(kind for kind in KINDS if kind != POLICY or self.reach)

    @property
    def errors(self) -> tuple[Finding, ...]:
        return tuple(finding for finding in self.findings if finding.severity is Severity.ERROR)

    @property
    def healthy(self) -> bool:
        return not (self.failures or self.errors or (self.proof and self.proof.failed))

    @cached_property
    def counts(self) -> Mapping[tuple[str, str], int]:
        """The probes by kind and state. A port that a firewall closes is none."""
        return Counter((r.kind, r.state) for r in self.probed.results if r.state != SUSPECT)

    @property
    def summary(self) -> str:
        if self.healthy:
            passed = sum(count for (_, state), count in self.counts.items() if state == PASSED)
            where = f"{counted(self.probed.containers, 'container')} on {counted(len(self.hosts), 'host')}"
            accepted = sum(len(one.findings) + len(one.results) for one in self.accepted)
            return f"healthy: {passed} probes of {where} passed" + (
                f", {accepted} accepted" if accepted else ""
            )
        failed = sum(len(failure.results) for failure in self.failures)
        parts = (
            "the policy has a hole" if any(failure.check == FORBIDDEN for failure in self.failures) else "",
            f"{counted(failed, 'probe')} failed" if failed else "",
            "the proof is red" if self.proof and self.proof.failed else "",
            counted(len(self.errors), "error") if self.errors else "",
        )
        return f"NOT healthy: {', '.join(filter(None, parts))}"


def of_probes(probed: Probed, rules: Mapping[tuple[str, int], str]) -> Iterator[Finding]:
    """What was not measured, and the ports that a firewall closes. ``rules`` are those that drop these."""
    for host, why in probed.lost.items():
        fix = "`fab deploy-overlay` installs it" if why == NO_PYTHON else ""
        yield error("probes.unmeasured", f"its containers were not probed: {why}", fix=fix, host=host)
    for one in probed.skipped:
        yield note("probes.skipped", f"{one.container} was not probed: {one.why}", host=one.host)
    for result in (r for r in probed.results if r.check == NOT_STARTED and r.state == FAILED):
        name = one_line(result.source)
        seen = f"{name} should be running, and failed to start: {one_line(result.problem, 300)}"
        fix = f"remove that cause, then `docker start {shlex.quote(name)}` there"
        yield error(NOT_STARTED, seen, fix=fix, host=result.source_host)
    failing = {host for r in probed.results if r.state == FAILED for host in (r.source_host, r.target_host)}
    for result in probed.results:
        if result.check != REMOTE_PORT:
            continue
        rule, name = rules.get((result.target_id, result.port)), one_line(result.target)
        port, host = f"port {result.port} of {name}", result.target_host
        # Where other probes fail, too, a firewall is a poor guess.
        if result.state == SUSPECT and (rule or host not in failing):
            seen = f"{port} is closed to {result.source_host}: {rule or 'a firewall may intend that'}"
            yield note(result.check, seen, host=host)
        elif result.state == FAILED and rule:
            fix = f"`docker restart {shlex.quote(name)}` there writes it again"
            yield error(
                "firewall.published", f"Docker's rule that accepts {port} is missing", fix=fix, host=host
            )


def of_doctor(findings: Iterable[Finding]) -> list[Finding]:
    """Doctor's findings. Only an operator drains or pauses a node, so that is no error here."""
    return [replace(f, severity=Severity.WARNING) if f.check == DRAINED else f for f in findings]


def list_proof_findings(proof: Matrix, known: Sequence[Finding]) -> list[Finding]:
    """The causes of red pairs that doctor has not found. The proof sees only symptoms, so it would guess at
    pairs whose path doctor knows to be cut."""
    seen = {(finding.check, finding.host) for one in known for finding in (one, *one.effects)}
    return [
        error(
            cause.check or f"proof.{cause.rule}",
            cause.seen if cause.host else f"{cause.where}: {cause.seen}",
            matters=f"known as {', '.join(cause.issues)}" if cause.issues else "",
            fix=cause.fix,
            host=cause.host,
        ).about(dict.fromkeys(host for pair in cause.pairs for host in pair))
        for cause in proof.causes
        if (cause.check, cause.host) not in seen
        and not (cause.pairs and all(cause_of(Outage.PATH, pair, known) for pair in cause.pairs))
    ]


def accept(
    rules: Sequence[Accept], findings: Iterable[Finding], results: Iterable[Result]
) -> tuple[tuple[Finding, ...], tuple[Accepted, ...]]:
    """The findings that no rule accepts, and what each rule has accepted."""

    def of_finding(finding: Finding) -> Accept | None:
        covering = (rule for rule in rules if rule.covers(finding.check, (finding.host, finding.peer)))
        # The exit code is not 0 for these, whatever is accepted.
        return (
            None
            if finding.check == "host.silent" or finding.check.startswith("proof.")
            else next(covering, None)
        )

    def of_result(result: Result) -> Accept | None:
        return next((rule for rule in rules if rule.covers_result(result)), None)

    by_rule = grouped((of_finding(finding), finding) for finding in findings)
    probes = grouped((of_result(result), result) for result in results if result.state == ACCEPTED)
    accepted = (
        Accepted(r, tuple(by_rule.get(r, ())), tuple(probes.get(r, ()))) for r in dict.fromkeys(rules)
    )
    return tuple(by_rule.get(None, ())), tuple(accepted)
