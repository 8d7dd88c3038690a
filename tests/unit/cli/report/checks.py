"""Verdicts of `overweave check` as values, for tests of its reports."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.cli.report.fleets import make_fleet_proof, make_host_names, make_hostile_proof

from overweave.agent.model.records import ACCEPTED, FAILED, LOOKUP, PASSED, REACH, Accept, Endpoint, Result
from overweave.checks.check.failures import Failure, FailureSubject
from overweave.checks.check.verdict import AcceptedProblems, CheckVerdict
from overweave.checks.probing.check_probes import ProbeOutcome
from overweave.core.findings import error, warning


def make_healthy_verdict(count=3, **more):
    """Return a passing verdict in which a web server on each host probes the next host's."""
    hosts = make_host_names(count)
    results = tuple(
        Result(check, PASSED, "shop", a, "web", a, b, "web", b)
        for check in (REACH, LOOKUP)
        for a, b in zip(hosts, hosts[1:] + hosts[:1], strict=True)
    )
    probed = ProbeOutcome(results, tuple(Endpoint(host, host, "web") for host in hosts))
    return replace(CheckVerdict(hosts, probed, (), (), (), make_fleet_proof(min(count, 3)), 2.5), **more)


def make_broken_verdict():
    """Return a verdict in which the server on host2 is unreachable and its DNS failure is accepted."""
    passing = make_healthy_verdict()
    lost, unnamed = (result for result in passing.probed.results if result.target_host == "host2")
    others = tuple(result for result in passing.probed.results if result.target_host != "host2")
    lost = lost._replace(state=FAILED, problem="no answer from 10.211.0.8:80")
    unnamed = unnamed._replace(state=ACCEPTED, problem="NXDOMAIN")
    cause = error(
        "forwarding.entries", "the FDB entry of web is missing", fix="`overweave repair`", host="host1"
    )
    subject = FailureSubject("to", "host2", "web", "shop")
    return replace(
        passing,
        probed=replace(passing.probed, results=(lost, unnamed, *others)),
        failures=(Failure(REACH, subject, (lost,), cause, "it left eth0", ("only on host2: a rule",)),),
        findings=(cause, *(warning("kernel.arp", "the table is small", host=host) for host in passing.hosts)),
        accepted=(AcceptedProblems(Accept("names", reason="legacy"), (), (unnamed,)),),
    )


def make_all_broken_verdict(count):
    """Return a verdict with a separate failure for each probe and a separate error for each host."""
    passing = make_healthy_verdict(count)
    results = tuple(result._replace(state=FAILED, problem="lost") for result in passing.probed.results)
    return replace(
        passing,
        probed=replace(passing.probed, results=results),
        failures=tuple(Failure(result.check, None, (result,)) for result in results),
        findings=tuple(error("engine.down", f"{host} is down", host=host) for host in passing.hosts),
    )


def make_hostile_verdict(word):
    """Return a verdict in which every externally supplied string is ``word``."""
    result = Result(REACH, FAILED, word, word, word, word, "b", word, word, word)
    finding = error(word, word, matters=word, fix=word, host=word, peer=word)
    failure = Failure(REACH, FailureSubject("to", word, word, word), (result,), finding, word, (word,))
    accepted = AcceptedProblems(Accept(word, reason=word), (finding,), (result,))
    return CheckVerdict(
        (word, "b"),
        ProbeOutcome((result,)),
        (failure,),
        (finding,),
        (accepted,),
        make_hostile_proof(word),
        1.0,
    )
