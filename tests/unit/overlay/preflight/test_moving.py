"""While hosts are on their way to a swarm nothing else may change the fleet."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.test_plans import deployed

from overweave.overlay.preflight.checks import findings
from overweave.overlay.preflight.migration import under_way


def test_a_move_that_is_under_way_forbids_a_deployment_and_is_told_with_all_ways_on():
    site = deployed()
    facts = site.facts()
    assert under_way(facts) == []
    hosts = {n: replace(its, moving=n != "host1") for n, its in facts.hosts.items()}
    moving = replace(facts, hosts=hosts)
    (found,) = under_way(moving)
    assert found in findings(moving)
    assert str(found.refusal()) == (
        "a move to a swarm is under way: host2, host3\n"
        "  -> `fab migrate --to swarm` continues it, `--finish` ends it, `--to consul` rolls it back"
    )
