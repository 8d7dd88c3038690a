"""Verdicts of `fab check` as values, for tests of its reports."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.cli.report.fleets import fleet, hostile, names

from overweave.agent.records import ACCEPTED, FAILED, LOOKUP, PASSED, REACH, Accept, Endpoint, Result
from overweave.core.findings import error, warning
from overweave.overlay.check.failures import Failure, Subject
from overweave.overlay.check.probes import Probed
from overweave.overlay.check.verdict import Accepted, Verdict


def healthy(count=3, **more):
    """A web server on each host, which probes the next one."""
    hosts = names(count)
    results = tuple(
        Result(check, PASSED, "shop", a, "web", a, b, "web", b)
        for check in (REACH, LOOKUP)
        for a, b in zip(hosts, hosts[1:] + hosts[:1], strict=True)
    )
    probed = Probed(results, tuple(Endpoint(host, host, "web") for host in hosts))
    return replace(Verdict(hosts, probed, (), (), (), fleet(min(count, 3)), 2.5), **more)


def broken():
    """Nothing reaches the server on host2, whose name is accepted not to resolve."""
    well = healthy()
    lost, unnamed = (result for result in well.probed.results if result.target_host == "host2")
    others = tuple(result for result in well.probed.results if result.target_host != "host2")
    lost = lost._replace(state=FAILED, problem="no answer from 10.211.0.8:80")
    unnamed = unnamed._replace(state=ACCEPTED, problem="NXDOMAIN")
    cause = error("forwarding.entries", "the FDB entry of web is missing", fix="`fab repair`", host="host1")
    subject = Subject("to", "host2", "web", "shop")
    return replace(
        well,
        probed=replace(well.probed, results=(lost, unnamed, *others)),
        failures=(Failure(REACH, subject, (lost,), cause, "it left eth0", ("only on host2: a rule",)),),
        findings=(cause, *(warning("kernel.arp", "the table is small", host=host) for host in well.hosts)),
        accepted=(Accepted(Accept("names", reason="legacy"), (), (unnamed,)),),
    )


def all_broken(count):
    """Each probe is a failure of its own, and each host has an error of its own."""
    well = healthy(count)
    results = tuple(result._replace(state=FAILED, problem="lost") for result in well.probed.results)
    return replace(
        well,
        probed=replace(well.probed, results=results),
        failures=tuple(Failure(result.check, None, (result,)) for result in results),
        findings=tuple(error("engine.down", f"{host} is down", host=host) for host in well.hosts),
    )


def hostile_check(word):
    """Every word that comes from somewhere else is this one."""
    result = Result(REACH, FAILED, word, word, word, word, "b", word, word, word)
    finding = error(word, word, matters=word, fix=word, host=word, peer=word)
    failure = Failure(REACH, Subject("to", word, word, word), (result,), finding, word, (word,))
    accepted = Accepted(Accept(word, reason=word), (finding,), (result,))
    return Verdict((word, "b"), Probed((result,)), (failure,), (finding,), (accepted,), hostile(word), 1.0)
