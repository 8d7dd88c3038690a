"""Tests of the policy reachability matrix and of policy holes in the reports of `check`."""

from __future__ import annotations

from itertools import pairwise

import pytest
from tests.unit.cli.report.check.test_check import (
    collect_check_metrics,
    find_junit_outcomes,
    render_verdict_page,
    render_verdict_text,
)
from tests.unit.cli.report.checks import make_healthy_verdict
from tests.unit.cli.report.fleets import HOSTILE_STRINGS
from tests.unit.cli.report.proof.test_html import ParsedPage

from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.records import ALLOWED, FAILED, FORBIDDEN, PASSED, Endpoint, Host, Result
from overweave.checks.check.failures import group_failures
from overweave.checks.check.reach import build_reach_matrix
from overweave.checks.probing.check_probes import ProbeOutcome, sample_uncovered_groups
from overweave.cli.report.check import check_data, check_reach

WEB = Endpoint("w", "host1", "web", address="10.0.1.2", policy="p", terms=("label:role", "label:role=web"))
DB = Endpoint("d", "host2", "db", address="10.0.2.2", policy="p", terms=("name:db",))
ANCHOR = Endpoint("a", "host2", "anchor", address="10.0.2.3", policy="p")
HOST = Endpoint("host1", "host1")


def make_probe_result(check, source, target, port, problem=""):
    ends = (word for end in (source, target) for word in (end.host, end.container, end.id))
    return Result(check, FAILED if problem else PASSED, "shop", *ends, problem, target.address, port)


def make_policy_verdict(*more, db=DB):
    results = (
        make_probe_result(ALLOWED, WEB, db, 5432),
        make_probe_result(FORBIDDEN, WEB, db, 9),
        make_probe_result(FORBIDDEN, HOST, db, 5432),
        make_probe_result(FORBIDDEN, db, HOST, 9),
        make_probe_result(ALLOWED, ANCHOR, WEB, 80),
        make_probe_result(FORBIDDEN, ANCHOR, db._replace(address="192.0.2.2"), 15432),
        *more,
    )
    ends = (ANCHOR, WEB, db)
    failed = group_failures((r for r in results if r.problem), (r for r in results if not r.problem))
    return make_healthy_verdict(
        probed=ProbeOutcome(results, ends),
        failures=tuple(failed),
        reach=build_reach_matrix(results, ends, ()),
    )


def render_reach_lines(matrix, width):
    return [line.plain for line in check_reach.render_reach_matrix(matrix, width)]


def test_narrow_terminal_replaces_group_names_with_numbers():
    matrix = make_policy_verdict().reach
    assert render_reach_lines(matrix, 80)[1:] == [
        "from \\ to             label role=web  name db  other containers  hosts",
        "label role=web (1)                    5432",
        "name db (1)                                                      -",
        "other containers (1)  all",
        "hosts                                 -",
        "all: each probed port   -: none   blank: not probed",
    ]
    assert render_reach_lines(matrix, 50)[1:3] == [
        "from \\ to               1    2     3  4",
        "1 label role=web (1)         5432",
    ]
    assert render_reach_lines(matrix, 30)[4:7] == [
        "4 hosts",
        "from \\ to  1    2     3  4",
        "1               5432",
    ]
    assert "policy" not in render_verdict_text(make_healthy_verdict())


def test_forbidden_traffic_getting_through_fails_all_reports_and_names_enforcing_host():
    red = make_policy_verdict(
        make_probe_result(FORBIDDEN, HOST, DB, 9, "a hole"),
        make_probe_result(FORBIDDEN, ANCHOR, DB, 5432, "a hole"),
    )
    assert render_verdict_text(red).startswith(
        "FAILED  policy.forbidden on host2: 2 probes\n        anchor (host2) -> db"
    )
    assert render_verdict_text(red).endswith("\nNOT healthy: the policy has a hole, 2 probes failed\n")
    assert "HOLE 5432" in render_verdict_text(red)
    assert "HOLE 5432" in render_verdict_page(red)
    assert list(find_junit_outcomes(red, "failure")) == [("policy", "host2"), ("verdict", "healthy")]
    assert {labels["check"] for labels, _ in collect_check_metrics(red)["probe_failed"]} == {FORBIDDEN}
    cell = {"from": "hosts", "to": "name db", "open": [], "closed": [5432], "holes": [9], "blocked": []}
    assert cell in check_data.verdict_to_json(red)["policy"]["pairs"]


def test_host_named_in_policy_rule_gets_own_row_in_reachability_matrix():
    found = make_policy_verdict(make_probe_result(ALLOWED, Endpoint("host2", "host2"), DB, 22)).probed
    matrix = build_reach_matrix(found.results, found.endpoints, ["host2"])
    assert [group.name for group in matrix.groups if not group.containers] == ["host host2", "other hosts"]


def test_truncated_matrix_keeps_groups_with_failures():
    ends = [DB._replace(id=str(n), container=f"c{n}", terms=(f"name:c{n:03}",)) for n in range(300)]
    results = [
        make_probe_result(ALLOWED, a, b, 80, "lost" if b is ends[-1] else "") for a, b in pairwise(ends)
    ]
    lines = render_reach_lines(build_reach_matrix(results, ends, ()), 80)
    assert (len(lines) < 70, max(map(len, lines)) <= 80) == (True, True)
    assert "BLOCKED 80" in "".join(lines)
    assert lines[-1].endswith("more groups; all are in --json")


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_hostile_labels_are_escaped(word):
    hostile = make_policy_verdict(db=DB._replace(terms=(f"label:{word}",)))
    assert all(line.isprintable() for line in render_reach_lines(hostile.reach, 160))
    assert (
        ParsedPage(render_verdict_page(hostile)).elements
        == ParsedPage(render_verdict_page(make_policy_verdict())).elements
    )


def test_container_group_running_only_on_unsampled_hosts_still_gets_a_probe_target():
    settings = ProbeSettings("h0", tuple(Host(f"h{n}") for n in range(50)))
    groups = {host.name: {WEB.terms: WEB} for host in settings.hosts}
    for name in ("h40", "h45"):
        groups[name][DB.terms] = DB._replace(host=name)
    found = sample_uncovered_groups(settings, ["h1", "h2"], groups)
    assert {host: listing.endpoints for host, listing in found.items()} == {"h40": (DB._replace(host="h40"),)}
