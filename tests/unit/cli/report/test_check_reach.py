"""The matrix of a policy, and a hole, in the reports of `check`."""

from __future__ import annotations

from itertools import pairwise

import pytest
from tests.unit.cli.report.checks import healthy
from tests.unit.cli.report.fleets import HOSTILE
from tests.unit.cli.report.test_check import metrics, outcomes, page, printed
from tests.unit.cli.report.test_html import Page

from overweave.agent.records import ALLOWED, FAILED, FORBIDDEN, PASSED, Endpoint, Host, Result, Settings
from overweave.cli.report import check_data, check_reach
from overweave.overlay.check.failures import failures
from overweave.overlay.check.probes import Probed, far_groups
from overweave.overlay.check.reach import reach

WEB = Endpoint("w", "host1", "web", address="10.0.1.2", policy="p", terms=("label:role", "label:role=web"))
DB = Endpoint("d", "host2", "db", address="10.0.2.2", policy="p", terms=("name:db",))
ANCHOR = Endpoint("a", "host2", "anchor", address="10.0.2.3", policy="p")
HOST = Endpoint("host1", "host1")


def probed(check, source, target, port, problem=""):
    ends = (word for end in (source, target) for word in (end.host, end.container, end.id))
    return Result(check, FAILED if problem else PASSED, "shop", *ends, problem, target.address, port)


def verdict(*more, db=DB):
    results = (
        probed(ALLOWED, WEB, db, 5432),
        probed(FORBIDDEN, WEB, db, 9),
        probed(FORBIDDEN, HOST, db, 5432),
        probed(FORBIDDEN, db, HOST, 9),
        probed(ALLOWED, ANCHOR, WEB, 80),
        probed(FORBIDDEN, ANCHOR, db._replace(address="192.0.2.2"), 15432),
        *more,
    )
    ends = (ANCHOR, WEB, db)
    failed = failures((r for r in results if r.problem), (r for r in results if not r.problem))
    return healthy(probed=Probed(results, ends), failures=tuple(failed), reach=reach(results, ends, ()))


def shown(matrix, width):
    return [line.plain for line in check_reach.lines(matrix, width)]


def test_names_give_way_to_numbers_in_a_narrow_terminal():
    matrix = verdict().reach
    assert shown(matrix, 80)[1:] == [
        "from \\ to             label role=web  name db  other containers  hosts",
        "label role=web (1)                    5432",
        "name db (1)                                                      -",
        "other containers (1)  all",
        "hosts                                 -",
        "all: each probed port   -: none   blank: not probed",
    ]
    assert shown(matrix, 50)[1:3] == [
        "from \\ to               1    2     3  4",
        "1 label role=web (1)         5432",
    ]
    assert shown(matrix, 30)[4:7] == ["4 hosts", "from \\ to  1    2     3  4", "1               5432"]
    assert "policy" not in printed(healthy())


def test_a_hole_is_red_in_each_format_and_blames_the_hosts_that_enforce():
    red = verdict(probed(FORBIDDEN, HOST, DB, 9, "a hole"), probed(FORBIDDEN, ANCHOR, DB, 5432, "a hole"))
    assert printed(red).startswith(
        "FAILED  policy.forbidden on host2: 2 probes\n        anchor (host2) -> db"
    )
    assert printed(red).endswith("\nNOT healthy: the policy has a hole, 2 probes failed\n")
    assert "HOLE 5432" in printed(red)
    assert "HOLE 5432" in page(red)
    assert list(outcomes(red, "failure")) == [("policy", "host2"), ("verdict", "healthy")]
    assert {labels["check"] for labels, _ in metrics(red)["probe_failed"]} == {FORBIDDEN}
    cell = {"from": "hosts", "to": "name db", "open": [], "closed": [5432], "holes": [9], "blocked": []}
    assert cell in check_data.verdict(red)["policy"]["pairs"]


def test_a_host_that_a_rule_names_is_a_group():
    found = verdict(probed(ALLOWED, Endpoint("host2", "host2"), DB, 22)).probed
    matrix = reach(found.results, found.endpoints, ["host2"])
    assert [group.name for group in matrix.groups if not group.containers] == ["host host2", "other hosts"]


def test_of_many_groups_those_with_failures_are_shown():
    ends = [DB._replace(id=str(n), container=f"c{n}", terms=(f"name:c{n:03}",)) for n in range(300)]
    results = [probed(ALLOWED, a, b, 80, "lost" * (b is ends[-1])) for a, b in pairwise(ends)]
    lines = shown(reach(results, ends, ()), 80)
    assert (len(lines) < 70, max(map(len, lines)) <= 80) == (True, True)
    assert "BLOCKED 80" in "".join(lines)
    assert lines[-1].endswith("more groups; all are in --json")


@pytest.mark.parametrize("word", HOSTILE)
def test_labels_stay_text(word):
    hostile = verdict(db=DB._replace(terms=(f"label:{word}",)))
    assert all(line.isprintable() for line in shown(hostile.reach, 160))
    assert Page(page(hostile)).elements == Page(page(verdict())).elements


def test_a_group_beyond_the_next_hosts_is_probed():
    settings = Settings("h0", tuple(Host(f"h{n}") for n in range(50)))
    groups = {host.name: {WEB.terms: WEB} for host in settings.hosts}
    for name in ("h40", "h45"):
        groups[name][DB.terms] = DB._replace(host=name)
    found = far_groups(settings, ["h1", "h2"], groups)
    assert {host: listing.endpoints for host, listing in found.items()} == {"h40": (DB._replace(host="h40"),)}
